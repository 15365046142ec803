"""`vacnet config import`: chooses between the files of Compose and those of Vac 3 or Vcycle."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from vacnet.cli.config.import_vac import import_vac
from vacnet.command_errors import UsageError
from vacnet.host.settings import CONFIG_DIRECTORY


def import_files(
    *paths: Path,
    service: str = "",
    name: str = "",
    to: Annotated[Path, Parameter(name=("--to", "--config"))] = CONFIG_DIRECTORY,
    force: bool = False,
    space: str = "",
    as_json: Annotated[bool, Parameter(name="--json")] = False,
) -> int:
    """Convert a service of Docker Compose to a target, or the configuration of Vac 3 or Vcycle to settings.

    The command lists each key or setting that has no equivalent in vacnet, and what
    to do instead. The exit code is 78 if you have to correct something by hand.

    For Compose, the command runs `docker compose config`, or reads the JSON that
    `docker compose config --format json` has printed. It writes the target and its
    variables to the directory conf.d, and never overwrites a file.

    For Vcycle, the command fetches the list of flavors from the cloud that has the
    same name in clouds.yaml as Vcycle's space.

    Example: vacnet config import compose.yaml --service worker

    Example: vacnet config import /etc/vac.conf /etc/vac.d

    Args:
        paths: Files or directories to convert. For X.conf, X.d is also read; default: /etc/vac.conf, or with
            --service, the Compose project in the current directory.
        service: The service of the Compose project to import.
        name: Name of the target for that service; default: the name of the service.
        to: Directory of vacnet's settings; default: /etc/vacnet.
        force: For Vac and Vcycle: replace vacnet.toml and peers.toml if they exist.
        space: Which of Vcycle's spaces to import, if there are several. Each space needs its own factory.
        as_json: Print the result as JSON, with a `schema` version number.
    """
    if not (service or name or any(path.suffix in {".yaml", ".yml", ".json"} for path in paths)):
        return import_vac(paths, to, force=force, space=space, as_json=as_json)
    if force or space:
        text = f"--{'force' if force else 'space'} does not apply to Compose"
        raise UsageError(
            "import.not-for-compose", text, "omit it; to import again, first remove the old files"
        )
    from vacnet.cli.config.import_compose import import_compose  # late: only this command needs it

    return import_compose(paths, to.absolute(), service=service, name=name, as_json=as_json)
