"""Finds the values of a target's `work_variables`.

The command runs as root, while an application's developers may write its environment file. So that file
cannot supply a variable that is known to choose what code a program runs.
"""

from __future__ import annotations

import re

from vacnet.config.libraries.kinds import LIBRARIES
from vacnet.config.model import Target
from vacnet.machines.driver import UnavailableError
from vacnet.machines.environment import read_variables

_CHOOSES_CODE = re.compile(
    r"""
    PATH | HOME | XDG_\w+ | TMPDIR | SHELL | PAGER | EDITOR
    | LD_\w+ | GCONV_PATH | LOCPATH | GLIBC_TUNABLES | OPENSSL_\w+ | KRB5_CONFIG
    | ENV | BASH\w* | SHELLOPTS | PS4 | IFS | CDPATH | ZDOTDIR
    | PYTHON\w+ | DJANGO_SETTINGS_MODULE
    | PERL\w+ | RUBY\w+ | GEM_\w+ | BUNDLE_\w+ | NODE_(OPTIONS|PATH) | PHPRC | PHP_INI_SCAN_DIR | LUA_\w+
    | CLASSPATH | JAVA_HOME | \w*JAVA_(TOOL_)?OPT(ION)?S
    | PSQLRC | PSQL_\w+ | KUBECONFIG | AWS_(CONFIG_FILE|SHARED_CREDENTIALS_FILE|PAGER) | DOCKER_CONFIG
    | CONDOR_CONFIG | SLURM_CONF | GIT_\w+ | SSH_ASKPASS
    """,
    re.VERBOSE,
)
_OF_LIBRARIES = {name for library in LIBRARIES.values() for name in library.code_variables}


def read_work_variables(target: Target) -> dict[str, str]:
    """Return the variables for `work_command`. May block.

    Raises:
        UnavailableError: the variables cannot be read, or a listed one has no value or is refused.
    """
    variables = read_variables(target)
    for name in target.work_variables:
        if name not in variables:
            remedy = "set it in environment_file or environment, or remove it from work_variables"
            raise UnavailableError("variable.not-set", f"{name} in work_variables has no value", remedy)
        is_written_in_settings = name in target.environment and "$" not in target.environment[name]
        if (_CHOOSES_CODE.fullmatch(name) or name in _OF_LIBRARIES) and not is_written_in_settings:
            text = f"{name} in work_variables would let the environment file run code as the factory's user"
            remedy = "write its value into environment, without $, or remove it from work_variables"
            raise UnavailableError("variable.chooses-code", text, remedy)
    return {name: variables[name] for name in target.work_variables}
