"""Maps options of Vac 3 to vacnet's settings, and explains what to do about those that have no equivalent.

Vac's names for a setting are declared at its field. Other options of targets have the same name and meaning
in both.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from vacnet.problems import Problem


def _hs06(text: str) -> object:
    try:
        return {"HS06": float(text)}
    except ValueError:
        return text


def _true_if_equals(truth: str) -> Callable[[str], bool]:
    """Convert text to a boolean. Vac accepted only this word for true, and everything else meant false."""
    return lambda text: text.lower() == truth


def _days(text: str) -> object:
    """Convert negative numbers to 0, because in Vac both meant to keep files forever."""
    return "0" if text.startswith("-") else text


CONVERSIONS: Mapping[str, Callable[[str], object]] = {
    "factory.memory_per_processor": lambda text: f"{text} MiB",
    "factory.benchmark": _hs06,
    "factory.draining": _true_if_equals("yes"),
    "machines_dir_days": _days,
    "user_data_proxy": _true_if_equals("true"),
    "legacy_proxy": _true_if_equals("true"),
    "files_directory": lambda text: f"{text}/files",
}
"""Converts Vac's text to a value, by key in vacnet. Invalid text is left for the key's check to refuse."""


def unsupported(text: str, remedy: str = "no action is needed") -> Problem:
    return Problem("vac.unsupported", text, remedy)


def _ignored(remedy: str = "no action is needed") -> Problem:
    return Problem("vac.ignored", "Vac ignored this option", remedy)


def _rejected(remedy: str) -> Problem:
    return Problem("vac.rejected-section", "Vac rejected this section", remedy)


_GOCDB = unsupported("vacnet does not update GOCDB", "keep your site's entry up to date by hand")
_DAYS = _ignored("set machines_dir_days to choose how long machine files are kept")
_PROXY = _ignored("to give machines a proxy, set user_data_proxy = true")
_ROOT_KEY = _ignored("set root_public_key in [metadata]")

DROPPED_SETTINGS = {
    "description": unsupported("vacnet does not use a description", "keep the text as a comment if you like"),
    "udp_timeout_seconds": unsupported("factories do not wait for replies"),
    "gocdb_cert_file": _GOCDB,
    "gocdb_key_file": _GOCDB,
    "version_logger": unsupported("vacnet does not report its version"),
    "vacmon_hostport": unsupported(
        "vacnet does not use VacMon", "to answer Vac 3 queries, set listen and allow in [vacquery]"
    ),
    "volume_group": unsupported("virtual machine disks are files in state_directory", "allow space for them"),
    "fix_networking": unsupported("the factory always manages its own network"),
    "forward_dev": unsupported("virtual machines use the host's routes"),
    "domain_type": _ignored(),
    "total_machines": _ignored("set processors in [factory] instead"),
    "mb_per_machine": _ignored("set memory_per_processor in [factory] instead"),
    "cycle_seconds": _ignored(),
    "delete_old_files": _DAYS,
}
"""Options of `[settings]` that vacnet does not have."""

DROPPED_OPTIONS = {
    "log_machineoutputs": _DAYS,
    "rootpublickey": _ROOT_KEY,
    "root_public_key": _ROOT_KEY,
    "user_data_proxy_cert": _PROXY,
    "user_data_proxy_key": _PROXY,
}
"""The same for `[machinetype NAME]` and `[vacuum_pipe PREFIX]`."""

DROPPED_SECTIONS = {
    "factories": _rejected("add factories with `vacnet peers add HOST`"),
    "targetshares": _rejected("set target_share in each [targets.NAME]"),
}
