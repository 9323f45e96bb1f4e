"""Sell numbered tickets with FastAPI under uvicorn: all requests and workers share one lock.

    bin/cluster up
    python3 -m pip --python .venv/bin/python install fastapi uvicorn
    .venv/bin/python -m uvicorn --workers 2 --app-dir docs/examples fastapi_service:app &
    curl --retry 9 --retry-connrefused -X POST http://127.0.0.1:8000/tickets

The lifespan of the application opens and closes the client. If the leader of the cluster dies,
requests take a moment longer.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from raftcache import AsyncClient
from raftcache.client import RaftCacheError

SOLD = "tickets/sold"

cache = AsyncClient.local()


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    """Keep the client open while the application runs."""
    async with cache:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/tickets")
async def sell() -> dict[str, int]:
    """Sell the next ticket. Nobody else gets the same number."""
    async with cache.lock("tickets", timeout=5) as held:
        number = int(await cache.get(SOLD, 0)) + 1
        await cache.set(SOLD, str(number), fence=held.fence)  # refused if the lock was lost
    return {"ticket": number}


@app.exception_handler(RaftCacheError)
async def try_again(_request: Request, error: Exception) -> JSONResponse:
    """Answer if the lock stays taken, or the cluster away, for too long."""
    return JSONResponse({"error": str(error)}, status_code=503)
