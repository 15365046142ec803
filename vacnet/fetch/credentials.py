"""Gets the credentials that a site gives to its machines, and checks whether they are available."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import msgspec

from vacnet.config.model import Target
from vacnet.drivers.base import HangSafeReader
from vacnet.fetch.tokens import Tokens
from vacnet.fetch.x509_proxy import Signer, make_proxy, read_signer
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem


class CredentialStatus(msgspec.Struct, frozen=True):
    """Whether a target's credentials are available."""

    option: str = ""
    """The target's option that requires them."""
    error: Problem | None = None
    """Why a machine that starts now would not get them."""
    warning: Problem | None = None
    """A problem that does not affect machines yet."""

    @property
    def missing(self) -> str:
        return str(self.error or "")


class CredentialSource:
    """Gets credentials for machines."""

    def __init__(
        self, files: HangSafeReader, current: Callable[[Target], Target] = lambda target: target
    ) -> None:
        """Set where files and definitions come from.

        Args:
            files: reads files, which may be on a file system that hangs.
            current: returns a target's current definition, as running machines may have an older one.
        """
        self._files = files
        self._current = current
        self._tokens = Tokens(files)

    async def proxy(self, target: Target, until_wall: int) -> bytes:
        """Create an X.509 proxy for one machine, valid until its deadline.

        Raises:
            UnavailableError: the site's certificate or key cannot be used.
        """
        signer = await self._signer(target, until_wall)
        return await asyncio.to_thread(make_proxy, signer, until_wall, legacy=target.legacy_proxy)

    async def token(self, target: Target) -> bytes:
        """Get the newest bearer token for a target's machines.

        Raises:
            UnavailableError: there is no valid token.
        """
        current = self._current(target)
        return (await self._tokens.get(current if current.has_token else target)).body

    async def check(self, target: Target) -> CredentialStatus:
        """Check whether a machine that starts now would get its credentials."""
        option = "user_data_proxy"
        try:
            if target.needs_proxy:
                await self._signer(target, time.time() + target.max_wallclock_seconds)
            option = "token_file" if target.token_file else "token_command"
            stale = (await self._tokens.get(target)).stale if target.has_token else None
        except UnavailableError as error:
            problem = error.problem
        except Exception as error:  # noqa: BLE001 (an odd certificate must not affect other targets)
            text = f"the credentials cannot be used ({type(error).__name__}: {error})"
            problem = Problem("credentials.unusable", text, "replace them")
        else:
            return CredentialStatus(option, warning=stale)
        return CredentialStatus(option, error=problem)

    async def _signer(self, target: Target, until_wall: float) -> Signer:
        place = f"the certificate or key for {target.name}'s X.509 proxies"
        return await self._files.run(place, lambda: read_signer(target, until_wall))
