"""A metadata service that serves until it is killed: `python -m tests.unit.factory.metadata_killed HOME`."""

import asyncio
import sys
from pathlib import Path

from tests.unit.factory.metadata_service import running_service


async def serve(home):
    async with running_service(home) as service:
        sys.stdout.write(f"{service.port}\n")
        sys.stdout.flush()
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1])))
