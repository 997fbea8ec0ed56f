"""A FastAPI service that greets users. All its pods share a live setting, who is online, and a rate limit."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from datetime import timedelta

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import PlainTextResponse

from gossip.client import AsyncClient, GossipcarError, RateLimit

SIDECAR_SECONDS = 1  # for a greeting's calls together
SHUTDOWN_SECONDS = 10  # for the requests that are running at SIGTERM

sidecar = AsyncClient()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[Mapping[str, object]]:
    async with (
        sidecar,
        AsyncClient(retry_for=15) as watcher,  # the start waits for a late sidecar, but a greeting doesn't
        # Each is a dict that stays up to date, and keeps its last values while the sidecar restarts.
        watcher.follow("config/") as config,
        watcher.follow("online/") as online,
    ):
        yield {"config": config, "online": online}


app = FastAPI(lifespan=lifespan)


async def record_visit(user: str) -> RateLimit:
    """Counts a greeting against the user's rate limit. If the limit allows it, marks the user as online."""
    limit = await sidecar.limit(f"hello/{user}", max=5, per=timedelta(minutes=1))
    if limit:
        await sidecar.put(f"online/{user}", "", ttl=timedelta(minutes=1))
    return limit


@app.get("/hello")
async def hello(request: Request, user: str = "") -> PlainTextResponse:
    if not 1 <= len(user) <= 100 or min(user) < " ":
        return PlainTextResponse("give ?user= a name of 1 to 100 characters\n", 400)
    try:
        limit = await asyncio.wait_for(record_visit(user), SIDECAR_SECONDS)
        if not limit:
            return PlainTextResponse("too many requests\n", 429, {"Retry-After": str(limit.retry_after)})
    except (TimeoutError, GossipcarError) as error:
        logging.warning("sidecar: %r", error)  # neither the limit nor presence is worth a failed request
    greeting = request.state.config.get("config/greeting", b"Hello").decode(errors="replace")
    return PlainTextResponse(f"{greeting}, {user}!\n")


@app.get("/online")
async def who_is_online(request: Request) -> PlainTextResponse:
    return PlainTextResponse("".join(f"{key.removeprefix('online/')}\n" for key in sorted(request.state.online)))


if __name__ == "__main__":
    host, port = os.environ.get("HOST", "127.0.0.1"), int(os.environ.get("PORT", "8000"))
    uvicorn.run(app, host=host, port=port, timeout_graceful_shutdown=SHUTDOWN_SECONDS)
