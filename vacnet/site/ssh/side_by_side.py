"""Does the same for many hosts at once, with a status line."""

from __future__ import annotations

import resource
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from typing import TypeVar

from vacnet.api.client import ClientError
from vacnet.command_errors import CommandError
from vacnet.console.status_line import WaitingLine
from vacnet.quantities import plural
from vacnet.site.ssh.connection import ENDING, end_all

AT_ONCE = 32
Failure = ClientError | CommandError
_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def side_by_side(
    items: Sequence[_Item], work: Callable[[_Item], _Result], doing: str
) -> list[_Result | Failure]:
    """Return for each item, in their order, the result of `work` or its error. Ctrl-C ends every ssh."""
    # The pool does not wait for a thread whose start Ctrl-C interrupted, so none may work before all exist.
    all_submitted: Future[None] = Future()

    def attempt(item: _Item) -> _Result | Failure:
        all_submitted.result()
        try:
            return work(item)
        except (ClientError, CommandError) as error:
            return error

    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # logins may stay open, each with three files
    whole = plural(len(items), "host")
    with WaitingLine(f"{doing}: 0 of {whole}") as status, ThreadPoolExecutor(AT_ONCE) as pool:
        try:
            futures = [pool.submit(attempt, item) for item in items]
            all_submitted.set_result(None)
            for count, future in enumerate(as_completed(futures), start=1):
                future.result()
                status(f"{doing}: {count} of {whole}")
        except BaseException:
            all_submitted.cancel()
            ENDING.set()
            end_all()
            pool.shutdown(cancel_futures=True)
            ENDING.clear()
            raise
    return [future.result() for future in futures]
