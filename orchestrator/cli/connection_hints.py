"""Shows how to connect to a cluster of this host, with the credential or token that it needs."""

import json
import shlex
from typing import Any
from urllib.parse import quote

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.common.network.addresses import split_address
from raftcache.common.text.program import PROGRAM

from ..display import from_here
from ..documentation import find_page
from ..hosting.config.spec import PASSWORD_VARIABLE, Spec
from ..hosting.folder.authentication import owner_key_file
from ..hosting.folder.paths import Paths
from ..hosting.folder.state import ClusterState
from ..hosting.supervision.gateway import load_token, owner_token
from .console import Console


def page_address(url: str, token: str | None) -> str:
    """Return the address of the live page, if any. Browsers do not send the part behind the `#`."""
    return url and f"{url}/{f'#token={token}' if token else ''}"


def redis_address(url: str, token: str | None) -> str:
    """Return the URL of the Redis gateway, if any, with the token as its password."""
    return url.replace("://", f"://default:{quote(token, safe='')}@") if token else url


def print_connection_hints(
    console: Console, paths: Paths, state: ClusterState, spec: Spec
) -> dict[str, Any]:
    """Print a line for each kind of client; return the same as fields for ``--json``."""
    token = page_token = owner_token(paths, state)
    if state.gateway and spec.node_routes == "token" and not spec.needs_tokens:
        page_token = load_token(paths)
    page = page_address(state.gateway_url, page_token)
    has_tokens = state.has_gateway and spec.needs_tokens and not spec.plaintext
    if page and spec.plaintext:
        console.say(f"open    {page}   press Token there, and enter the password")
    elif page:
        placeholder = "#token=TOKEN" if has_tokens and not token else ""
        console.say(f"open    {page}{placeholder}   shows and controls the cluster")
    else:
        console.say(how_to_get_page(paths, state))
    if has_tokens:
        console.say(f"tokens  {from_here(paths.tokens)}   {_use_of_tokens(state)}")
    console.say(f"try     {PROGRAM} set greeting hello && {PROGRAM} get greeting")
    if not spec.plaintext:  # The nodes of a container can't be reached from outside.
        console.say(f"python  {_python_client(paths, state)}")
    if state.redis:
        _print_redis(console, state, spec, token)
    return {
        "redis": redis_address(state.redis_url, token) or None,
        "token": page_token,
        "tokens": str(paths.tokens) if has_tokens else None,
        "page": page or None,
    }


def how_to_get_page(paths: Paths, state: ClusterState) -> str:
    """Return the line for a cluster without a live page."""
    setting = "`http: auto` to `gateway` in" if state.redis else "`gateway: {http: auto}` to"
    return f"page    none; add {setting} {paths.file_name}, then:  {PROGRAM} up"


def _use_of_tokens(state: ClusterState) -> str:
    if state.gateway:
        return f"every HTTP request needs one: {find_page('docs/reference/http.md')}"
    return f"clients need one: {find_page('docs/guides/redis.md')}"


def _python_client(paths: Paths, state: ClusterState) -> str:
    endpoints = ",".join(node.client.removeprefix("tcp://") for node in state.nodes[:3])
    key_file = owner_key_file(paths, state)
    key = f", key={json.dumps(key_file, ensure_ascii=False)}" if key_file else ""
    return f'raftcache.Client("{endpoints}"{key})'


def _print_redis(console: Console, state: ClusterState, spec: Spec, token: str | None) -> None:
    url = redis_address(state.redis_url, "PASSWORD" if state.plaintext else token)
    jobs = job_databases_of(spec.never_evict)
    use = f"job queues use {url}/{jobs[-1]}" if jobs else url
    console.say(f"redis   {_redis_cli(state, token)}   {use}")
    for database in reversed(jobs[:-1]):
        console.say(f"        another job database is {url}/{database}")


def _redis_cli(state: ClusterState, token: str | None) -> str:
    """Return the command for the Redis gateway. Other users could see a token in an argument."""
    scheme, _, address = state.redis_url.partition("://")
    host, port = split_address(address)
    command = f"redis-cli -p {port}" if host == "127.0.0.1" else f"redis-cli -h {host} -p {port}"
    if scheme == "rediss":
        command += " --tls --cacert FILE" if token else " --tls --cacert FILE -a TOKEN"
    if state.plaintext:
        return f"REDISCLI_AUTH=${PASSWORD_VARIABLE} {command}"
    return f"REDISCLI_AUTH={shlex.quote(token)} {command}" if token else command
