"""Sell numbered tickets with Flask under gunicorn: all workers and threads share one lock.

    bin/cluster up
    python3 -m pip --python .venv/bin/python install flask gunicorn
    .venv/bin/python -m gunicorn --preload -w2 --threads=4 --chdir docs/examples flask_service:app &
    curl --retry 9 --retry-connrefused -X POST http://127.0.0.1:8000/tickets

The client is created before gunicorn forks its workers, and each worker continues with connections
of its own. If the leader of the cluster dies, requests take a moment longer.
"""

from flask import Flask

from raftcache import Client
from raftcache.client import RaftCacheError

SOLD = "tickets/sold"

app = Flask(__name__)
cache = Client.local()


@app.post("/tickets")
def sell() -> dict[str, int]:
    """Sell the next ticket. Nobody else gets the same number."""
    with cache.lock("tickets", timeout=5) as held:
        number = int(cache.get(SOLD, 0)) + 1
        cache.set(SOLD, str(number), fence=held.fence)  # refused if the lock was lost meanwhile
    return {"ticket": number}


@app.errorhandler(RaftCacheError)
def try_again(error: RaftCacheError) -> tuple[dict[str, str], int]:
    """Answer if the lock stays taken, or the cluster away, for too long."""
    return {"error": str(error)}, 503
