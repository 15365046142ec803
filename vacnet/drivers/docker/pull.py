"""Pulls images with the registry's credentials, and only once for all machines that wait for the same image.

If a pull takes longer than `pull_seconds`, a waiting start fails with a message about its progress. Then
other factories can use the ticket. The pull continues, and the target is tried again here later. A pull is
given up if the engine reports nothing for `STALL_SECONDS`.

Sources: Docker Engine API, "Create an image", for the JSON stream with `status`, `id` and `progressDetail`;
the OCI distribution specification and Docker's reference grammar for names.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from vacnet.config.sections import DockerSettings, PullPolicy
from vacnet.drivers.base import RefusalError, ThreadPool, find_pattern, shorten
from vacnet.drivers.docker.client import (
    RATE_LIMITED,
    START_REMEDIES,
    DockerClient,
    json_object,
    rate_limit_remedy,
)
from vacnet.drivers.docker.credentials import DEFAULT_REGISTRY, credentials_for
from vacnet.drivers.docker.pulled import PulledImages, was_pulled_as
from vacnet.machines.driver import PULLING, UnavailableError
from vacnet.problems import Problem
from vacnet.tasks import StillRunningError, Tasks, in_own_thread

if TYPE_CHECKING:
    from vacnet.drivers.docker.api import Api

MB = 1_000_000
REFRESH_SECONDS = 60.0
"""How long to wait after a registry did not answer, because each new attempt may delay a start by 20 s."""
STALL_SECONDS = 180.0
"""How long a pull may report nothing. Extracting a large layer on a slow disk can take a minute or two."""
LOG_PROGRESS_SECONDS = 15.0
THREADS = 2
"""How many images to pull at once. Engines already download three layers of each image in parallel."""
REGISTRY_SECONDS = 15.0
"""How long `find_missing_images` waits for a registry, which usually takes a second or two."""
_DOWNLOADED = frozenset({"Download complete", "Pull complete", "Verifying Checksum", "Extracting"})

log = structlog.get_logger(__name__)


class PullProgress(msgspec.Struct):
    """The progress of a pull in bytes.

    There is no percentage, because it could decrease: the engine reports the size of each layer only when it
    starts to download it.
    """

    failure: str = ""
    """The engine's error message if the pull failed."""
    _downloaded: dict[str, int] = msgspec.field(default_factory=dict)
    _sizes: dict[str, int] = msgspec.field(default_factory=dict)

    def add(self, line: Mapping[str, Any]) -> None:
        """Process a line of the engine's output. Malformed lines are ignored."""
        if line.get("error"):
            self.failure = str(line["error"])
        layer = str(line.get("id"))
        detail = line.get("progressDetail")
        status = str(line.get("status"))
        if status == "Downloading" and isinstance(detail, Mapping):
            current = detail.get("current")
            total = detail.get("total")
            self._downloaded[layer] = current if isinstance(current, int) else 0
            self._sizes[layer] = max(total if isinstance(total, int) else 0, self._downloaded[layer])
        elif status in _DOWNLOADED and layer in self._sizes:
            self._downloaded[layer] = self._sizes[layer]

    @property
    def downloaded_bytes(self) -> int:
        return sum(self._downloaded.values())

    def __str__(self) -> str:
        if not self._sizes:
            return "no progress reported yet"
        total = sum(self._sizes.values()) // MB
        return (
            f"{self.downloaded_bytes // MB} of {total} MB downloaded"
            if total
            else "less than 1 MB downloaded"
        )


_WRONG_LOGIN = "(incorrect|invalid|wrong) (username|user name|password|credentials)|authentication failed"
_DENIED = "unauthorized|authentication required|access denied|denied:|no basic auth|forbidden"
_UNKNOWN = "manifest.* unknown|not found|no such image|does not exist"
UNTRUSTED = "x509|certificate"
_KEPT_REMEDY = "unless this image was built here, set auth_file in [runtimes.docker] so that it is updated"
_PODMAN_NO_LIST = "single images as manifest lists"
"""What Podman says after it has fetched the manifest of an OCI image for one architecture."""


def pull_remedies(section: str, own_file: str, puller: str) -> dict[str, str]:
    """Return remedies for failed pulls, by a pattern that matches the message.

    `section` has the setting `auth_file`, `own_file` is its default, and `puller` contacts the registry.
    """
    return {
        **START_REMEDIES,
        RATE_LIMITED: rate_limit_remedy(section),
        "no matching manifest|does not match the specified platform": (
            "the image was built for another processor architecture; set a different root_image, or run the "
            "target only on other hosts"
        ),
        _WRONG_LOGIN: (
            f"correct the credentials for this registry in the auth_file set in {section} or, if none is "
            f"set, in the factory user's {own_file}"
        ),
        _DENIED: (
            f"check the image name; if the image is not public, set auth_file in {section} to a "
            "file with credentials for this registry"
        ),
        "schema version 1|prettyjws": (
            "the image is in a format that engines no longer support; rebuild and push it with a current "
            "version of Docker or Podman, or ask its publisher to do so"
        ),
        r"5\d\d (internal server error|bad gateway|service unavailable|gateway time)": (
            "the registry is failing; if this persists, tell its admins"
        ),
        _UNKNOWN: "check the name and tag in root_image",
        "server gave http response": (
            "let the engine use plain HTTP for this registry: add it to insecure-registries in "
            "/etc/docker/daemon.json and run `systemctl reload docker`, or set `insecure = true` for it in "
            "Podman's registries.conf"
        ),
        "certificate has expired": (
            "check this host's clock with `timedatectl`; if it is right, tell the registry's admins"
        ),
        "certificate is (not )?valid for|contain any ip sans": (
            "the registry's certificate is for another name; in root_image, use a name that the certificate "
            "covers"
        ),
        UNTRUSTED: (
            "make the engine trust the registry (put the registry's CA certificate in "
            "/etc/docker/certs.d/REGISTRY/ca.crt)"
        ),
        "no such host|timeout|connection refused|no route|unreachable|dial tcp|request canceled|eof": (
            f"check that this host can reach the registry (network, DNS and the {puller}'s proxy settings)"
        ),
    }


_REMEDIES = pull_remedies("[runtimes.docker]", "~/.docker/config.json", "engine")
WITHDRAWN = "image.withdrawn"
"""The code if the registry answered, but does not have the image or refuses it to us."""


class ImagePulls:
    """Pulls images, each only once at a time."""

    def __init__(self, client: DockerClient, settings: DockerSettings, factory: str) -> None:
        self.settings = settings
        self.pulled = PulledImages(client, factory)
        self._client = client
        self._threads = ThreadPool("docker-pull", THREADS)
        self._tasks = Tasks[str, None](_log_failure)
        self._progress: dict[str, PullProgress] = {}
        self._next_refresh = dict[str, float]()
        """By image, when to look for a newer version again after its registry did not answer (monotonic)."""

    async def refresh(self, image: str) -> None:
        """Pull the newest version of an image. If the registry does not answer, use the copy on this host.

        Raises: UnavailableError: there is no copy, a newer one is being pulled, or the registry refused the
        image.
        """
        if time.monotonic() < self._next_refresh.get(image, 0.0):
            return
        try:
            await self.ensure(image)
        except UnavailableError as error:
            if error.problem.code == WITHDRAWN:
                raise
            is_arriving = image in self._progress and self._progress[image].downloaded_bytes > 0
            if is_arriving or await self._client.ask(lambda api: api.image(image)) is None:
                raise
            self._next_refresh[image] = time.monotonic() + REFRESH_SECONDS

    async def ensure(self, image: str) -> None:
        """Pull an image and wait until it is here. If it is named by digest, pull it only if it is missing.

        Raises:
            UnavailableError: the image cannot be pulled, or is not here yet. The message says why.
        """
        if self.settings.pull_policy is PullPolicy.NEVER:
            raise UnavailableError(_never_pulled(image))
        if is_digest(image) and await self._client.ask(lambda api: api.images(image, quiet=True)):
            return
        try:
            await self._tasks.run(image, lambda: self._pull(image), self._client.timeouts.pull_seconds)
        except StillRunningError:
            progress = self._progress.get(image, PullProgress())
            text = f"image {image} is being pulled from {image_registry(image)}: {progress}"
            raise UnavailableError(PULLING, text) from None

    def is_pulling(self, image: str) -> bool:
        return image in self._tasks.running

    async def pull_again(self, image: str) -> None:
        """Pull a tag that this host has, however long that takes; raise UnavailableError if it fails."""
        if self.settings.pull_policy is PullPolicy.NEVER or is_digest(image):
            return
        if earlier := self._tasks.running.get(image):  # it may bring an older version
            await asyncio.wait([earlier])
        if (here := await self._inspect(image)) is None:
            return
        try:
            # A stranger may have an image on Docker Hub with the name of one that was built here.
            if image_registry(image) == DEFAULT_REGISTRY and not await self._is_from_hub(image, here):
                log.info("docker.pull-skipped", image=image)
                return
            await self._tasks.run(image, lambda: self._pull(image))
        except UnavailableError as error:
            if image_registry(image) not in {DEFAULT_REGISTRY, "localhost"}:
                raise
            problem = error.problem
            built = 'if each host builds the image itself, set pull_policy to "never"'
            raise UnavailableError(problem.code, problem.text, f"{problem.remedy}; {built}") from None

    async def _is_from_hub(self, image: str, here: Mapping[str, Any]) -> bool:
        """Return whether the image that the engine has under a name is one that Docker Hub has under it.

        That is certain if a factory has pulled it. Otherwise `RepoDigests` must name the repository. Docker's
        classic store lists a repository there only after a pull or a push. But containerd's store and Podman
        list one for every tag, also of an image that was built here, so Hub is asked for that digest.
        """
        if was_pulled_as(here, image):
            return True
        repository = _hub_repository(image)
        names = [name for name in here.get("RepoDigests") or () if _hub_repository(name) == repository]
        is_podman = bool(await self._client.ask(lambda api: api.podman))
        # Only in containerd's store is an image's id the digest of its manifest.
        if not is_podman and not any(name.endswith(here["Id"]) for name in names):
            return bool(names)
        # Behind a firewall, Hub never answers. That must not hold up starts or other pulls.
        return await in_own_thread(
            lambda: any(self._hub_has(image, name, is_podman=is_podman) for name in names), "docker-hub"
        )

    def _hub_has(self, image: str, with_digest: str, *, is_podman: bool) -> bool:
        """Ask Docker Hub for one version of an image; raise UnavailableError if it does not say. Blocks."""
        credentials = credentials_for(DEFAULT_REGISTRY, self.settings.auth_file)
        try:
            with self._connection_for(image) as api:
                if is_podman:
                    api.podman_manifest(with_digest)
                else:
                    api.manifest(with_digest, credentials)
        except RefusalError as refusal:
            if _PODMAN_NO_LIST in refusal.message:
                return True
            cause = find_pattern(refusal.message, _REMEDIES)
            if cause == _DENIED:
                # Hub says so of a repository that does not exist, and of a private one that we cannot pull
                # anyway. But Podman may have asked without our credentials, and a repository that only they
                # open is not a stranger's.
                if not credentials and "/" in _hub_repository(image):  # official images are never private
                    log.warning("docker.pull-denied", image=image, remedy=_KEPT_REMEDY)
                return is_podman and bool(credentials)
            if cause == _UNKNOWN:
                return False
            raise UnavailableError(pull_failure(image, refusal.message)) from refusal
        return True

    async def identify(self, image: str) -> bytes:
        """Return a digest of an image; empty if this host lacks it. Its id depends on the image store."""
        if (here := await self._inspect(image)) is None:
            return b""
        config = [json_object(here, "Config").get(key) or None for key in ("Entrypoint", "Cmd", "Env")]
        content = json.dumps([json_object(here, "RootFS").get("Layers"), config])
        return hashlib.blake2b(content.encode(), digest_size=16).digest()

    async def _inspect(self, image: str) -> Mapping[str, Any] | None:
        try:
            return await self._client.ask(lambda api: api.image(image))
        except RefusalError as refusal:
            raise UnavailableError(pull_failure(image, refusal.message)) from refusal
        except UnavailableError as error:
            if error.not_installed:
                return None
            raise

    async def _pull(self, image: str) -> None:
        began = time.monotonic()
        progress = self._progress[image] = PullProgress()
        log.info("docker.pull", image=image, registry=image_registry(image))
        try:
            await self._threads.run(lambda: self._follow(image, progress))
        except RefusalError as refusal:
            raise UnavailableError(pull_failure(image, refusal.message)) from refusal
        finally:
            del self._progress[image]
        seconds = round(time.monotonic() - began, 1)
        log.info("docker.pulled", image=image, seconds=seconds, bytes=progress.downloaded_bytes)

    def _follow(self, image: str, progress: PullProgress) -> None:
        """Pull an image in this thread."""
        credentials = credentials_for(image_registry(image), self.settings.auth_file)
        with self._connection_for(image) as api, self.pulled.marking(api, image):
            _read_progress(image, api.pull_lines(image, credentials), progress)

    @contextmanager
    def _connection_for(self, image: str) -> Iterator[Api]:
        """Give a connection on which the engine waits for an image's registry, and translate its errors."""
        registry = image_registry(image)
        try:
            with self._client.open(STALL_SECONDS) as api:
                yield api
        except UnavailableError:
            raise
        except Exception as error:
            silent = Problem(
                "image.pull-stalled",
                f"image {image} cannot be pulled from {registry}: the engine reported no progress for "
                f"{STALL_SECONDS:g} s",
                "check that this host can reach the registry, and see the engine's log",
            )
            raise self._client.translate(error, silent) from error

    async def close(self) -> None:
        """Stop waiting for pulls. The engine cancels a pull when its client disconnects."""
        await self._tasks.close()
        self._threads.close()


def _read_progress(image: str, lines: Iterable[Mapping[str, Any]], progress: PullProgress) -> None:
    """Log the progress of a pull now and then; raise UnavailableError if it fails."""
    logged = time.monotonic()
    for line in lines:
        progress.add(line)
        if time.monotonic() - logged >= LOG_PROGRESS_SECONDS:
            logged = time.monotonic()
            log.info("docker.pulling", image=image, progress=str(progress))
    if progress.failure:
        raise UnavailableError(pull_failure(image, progress.failure))


def _log_failure(image: str, error: BaseException) -> None:
    log.warning("docker.pull-failed", image=image, why=str(error))


def _never_pulled(image: str) -> Problem:
    text = f'image {image} is not on this host, and pull_policy in [runtimes.docker] is "never"'
    return Problem("image.never-pulled", text, 'pull the image by hand, or set pull_policy to "missing"')


def is_withdrawn(message: str) -> bool:
    return find_pattern(message, _REMEDIES) in {_WRONG_LOGIN, _DENIED, _UNKNOWN}


def pull_failure(image: str, message: str) -> Problem:
    """Explain the engine's message about an image that cannot be pulled."""
    message = shorten(message)
    pattern = find_pattern(message, _REMEDIES)
    return Problem(
        WITHDRAWN if is_withdrawn(message) else "image.pull-failed",
        f"image {image} cannot be pulled from {image_registry(image)}: {message}",
        _REMEDIES.get(pattern, "see the engine's log"),
    )


async def find_missing_images(
    settings: DockerSettings, root_images: Collection[str]
) -> Mapping[str, Problem]:
    """Return the images that machines could not get now, each with the reason. Nothing is pulled."""
    with closing(DockerClient(settings.socket)) as client:
        reasons = await asyncio.gather(*(_why_missing(client, settings, image) for image in root_images))
    return {image: reason for image, reason in zip(root_images, reasons, strict=True) if reason}


async def _why_missing(client: DockerClient, settings: DockerSettings, root_image: str) -> Problem | None:
    image = image_reference(root_image)
    registry = image_registry(image)
    try:
        here = await client.ask(lambda api: api.image(image)) is not None
        if here and (settings.pull_policy is not PullPolicy.ALWAYS or is_digest(image)):
            return None
        if settings.pull_policy is PullPolicy.NEVER:
            return _never_pulled(image)
        if await client.ask(lambda api: api.podman):
            return await _why_missing_for_podman(client, image)
        await client.ask(
            lambda api: api.manifest(image, credentials_for(registry, settings.auth_file)), REGISTRY_SECONDS
        )
    except UnavailableError as error:
        return error.problem
    except RefusalError as refusal:
        # An engine that does not support this request has not said that the image is missing.
        return None if "page not found" in refusal.message else pull_failure(image, refusal.message)
    return None


async def _why_missing_for_podman(client: DockerClient, image: str) -> Problem | None:
    """Podman has its own request, which may ignore credentials and look for a short name elsewhere."""
    try:
        if image.startswith(f"{image_registry(image)}/"):
            await client.ask(lambda api: api.podman_manifest(image), REGISTRY_SECONDS)
    except RefusalError as refusal:
        if re.search("manifest unknown|dial tcp", refusal.message):
            return pull_failure(image, refusal.message)
    return None


def image_reference(root_image: str) -> str:
    """Return the image name for the engine, without the ``docker://`` of Vac's pipes."""
    return root_image.removeprefix("docker://")


def image_registry(reference: str) -> str:
    """Return the registry of an image, which is the first part of its name if that looks like a host."""
    first, slash, _ = reference.partition("/")
    is_host = bool(slash) and ("." in first or ":" in first or first == "localhost")
    return first if is_host else DEFAULT_REGISTRY


def _hub_repository(reference: str) -> str:
    """Return a name without tag and digest, in its shortest form if it is on Docker Hub."""
    repository = re.sub(r"(:[^/@]*)?(@.*)?$", "", reference, count=1)
    return repository.removeprefix(f"{DEFAULT_REGISTRY}/").removeprefix("library/")


def is_digest(reference: str) -> bool:
    """Return True if the name contains a digest, so that the image with this name never changes."""
    return "@" in reference
