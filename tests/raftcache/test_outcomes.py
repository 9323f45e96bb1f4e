"""Every printer of an error tells once whether a write may have had an effect."""

import copy
import re

import pytest

from raftcache import errors
from raftcache.client.requests.wire_format import error_of
from raftcache.gateway.http import responses
from raftcache.gateway.redis.commands.error_replies import partly_done, reply_of

UNCHANGED = re.compile(r"nothing was|not applied", re.IGNORECASE)
IN_DOUBT = re.compile(r"may have|may or may not")
PRINTERS = {
    "client": str,
    "copied": lambda error: str(copy.copy(error)),
    "HTTP": lambda error: responses.error_of(error, is_read=False).message,
    "Redis": lambda error: reply_of(error, writes=True).text.decode(),
}


def of_a_node(code: str, applied: str, message: str) -> errors.RequestError:
    return error_of({"ok": False, "error": code, "applied": applied, "message": message})


LOCKED = of_a_node("overloaded", "no", "a database is locked: nothing was changed")
FAILED_WRITES = [
    errors.Unreachable("no session could be opened", is_write=True),
    errors.TooLarge("too many keys: change fewer", is_write=True),
    errors.Timeout("no answer", is_write=True),
    LOCKED,
    of_a_node("conflict", "no", "the key is gone: nothing was changed; read the key again"),
    of_a_node("timeout", "unknown", errors.with_outcome("n1 has stepped down", "unknown")),
    of_a_node("timeout", "unknown", "n1 runs 1.1.0: the write may or may not be applied; read"),
    of_a_node("session_expired", "unknown", "requests may or may not have taken effect; open"),
]


@pytest.mark.parametrize("printer", PRINTERS)
@pytest.mark.parametrize("error", FAILED_WRITES, ids=str)
def test_a_failed_write_tells_its_outcome_once(printer, error):
    text = PRINTERS[printer](error)

    counts = len(UNCHANGED.findall(text)), len(IN_DOUBT.findall(text))
    assert counts == ((1, 0) if error.applied == "no" else (0, 1))


@pytest.mark.parametrize("error", [errors.Timeout("late"), errors.Unreachable("refused")])
def test_a_failed_read_tells_no_outcome(error):
    assert str(error) == responses.error_of(error, is_read=True).message == error.reason


def test_a_write_that_took_effect_is_not_called_doubtful():
    error = errors.OutcomeUnknown("the write took effect", applied="yes", is_write=True)

    assert not any(IN_DOUBT.search(show(error)) for show in PRINTERS.values())


def test_the_refusal_of_a_retry_does_not_hide_the_doubt_about_the_first_attempt():
    error = errors.Timeout(f"no answer ({errors.of_last_step(LOCKED.reason)})", is_write=True)

    for show in PRINTERS.values():
        assert "nothing was changed (this concerns only the last step)" in show(error)
        assert len(IN_DOUBT.findall(show(error))) == 1


def test_the_store_s_words_do_not_deny_the_first_steps_of_an_interrupted_command():
    reply = partly_done("some keys", LOCKED)

    assert reply.text.endswith(b"nothing was changed (this concerns only the last step))")
