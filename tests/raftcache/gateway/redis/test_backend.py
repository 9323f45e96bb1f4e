"""Operations of several connections share requests, but not their errors."""

import asyncio

import pytest

from raftcache import errors
from raftcache.gateway.redis.backend import Backend


def execute_together(monkeypatch, op, answer):
    """Execute ``op`` for the keys a, b and c at once; return the outcomes and the requests."""
    requests = []

    async def request(_self, _op, fields, **_options):
        requests.append("".join(one["key"] for one in fields["ops"]))
        return {"results": answer(requests[-1])}

    async def run():
        backend = Backend(None, 600, 100)
        work = [backend.execute([{"op": op, "key": key}]) for key in "abc"]
        return await asyncio.gather(*work, return_exceptions=True)

    monkeypatch.setattr(Backend, "request", request)
    return asyncio.run(run()), requests


@pytest.mark.parametrize(
    ("error", "failed"),
    [
        *((kind, "b") for kind in (errors.OverQuota, errors.NoSpace)),
        *((kind, "b") for kind in (errors.TooLarge, errors.BadRequest)),
        *((kind, "abc") for kind in (errors.Timeout, errors.NoLeader)),
    ],
)
def test_writes_are_sent_again_only_if_one_of_them_was_refused(monkeypatch, error, failed):
    def answer(keys):
        if "b" in keys:
            raise error("refused")
        return [{"ok": True, "key": key} for key in keys]

    outcomes, requests = execute_together(monkeypatch, "set", answer)

    assert [type(one) for one in outcomes] == [error if key in failed else list for key in "abc"]
    assert requests == (["abc", "a", "bc", "b", "c"] if failed == "b" else ["abc"])


@pytest.mark.parametrize(("op", "expected"), [("get", ["abc", "bc", "c"]), ("incr", ["abc"])])
def test_only_reads_are_repeated_if_the_reply_had_no_room(monkeypatch, op, expected):
    def answer(keys):
        return [
            {"ok": True, "key": keys[0]},
            *({"ok": False, "error": "too_large"} for _ in keys[1:]),
        ]

    outcomes, requests = execute_together(monkeypatch, op, answer)

    assert requests == expected
    assert [one["key"] for [one] in outcomes if one["ok"]] == [keys[0] for keys in expected]
