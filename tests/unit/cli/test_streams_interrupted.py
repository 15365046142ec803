"""Ctrl-C ends the merged output of several factories."""

import signal
import threading

import pytest

from vacnet.cli.hosts.streams import merged


def test_ctrl_c_ends_the_wait_even_if_it_does_not_wake_the_main_thread():
    has_ended = threading.Event()
    timed_out = []

    def read(_factory):
        has_ended.wait(0.2)  # lets the main thread begin to wait; the test passes too if it has not
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        timed_out.append(not has_ended.wait(5))
        yield from ()

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            list(merged(["a"], read))
    finally:
        signal.signal(signal.SIGINT, before)
    assert not timed_out
    has_ended.set()
