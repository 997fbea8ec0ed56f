"""A shop in FastAPI, with starsessions and slowapi. `shops.py` describes its pages."""

# ruff: noqa: F821 (the manual's lines define `client`, `store` and `limiter`)
import sys
from contextlib import suppress

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import PlainTextResponse
from redis import OutOfMemoryError
from starsessions import SessionAutoloadMiddleware, SessionMiddleware

# {settings}

app = FastAPI(default_response_class=PlainTextResponse)
app.add_middleware(SessionAutoloadMiddleware)
app.add_middleware(SessionMiddleware, store=store)


@app.get("/login/{name}")
async def login(request: Request, name: str):
    request.session["user"] = name
    return name


@app.get("/user")
async def user(request: Request):
    return request.session.get("user", "anonymous")


@app.get("/guess", status_code=401)
@limiter.limit("3/hour")
async def guess(request: Request):
    return "wrong password"


@app.get("/page/{number}/{size}")
async def page(number: int, size: int, ttl: int | None = None):
    if await client.get(f"page:{number}"):
        return "hit"
    with suppress(OutOfMemoryError):
        await client.set(f"page:{number}", bytes(size), ex=ttl)
    return "miss"


uvicorn.run(app, port=int(sys.argv[1]), log_level="warning")
