"""A FastAPI service that greets users. All its pods share a live setting, who is online, and a rate limit."""

import logging
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from datetime import timedelta

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import PlainTextResponse

from gossip.client import AsyncClient, GossipcarError

sidecar = AsyncClient(retry_for=15)  # a call waits for a sidecar that restarts


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[Mapping[str, object]]:
    # Each is a dict that stays up to date, and keeps its last values while the sidecar restarts.
    async with sidecar, sidecar.follow("config/") as config, sidecar.follow("online/") as online:
        yield {"config": config, "online": online}


app = FastAPI(lifespan=lifespan)


@app.get("/hello")
async def hello(request: Request, user: str = "") -> PlainTextResponse:
    if not 1 <= len(user) <= 100 or min(user) < " ":
        return PlainTextResponse("give ?user= a name of 1 to 100 characters\n", 400)
    try:
        limit = await sidecar.limit(f"hello/{user}", max=5, per=timedelta(minutes=1))
        if not limit:
            return PlainTextResponse("too many requests\n", 429, {"Retry-After": str(limit.retry_after)})
        await sidecar.put(f"online/{user}", "", ttl=timedelta(minutes=1))
    except GossipcarError as error:
        logging.warning("sidecar: %s", error)  # neither the limit nor presence is worth a failed request
    greeting = request.state.config.get("config/greeting", b"Hello").decode(errors="replace")
    return PlainTextResponse(f"{greeting}, {user}!\n")


@app.get("/online")
async def who_is_online(request: Request) -> PlainTextResponse:
    return PlainTextResponse("".join(f"{key.removeprefix('online/')}\n" for key in sorted(request.state.online)))


if __name__ == "__main__":
    uvicorn.run(app, host=os.environ.get("HOST", "127.0.0.1"), port=int(os.environ.get("PORT", "8000")))
