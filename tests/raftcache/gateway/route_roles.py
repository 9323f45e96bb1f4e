"""The routes by role, copied from the manual so that a wrong role in the source is noticed."""

WITHOUT_TOKEN = {"/", "/static/{file}", "/healthz", "/readyz"}
READING = {
    "GET /api/v1/key/{key}",
    "GET /api/v1/keys",
    "GET /api/v1/watch",
    "GET /api/v1/events",
    "GET /api/v1/events/incidents",
    "GET /api/v1/events/last-hour",
    "POST /api/v1/events/judge",
    "GET /api/v1/cluster",
    "GET /metrics",
    "GET /openapi.json",
    *(
        f"GET /api/v1/browser/{name}"
        for name in ("folder", "folder-size", "key-size", "elements", "locks", "namespaces")
    ),
    "GET /api/v1/browser/kept-keys",
    *(f"GET /api/v1/browser/{name}" for name in ("memory", "hot", "slow", "queues", "failed-jobs")),
}
WRITING_KEYS = {
    "PUT /api/v1/key/{key}",
    "DELETE /api/v1/key/{key}",
    "POST /api/v1/key/{key}/value/{value}",
    "POST /api/v1/key/{key}/{value}",
    "POST /api/v1/incr/{key}",
    "POST /api/v1/batch",
    "POST /api/v1/txn",
}
WRITING = WRITING_KEYS | {
    "GET /api/v1/browser/may-write",
    "DELETE /api/v1/browser/folder",
    "POST /api/v1/browser/retry-jobs",
    "POST /api/v1/browser/discard-jobs",
    *(f"POST /api/v1/proof/{name}" for name in ("open", "write", "read", "close")),
}
ADMINISTRATION = {
    "POST /api/v1/node",
    "DELETE /api/v1/node/{id}",
    "GET /api/v1/command",
    "POST /api/v1/command/{verb}",
}
WITH_BODY = {
    "PUT /api/v1/key/{key}",
    "POST /api/v1/batch",
    "POST /api/v1/txn",
    "POST /api/v1/node",
    "POST /api/v1/command/{verb}",
    "POST /api/v1/events/judge",
    *(f"POST /api/v1/proof/{name}" for name in ("write", "read", "close")),
}
PUBLIC = {f"GET {path}" for path in WITHOUT_TOKEN}
ALL = PUBLIC | READING | WRITING | ADMINISTRATION
PARAMETERS = {"key": "a", "value": "1", "id": "n2", "verb": "heal", "file": "missing.js"}
