"""A script reaches only its keys, leaves nothing behind, and is stopped at its limits."""

import asyncio
import contextlib
import subprocess
import sys
from types import SimpleNamespace

import psutil
import pytest

from raftcache.gateway.redis.scripts import messages, sandbox, workers
from raftcache.gateway.redis.scripts.steps import Responder
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.lua import require_lua
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import wait_until

require_lua()

from lupa.lua51 import LuaRuntime  # noqa: E402

from raftcache.gateway.redis.scripts.sandbox.lua.values import to_lua  # noqa: E402

pytestmark = pytest.mark.slow

STOPPED = b"-ERR the script was stopped, and has changed nothing: "
WAITING = "for n = 9e8, 1e8, -1 do redis.call('get', 'never' .. n) end"


def interpreters():
    found = []
    for child in psutil.Process().children():
        with contextlib.suppress(psutil.Error):
            found += [child] * (sandbox.__name__ in child.cmdline())
    return found


def test_scripts_see_only_the_documented_globals(wire):
    names = "python io os package require module debug dofile loadfile load getfenv setfenv"
    names += " newproxy print host"
    script = """
        for _, name in pairs(ARGV) do
            if pcall(function() return _G[name] end) then return name end
            if pcall(loadstring('return ' .. name)) then return name end
            local thread = coroutine.create(loadstring('return ' .. name))
            if coroutine.resume(thread) then return name end
        end
        return {string.dump, ('').dump}
    """

    assert wire.ask("EVAL", script, 0, *names.split()) == b"*0\r\n"


def test_no_function_gives_a_script_an_object_of_python(wire):
    script = r"""
        local function check(value)
            assert(type(value) ~= 'userdata' or value == cjson.null)
            if type(value) == 'table' then for k, v in pairs(value) do check(k) check(v) end end
        end
        local functions = {redis.call, redis.pcall, redis.sha1hex, redis.log, bit.band, bit.tohex,
            cjson.encode, cjson.decode, cmsgpack.pack, cmsgpack.unpack, struct.pack, struct.unpack}
        local values = {false, 0/0, 2^70, check, coroutine.create(check), cjson.null, {[{}] = 1},
            '\129\192\1', '\145\192', '\129\144\1', '\207' .. ('\255'):rep(8), '[null]', 'null',
            '"\\ud800"', ('['):rep(9000), ('\145'):rep(9000)}
        for _, f in pairs(functions) do
            for n = 0, #values do
                check({xpcall(function() return f(values[n]) end, function(e) return e end)})
            end
        end
        return 1
    """

    assert wire.ask("EVAL", script, 0) == b":1\r\n"


CATCHERS = [
    "select(2, pcall(f))",
    "select(2, xpcall(f, type))",
    "select(2, coroutine.resume(coroutine.create(f)))",
    "select(2, pcall(coroutine.wrap(f)))",
    "select(2, xpcall(error, function() return select(2, pcall(f)) end))",
]


@pytest.mark.parametrize("caught", CATCHERS)
@pytest.mark.parametrize(
    "failure",
    [
        "redis.call('exists', unpack(large))",
        pytest.param("cmsgpack.pack(unpack(large))", marks=pytest.mark.slow),
        "cmsgpack.pack(unpack(many))",
        "cmsgpack.unpack(('\\1'):rep(9000))",
        "redis.sha1hex('') string.gsub('a', 'a', f)",
    ],
)
def test_a_failed_call_gives_a_script_no_object_of_python(wire, failure, caught):
    script = f"""
        local text, large, many = ('x'):rep(2^20), {{}}, {{}}
        for n = 1, 400 do large[n] = text end
        for n = 1, 7997 do many[n] = n end
        local function f() {failure} end
        local problem = {caught}
        return {{ok = problem == 'userdata' and problem or type(problem)}}
    """

    reply = wire.ask("EVAL_RO", script, 0)

    assert reply in (b"+string\r\n", b"+table\r\n", b"+nil\r\n") or reply.startswith(STOPPED)


@pytest.mark.parametrize("text", ["5", "with('__index', function(_, key) error(type(key)) end)"])
def test_the_metamethods_of_an_error_do_not_choose_its_text(wire, text):
    # Python would slice such a text, and so give `__index` one of its objects.
    script = f"""
        local function with(name, f) return setmetatable({{err = true}}, {{[name] = f}}) end
        local part = with('__concat', function() return {text} end)
        error(with('__tostring', function() return part end))
    """

    assert wire.ask("EVAL", script, 0).startswith(b"-ERR unknown error script: ")


def test_a_process_ends_if_a_call_to_python_fails(wire):
    script = "local function f() pcall(redis.sha1hex, '') string.gsub('a', 'a', f) end pcall(f)"

    assert wire.ask("EVAL", script, 0).startswith(STOPPED + b"it had no stack or memory left")
    assert wire.ask("EVAL", "return 1", 0) == b":1\r\n"


@pytest.mark.parametrize("value", [object(), (1,), [bytearray()], {None: 1}, {"a": [len]}])
def test_only_the_types_of_lua_are_converted(value):
    with pytest.raises(TypeError):
        to_lua(LuaRuntime(encoding=None), value)


def test_scripts_with_other_rights_run_in_other_processes(endpoints, tmp_path, monkeypatch):
    used, original = [], workers.Worker.call

    async def record(worker, request, call):
        used.append(worker.process.pid)
        return await original(worker, request, call)

    def process_of(role, name, first_line=""):
        used.clear()
        wire.ask("AUTH", TOKENS[role])
        script = [name, f"{first_line}return '{role} {name}'", 0]
        assert wire.ask(*script).startswith(b"$")
        assert wire.ask_all([["MULTI"], script, ["EXEC"]])[2].startswith(b"*1\r\n$")
        [pid] = set(used)
        return pid

    monkeypatch.setattr(workers.Worker, "call", record)
    monkeypatch.setattr(workers, "LUA_PROCESSES_MAX", 1)
    write_tokens(tmp_path, TOKENS)
    with RedisGateway(endpoints, tokens_file=str(tmp_path / "tokens")) as own, own.wire() as wire:
        read_only = process_of("write", "EVAL_RO")

        assert len({read_only, *(process_of(role, "EVAL") for role in TOKENS)}) == 4
        assert process_of("write", "EVAL", "#!lua flags=no-writes\n") == read_only


def pretend(monkeypatch, report):
    """Let ``report`` take the place of a process; it gets the function that answers questions."""
    call = workers.Worker.call

    async def instead(worker, order, answer):
        is_run = isinstance(order, messages.Run)
        return await (report(answer) if is_run else call(worker, order, answer))

    monkeypatch.setattr(workers.Worker, "call", instead)


OWN = {"op": "set", "key": b"redis/0/a", "value": b"1"}


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("EVAL_RO", {"writes": [OWN]}),
        ("EVAL", {"writes": [OWN, OWN | {"key": b"native"}]}),
        ("EVAL", {"writes": [OWN | {"bind": True}]}),
        ("EVAL", {"writes": [OWN, {"op": "copy", "key": OWN["key"], "target": b"native"}]}),
        ("EVAL", {"writes": [{"op": "copy", "key": b"native", "target": OWN["key"]}]}),
        ("EVAL", {"writes": [{"op": "group", "key": OWN["key"], "do": [OWN]}]}),
        ("EVAL", {"writes": [OWN], "conditions": [{"key": b"native", "field": "exists"}]}),
        ("EVAL", {"writes": [OWN], "ranges": [{"key": OWN["key"], "end": b"z"}]}),
        ("EVAL", {"writes": [{"op": "collection", "key": OWN["key"], "others": [b"native"]}]}),
        ("EVAL", {"writes": [{"op": "collection", "key": OWN["key"], "hold": b"native"}]}),
    ],
)
def test_the_gateway_commits_only_what_the_scripts_of_a_process_may(
    wire, monkeypatch, name, changes
):
    async def report(_answer):
        return messages.Finished([[1]], [True], messages.Changes(**changes))

    pretend(monkeypatch, report)

    assert b"has asked for more than its scripts may" in wire.ask(name, "return 1", 0)
    assert wire.ask("EXISTS", "a") == b":0\r\n"


@pytest.mark.parametrize(("key", "is_allowed"), [("a", True), ("b", False)])
def test_a_read_only_script_adds_no_key_to_the_writes_of_its_transaction(
    wire, monkeypatch, key, is_allowed
):
    async def report(_answer):
        replies = [[[{"ok": True}], [{"ok": True, "found": False, "value": None}], 1]]
        return messages.Finished(replies, [True], messages.Changes([OWN]))

    pretend(monkeypatch, report)
    sent = [["MULTI"], ["SET", key, 1], ["GET", "a"], ["EVAL_RO", "return 1", 0], ["EXEC"]]

    assert (b"more than its scripts may" not in wire.ask_all(sent)[-1]) is is_allowed
    assert wire.ask("EXISTS", "a") == b":%d\r\n" % is_allowed


@pytest.mark.parametrize(
    "read",
    [
        OWN,
        {"op": "get", "key": b"native"},
        {"op": "range", "start": b"redis/0/", "end": b"z"},
        {"op": "range", "start": b"redis/0/", "end": b"redis/00", "prefix": b""},
    ],
)
def test_the_gateway_reads_only_keys_of_redis_for_a_process(wire, monkeypatch, read):
    answers = []

    async def report(answer):
        answers.append(await answer(messages.Read([read])))
        return messages.Finished([[1]], [False])

    pretend(monkeypatch, report)

    assert b"has asked for more than its scripts may" in wire.ask("EVAL", "return 1", 0)
    assert answers == [messages.Answer(has_failed=True)]


def test_a_stopped_script_does_not_fail_the_others_of_its_commit(wire):
    count = ["EVAL", "return redis.call('incr', 'a')", 0]
    stopped = ["EVAL", "redis.call('incr', 'a') local s = 'x' while true do s = s .. s end", 0]
    wire.ask_all([["SCRIPT", "LOAD", script[1]] for script in (count, stopped)])

    first, second, failed, last = wire.ask_all([count, count, stopped, count])

    assert (first, second, last) == (b":1\r\n", b":2\r\n", b":3\r\n")
    assert failed.startswith(STOPPED)


def test_compiled_code_is_not_loaded(wire):
    lua = LuaRuntime(encoding=None)
    compiled = lua.eval("string.dump(function() return 1 end)")

    for arguments in (
        ["EVAL", compiled, 0],
        ["SCRIPT", "LOAD", compiled],
        ["EVAL", "return assert(loadstring(ARGV[1]))()", 0, compiled],
    ):
        assert b"only source text is loaded" in wire.ask(*arguments)


@pytest.mark.parametrize(
    "change",
    [
        "rawset(_G, 'left', 1)",
        "rawset(string, 'len', type) rawset(redis, 'call', 1) table.insert(math, 1)",
        "getmetatable('').__index.len = nil",
        "getmetatable(_G).__index.left = 1",
        "setmetatable(_G, nil) left = 1",
        "loadstring('left = 1')()",
        "getmetatable(cjson.null).__index = {}",
        "getmetatable(cjson.null).__tostring = nil",
        "select(2, pairs(string)).len = nil select(2, pairs(_G)).left = 1",
        "redis.setresp(3)",
        "math.randomseed(1)",
    ],
)
def test_a_script_leaves_nothing_for_the_next(wire, change):
    state = """
        local next_random = math.random()
        math.randomseed(1)
        return {pcall(function() return left end) and 1 or 0, ('a'):len(), string.len('a'), #math,
            type(redis.call('get', 'a')), next_random == math.random()}
    """
    before = wire.ask("EVAL", state, 0)

    wire.ask("EVAL", change, 0)

    assert before.startswith(b"*6")
    assert wire.ask("EVAL", state, 0) == before


@pytest.mark.parametrize(
    "loop",
    [
        "while true do pcall(function() while true do end end) end",
        "coroutine.wrap(function() xpcall(error, function() while true do end end) end)()",
        "string.find(('a'):rep(200), ('a*'):rep(30) .. 'b')",
    ],
)
def test_a_script_is_stopped_at_the_limit_of_time(wire, loop):
    reply = wire.ask("EVAL", f"redis.call('set', 'a', 1) {loop}", 0)

    assert reply == STOPPED + b"it has used more than 1 s of processor time\r\n"
    assert wire.ask("EVAL", "return redis.call('exists', 'a')", 0) == b":0\r\n"


@pytest.mark.parametrize(
    "script",
    [
        "local s = 'x' while true do s = s .. s end",
        "return #(('x'):rep(2^16)):rep(2^14)",
        "local t, s = {}, ('x'):rep(2^20) for n = 1, 999 do t[n] = cmsgpack.pack(n, s) end",
        "local t, s = {}, ('x'):rep(2^20) for n = 1, 999 do t[n] = s end return cmsgpack.pack(t)",
    ],
)
def test_a_script_is_stopped_at_the_limit_of_memory(wire, script):
    reply = wire.ask("EVAL", f"redis.call('set', 'a', 1) {script}", 0)

    # On a slow host, filling the memory may take all of the time.
    assert reply.startswith(STOPPED + b"it has used more than ")
    assert wire.ask("EVAL", "return redis.call('exists', 'a')", 0) == b":0\r\n"


HOLD = """
    local s, t = ('x'):rep(2^10):rep(2^10), {{}}
    for n = 1, {} do t[n] = n .. s redis.call('time') end
"""


@pytest.mark.parametrize(
    "script",
    [
        HOLD.format(150) + "for n = 1, 400 do redis.call('time') t.garbage = n .. s end",
        HOLD.format(150) + "for n = 1, 20 do cmsgpack.pack(n, s) end",
        HOLD.format(150) + "for n = 1, 100 do coroutine.wrap(function() return n .. s end)() end",
        HOLD.format(0) + "s = s:sub(1, 2^12):rep(50 * 2^8) collectgarbage()",
    ],
)
def test_garbage_does_not_count_as_memory(wire, script):
    assert wire.ask("EVAL", script + " return 1", 0) == b":1\r\n"


@pytest.mark.parametrize("form", ["{}", "pcall(function() {} end)", "collectgarbage('stop') {}"])
def test_a_script_is_stopped_for_the_memory_that_it_holds(wire, form):
    reply = wire.ask("EVAL", form.format(HOLD.format(175)), 0)

    assert reply == STOPPED + b"it has used more than 160 MiB of memory\r\n"


COLLECT_AT_EVERY_POINT = """
from types import SimpleNamespace
from raftcache.gateway.redis.scripts.sandbox.lua import interpreter

interpreter._SETTINGS["memory_bytes"] = 1 << 20
lua = interpreter.Interpreter(print)

def run(source, size):
    lua.collect_garbage()
    lua.evaluate(source, SimpleNamespace(keys=[], arguments=[bytes(size)]), None, 10)

for size in range(lua.used_bytes() * 3 // 4, lua.used_bytes() * 3 // 2, 96):
    run(b"return 1", size)
run(b"local t = {} for n = 1, 1e5 do t[n] = {} end", 0)
"""


def test_the_limit_of_memory_outlasts_a_collection_at_any_point_of_an_earlier_run():
    ended = subprocess.run([sys.executable, "-c", COLLECT_AT_EVERY_POINT], check=False)

    assert ended.returncode == sandbox.EXIT_NO_MEMORY


def test_the_memory_of_a_script_does_not_count_for_the_next(wire):
    for _ in range(3):
        assert wire.ask("EVAL", HOLD.format(150) + "KEYS[1] = t return 1", 0) == b":1\r\n"


@pytest.mark.parametrize(
    "script",
    [
        HOLD.format(50),
        "local t = {} for n = 1, 3e5 do t[n] = {n} end",
        "local t = {} for n = 1, 3e5 do t[n] = {n} end t = nil collectgarbage()",
    ],
)
def test_an_idle_process_releases_the_memory_of_its_last_script(endpoints, script):
    others = interpreters()
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        wire.ask("EVAL", "return 1", 0)
        [process] = set(interpreters()) - set(others)
        before = process.memory_info().rss

        assert wire.ask("EVAL", script + " return 1", 0) == b":1\r\n"

        wait_until(lambda: process.memory_info().rss < before + (8 << 20))


def test_the_settings_of_cjson_last_for_one_run(wire):
    script = "return {cjson.encode(1.25), cjson.encode_number_precision(1)}"

    assert wire.ask_all([["EVAL", script, 0]] * 2) == [b"*2\r\n$4\r\n1.25\r\n:1\r\n"] * 2


def test_pcall_does_not_lift_the_limit_of_memory(wire):
    script = """
        local s = ('x'):rep(2^20)
        for n = 1, 4 do s = s .. s end
        return {pcall(function() return JOINED end)}
    """.replace("JOINED", "..".join("s" * 32))

    assert wire.ask("EVAL", script, 0) == b"*2\r\n$-1\r\n$17\r\nnot enough memory\r\n"


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        pytest.param(
            "while true do pcall(redis.pcall, 'incr', 'a') end",
            b"more than 200000 writes",
            marks=pytest.mark.slow,
        ),
        (
            "redis.call('setrange', 0, 1e6, 'x') for n = 1, 999 do redis.call('copy', 0, n) end",
            b"more than 320 MiB",
        ),
    ],
)
def test_a_script_is_stopped_when_it_writes_too_much(wire, script, reason):
    reply = wire.ask("EVAL", script, 0)

    assert reply.startswith(STOPPED)
    assert reason in reply
    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("local t = {} t[1] = t return t", b"its reply has more than"),
        ("local s = ('x'):rep(2^23) return {s, s, s, s, s, s, s, s, 'x'}", b"its reply has more"),
        ("local function f() return 1 + f() end return f()", b"stack overflow"),
        ("local function f() string.gsub('a', 'a', f) end f()", b"C stack overflow"),
        ("error(setmetatable({err = {}}, {__tostring = error}))", b"-ERR"),
        ("coroutine.yield()", b"attempt to yield"),
    ],
)
def test_endless_values_and_recursion_are_errors(wire, script, message):
    reply = wire.ask("EVAL", script, 0)

    assert reply.startswith(b"-ERR")
    assert message in reply
    assert wire.ask("EVAL", "return 1", 0) == b":1\r\n"


def test_a_stopped_script_fails_its_whole_transaction(wire):
    script = "redis.call('incr', 'a') local s = 'x' while true do s = s .. s end"

    replies = wire.ask_all([["MULTI"], ["INCR", "a"], ["EVAL", script, 0], ["INCR", "a"], ["EXEC"]])

    assert replies[-1].startswith(STOPPED.replace(b"script", b"transaction"))
    assert wire.ask("EXISTS", "a") == b":0\r\n"


@pytest.fixture
def held(monkeypatch):
    """Count and delay the reads of keys `never`. They do not end while ``is_blocking`` is set."""
    held = SimpleNamespace(reads=0, is_blocking=False)
    read = Responder.read

    async def slow_read(self, operations):
        if operations[0].get("key", b"").startswith(b"redis/0/never"):
            held.reads += 1
            await asyncio.sleep(0.05)
            while held.is_blocking:  # noqa: ASYNC110 - another thread changes it
                await asyncio.sleep(0.05)
        return await read(self, operations)

    monkeypatch.setattr(Responder, "read", slow_read)
    return held


def test_other_connections_work_while_a_script_loops_and_can_kill_it(gateway, wire, held):
    held.is_blocking = True  # Further reads would make it a large transaction, with a lock.
    with gateway.wire() as looping:
        looping.send(command("EVAL", f"redis.call('set', 'a', 1) {WAITING}", 1, "a"))
        wait_until(lambda: held.reads)

        assert wire.ask("GET", "a") == b"$-1\r\n"
        assert wire.ask("EVAL", "return redis.call('incr', KEYS[1])", 1, "b") == b":1\r\n"
        assert wire.ask("SCRIPT", "KILL") == b"+OK\r\n"
        held.is_blocking = False
        assert looping.read() == STOPPED + b"it was killed\r\n"
    assert wire.ask("EXISTS", "a") == b":0\r\n"


def test_processes_start_with_the_first_script_and_end_with_the_gateway(endpoints, held):
    others = set(interpreters())
    # The stop waits for the timeout of the script.
    with RedisGateway(endpoints, timeout_ms=4_000) as gateway, gateway.wire() as wire:
        wire.ask("GET", "a")
        assert set(interpreters()) <= others
        wire.send(command("EVAL", WAITING, 0))
        wait_until(lambda: held.reads)
        [process] = set(interpreters()) - others
        assert process.rlimit(psutil.RLIMIT_NOFILE) == (0, 0)

    assert not process.is_running()


def test_an_idle_process_that_has_ended_is_replaced(wire):
    wire.ask("EVAL", "return 1", 0)
    for process in interpreters():
        process.kill()
        wait_until(lambda: not process.is_running())  # noqa: B023

    assert wire.ask_all([["GET", "a"], ["EVAL", "return 1", 0]])[1] == b":1\r\n"


@pytest.mark.processes
def test_the_gateway_does_not_import_lupa():
    program = "import sys, raftcache.gateway.main; sys.exit('lupa' in sys.modules)"

    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


@pytest.mark.parametrize("value", ["math", "1, {{redis}}", "{[_G] = 1}"])
def test_a_library_is_not_packed_as_an_empty_table(wire, value):
    assert b"can't be packed" in wire.ask("EVAL", f"return cmsgpack.pack({value})", 0)
