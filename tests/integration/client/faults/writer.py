"""A process with 200 concurrent writes that wait for acks. Its arguments are a node's URL and a prefix."""

import asyncio
import sys
from collections import Counter

from gossip.client import AsyncClient


async def main(url, prefix):
    async with AsyncClient(url, 60) as client:
        writes = (client.put(f"{prefix}{number}", "1", wait=2, wait_timeout=30) for number in range(200))
        results = await asyncio.gather(*writes, return_exceptions=True)
    print(dict(Counter(type(result).__name__ for result in results)))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
