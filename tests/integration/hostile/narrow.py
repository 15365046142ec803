"""A `gossip_trace` with a small receive buffer: `python -m tests.integration.hostile.narrow BYTES CONFIG`.

So it is on a host where nobody raised net.core.rmem_max, and no capability helps. The socket gets less than
was asked for, because a test may not turn a knob of its host.
"""

from __future__ import annotations

import socket
import sys
from typing import Any

from tools.bench import gossip_trace
from vacnet.host import udp_socket


def main() -> int:
    """Run the factory of the settings named last on the command line."""
    module: Any = udp_socket
    prepare = module._prepare

    def narrow(made: socket.socket) -> None:
        prepare(made)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, int(sys.argv[1]))

    module._prepare = narrow
    return gossip_trace.main()


if __name__ == "__main__":
    sys.exit(main())
