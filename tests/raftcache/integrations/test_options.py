"""No option of a backend is ignored silently."""

import json

import pytest

from raftcache.integrations import connection
from raftcache.integrations.django import RaftCache

from .backends import flask_cache


class NeedsOptions:
    """A serializer like those of django-redis."""

    def __init__(self, options):
        self.options = options


@pytest.mark.parametrize("spell", [str.lower, str.upper, str.title])
@pytest.mark.parametrize("ignore", ["ignore_exc", "ignore_exceptions"])
def test_common_options_have_any_letter_case(make, caplog, spell, ignore):
    cache = make("a", **{spell("timeout"): 7, spell(ignore): True, spell("wait"): False})

    assert list(connection._shared) == [("a", 7, True)]
    assert not cache._objects.waits
    assert not caplog.records


@pytest.mark.parametrize("spell", [str.lower, str.upper])
def test_the_other_options_have_any_letter_case(node, client, caplog, spell):
    options = {spell("prefix"): "shop", spell("serializer"): json}
    RaftCache(node.endpoint, {"OPTIONS": options}).set("a", [1])
    options = {spell("key_prefix"): "blog:", spell("default_timeout"): 9_000}
    flask_cache(node.endpoint, CACHE_OPTIONS=options).set("a", 1)

    assert client.get("shop:1:a") == b"[1]"
    assert client.ttl("blog:a") > 8_000
    assert not caplog.records


@pytest.mark.parametrize(
    ("name", "nearest"),
    [("SOCKET_TIMEOUT", "timeout"), ("ignore_errors", "ignore_exc"), ("wiat", "wait")],
)
def test_an_unknown_option_is_logged_once_without_its_value(make, caplog, name, nearest):
    for _ in range(2):
        make("a", **{name: "secret"})

    [message] = caplog.messages
    assert f"option {name} has no effect" in message
    assert message.endswith(f"the nearest known option is {nearest}")
    assert "secret" not in message


@pytest.mark.parametrize("name", ["MAX_ENTRIES", "CULL_FREQUENCY", "endpoints", "self"])
def test_any_other_name_only_warns(caplog, name):
    RaftCache("a", {"OPTIONS": {name: 1}})
    flask_cache("a", CACHE_OPTIONS={name: 1}, CACHE_ARGS=[1])

    assert f"option {name} has no effect" in caplog.text
    assert "option CACHE_ARGS has no effect" in caplog.text


@pytest.mark.parametrize(
    "options",
    [
        {"SERIALIZER": "django_redis.serializers.json.JSONSerializer"},
        {"SERIALIZER": f"{__name__}.NeedsOptions"},
        {"SERIALIZER": object()},
        {"TIMEOUT": 0},
        {"WAIT": "no"},
        {"IGNORE_EXCEPTIONS": "yes"},
        {"PREFIX": "other:", "prefix": "django:"},
    ],
)
def test_an_unusable_option_of_another_backend_only_warns(node, client, caplog, options):
    RaftCache(node.endpoint, {"OPTIONS": options}).set("a", 1)

    assert client.get("django::1:a") == b"1"
    assert list(connection._shared) == [(node.endpoint, connection.TIMEOUT_S, False)]
    [message] = caplog.messages
    assert f"option {next(iter(options))} has no effect" in message
