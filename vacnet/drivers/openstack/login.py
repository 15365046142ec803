"""Logs in to a project with openstacksdk, and finds its services. Everything here blocks.

- Credentials that were refused are tried again only at long intervals, or when they have changed.
- A factory stays in the project and region of its servers. Anywhere else, Nova would say that they are gone.
"""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any

import msgspec

from vacnet.drivers.base import AwayError
from vacnet.machines.driver import UnavailableError
from vacnet.problems import Problem

COMPUTE = "compute"
IMAGE = "image"
NETWORK = "network"
VOLUME = "block-storage"
SECTION = "[runtimes.openstack]"
NO_SERVICE = "openstack.no-service"
REFUSED = "openstack.login-refused"

RETRY_SECONDS = (10.0, 40.0, 160.0, 600.0)
"""The waits after one, two, three and more refusals of the same credentials."""
PASSWORD_RETRY_SECONDS = (1800.0, 6 * 3600.0, 86400.0)
"""The same for a password, whose account is locked after a few failures in a row."""
_VERSIONS = {IMAGE: "/v2", NETWORK: "/v2.0"}
"""The catalogue has the addresses of these services without their version."""
_CAUSE = re.compile(r"\[(?:Errno -?\d+|SSL: \w+)\] ([^'\"()]+)|timed out")


class Scope(msgspec.Struct, frozen=True):
    """Where servers are. A part is empty if the cloud does not tell it."""

    project: str = ""
    region: str = ""

    def __str__(self) -> str:
        return f"project {self.project}" + (f" in region {self.region}" if self.region else "")

    def differs_from(self, other: Scope) -> bool:
        pairs = (self.project, other.project), (self.region, other.region)
        return any(mine and its and mine != its for mine, its in pairs)


class Access(msgspec.Struct, frozen=True):
    """What a request to one service needs."""

    session: Any
    headers: Mapping[str, str]
    address: str


class _Refusal(msgspec.Struct, frozen=True):
    credentials: object
    count: int
    until: float
    why: Problem


class Login:
    """The login to one cloud of `clouds.yaml`."""

    def __init__(self, name: str, file: str) -> None:
        self.scope = Scope()
        """Of the last login."""
        self.open_regions: tuple[str, ...] = ()
        """The regions that the cloud has, if `clouds.yaml` names none."""
        self._name = name
        self._file = file
        self._lock = threading.Lock()
        self._config: Any = None
        self._refusal: _Refusal | None = None

    def enter(self, service: str, wanted: Scope, seconds: float) -> Access:
        """Return the access to a service, after logging in if need be, or raise `UnavailableError`.

        Args:
            service: its type in the catalogue.
            wanted: where the factory has servers; empty if it has none.
            seconds: the time limit of a login.
        """
        with self._lock:
            config = self._config or _read_cloud(self._name, self._file, seconds)
            self._config = None
            self._check_refusal(config)
            try:
                session = config.get_session()
                headers = session.get_auth_headers() or {}
                scope = Scope(session.get_project_id() or "", self._choose_region(config, wanted))
                address = _find_address(config, service, scope.region)
            except Exception as error:  # noqa: BLE001 (the errors of three libraries have no common base)
                raise self._failure(config, error) from None
            self._refusal = None
            if scope.differs_from(wanted):
                raise self._refuse(config, self._elsewhere(scope, wanted), RETRY_SECONDS[:1])
            self._config = config
            self.scope = scope
        if not address:
            text = f"cloud {self._name} has no {service} service"
            raise UnavailableError(NO_SERVICE, text, "check region_name and interface in clouds.yaml")
        version = _VERSIONS.get(service, "")
        return Access(session, headers, address.rstrip("/").removesuffix(version) + version)

    def forget(self, access: Access) -> None:
        """Read `clouds.yaml` and log in again next time, because a service has refused this token."""
        with self._lock:
            if self._config and self._config.get_session() is access.session:
                self._config = None

    def refused(self, why: str) -> Problem:
        text = f"cloud {self._name} rejected the credentials ({why})"
        remedy = f"correct them in {self._file or 'clouds.yaml'}; an application credential may have expired"
        return Problem(REFUSED, text, remedy)

    def _choose_region(self, config: Any, wanted: Scope) -> str:
        if named := config.get_region_name(COMPUTE):
            self.open_regions = ()
            return str(named)
        self.open_regions = regions = _list_regions(config)
        kept = (region for region in (wanted.region, self.scope.region) if region in regions)
        return next(kept, regions[0] if regions else "")

    def _check_refusal(self, config: Any) -> None:
        last = self._refusal
        if last and last.credentials == _credentials(config) and time.monotonic() < last.until:
            raise UnavailableError(last.why)

    def _failure(self, config: Any, error: Exception) -> UnavailableError:
        status = getattr(error, "http_status", 0)
        if not HTTPStatus.BAD_REQUEST <= status <= HTTPStatus.NOT_FOUND:
            why = away(self._name, f"login: {f'HTTP {status}' if status else describe_failure(error)}")
            if status == HTTPStatus.TOO_MANY_REQUESTS:
                return self._refuse(config, why, RETRY_SECONDS)
            return AwayError(why)
        why = self.refused(f"HTTP {status}")
        if "password" not in config.config.get("auth", {}) or status > HTTPStatus.UNAUTHORIZED:
            return self._refuse(config, why, RETRY_SECONDS)
        remedy = (
            f"correct them in {self._file or 'clouds.yaml'}. The same password is retried only rarely, so "
            "that its account is not locked; if it is right, restart the factory"
        )
        return self._refuse(config, Problem(why.code, why.text, remedy), PASSWORD_RETRY_SECONDS)

    def _refuse(self, config: Any, why: Problem, waits: tuple[float, ...]) -> UnavailableError:
        last = self._refusal
        credentials = _credentials(config)
        count = last.count + 1 if last and last.credentials == credentials else 0
        self._refusal = _Refusal(
            credentials, count, time.monotonic() + waits[min(count, len(waits) - 1)], why
        )
        return UnavailableError(why)

    def _elsewhere(self, scope: Scope, wanted: Scope) -> Problem:
        text = f"cloud {self._name} now points to {scope}, but this factory has servers in {wanted}"
        remedy = (
            f"restore the credentials and region_name in {self._file or 'clouds.yaml'}, and drain the "
            "factory before it moves; if those servers are permanently gone, stop the factory and remove "
            "the subdirectory openstack from its state directory"
        )
        return Problem("openstack.other-project", text, remedy)


def _credentials(config: Any) -> object:
    return config.config.get("auth"), config.get_region_name(COMPUTE)


def _list_regions(config: Any) -> tuple[str, ...]:
    session = config.get_session()
    if not hasattr(session.auth, "get_access"):  # a login without Keystone has no catalogue
        return ()
    catalog = session.auth.get_access(session).service_catalog
    interface = config.get_interface(COMPUTE) or "public"
    found = catalog.get_endpoint_data_list(service_type=COMPUTE, interface=interface)
    return tuple(dict.fromkeys(endpoint.region_name for endpoint in found if endpoint.region_name))


def _find_address(config: Any, service: str, region: str) -> str:
    """Return a service's address. If no region is named, a service for all regions may be listed in any."""
    return str(
        config.get_endpoint(service)
        or config.get_endpoint_from_catalog(service, region_name=region or None)
        or config.get_endpoint_from_catalog(service)
        or ""
    )


def _read_cloud(name: str, file: str, seconds: float) -> Any:
    """Return what `clouds.yaml` says about a cloud, or raise `UnavailableError`."""
    try:
        import yaml
        from openstack.config.loader import CONFIG_FILES, OpenStackConfig  # an extra, and slow to import
    except ImportError:
        text = f"cloud is set in {SECTION}, but the Python package openstacksdk is not installed"
        remedy = "install vacnet with the extra openstack: `pip install 'vacnet[openstack]'`"
        raise UnavailableError("openstack.no-library", text, remedy) from None
    where = file or next((one for one in CONFIG_FILES if os.access(one, os.R_OK)), "")
    remedy = "correct the file"
    try:
        config = OpenStackConfig(config_files=[file] if file else None, load_envvars=not file)
        if name in config.get_cloud_names():
            remedy = "check its auth_type, and that the keys under auth are those of that type"
            return config.get_one(name, api_timeout=seconds)
        if where and where != config.config_filename:  # the library skips a file that it cannot read or parse
            yaml.safe_load(Path(where).read_text(encoding="utf-8"))
    except Exception as error:  # noqa: BLE001 (of YAML, the SDK or a plugin; their texts quote secrets)
        mark = getattr(error, "problem_mark", None)
        why = f"line {mark.line + 1} is not valid" if mark else getattr(error, "strerror", None)
        text = f"cloud {name} cannot be read from {where or 'clouds.yaml'} ({why or type(error).__name__})"
        raise UnavailableError("openstack.bad-clouds-file", text, remedy) from None
    text = f"there is no cloud {name} in {config.config_filename or where or 'clouds.yaml'}"
    raise UnavailableError("openstack.no-such-cloud", text, f"correct cloud or clouds_file in {SECTION}")


def away(cloud: str, why: str) -> Problem:
    text = f"cloud {cloud} is not available ({why})"
    return Problem(
        "openstack.away", text, "if this persists, check auth_url in clouds.yaml and the status of the cloud"
    )


def describe_failure(error: Exception) -> str:
    cause = _CAUSE.search(str(error))
    return cause[cause.lastindex or 0].strip() if cause else type(error).__name__
