"""``XGROUP`` and ``XSETID``."""

from functools import partial
from typing import Final

from raftcache.gateway.redis.commands.collections.plans import count, error_if_found
from raftcache.gateway.redis.commands.collections.stream_arguments import (
    FIRST_ID,
    RANGE_ENDS,
    entry_id,
)
from raftcache.gateway.redis.commands.command import NO_KEYS, ONE_KEY, WRITE, Command, Execution
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, integer, ok
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.store.collections.actions import (
    CreateConsumer,
    CreateGroup,
    DeleteConsumer,
    DestroyGroup,
    SetGroupId,
    SetLastId,
)

from .plans import (
    NO_SUCH_KEY,
    checked_name,
    error_if_group_exists,
    help_plan,
    key_of_subcommand,
    no_group,
    on_stream,
    subcommand_syntax,
)

_XGROUP_ERRORS: Final = {
    "no_stream": "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may"
    " want to use the MKSTREAM option to create an empty stream automatically.",
    "group_exists": "BUSYGROUP Consumer Group name already exists",
}
_XSETID_ERRORS: Final = {
    "no_stream": NO_SUCH_KEY,
    "id_too_small": "ERR The ID specified in XSETID is smaller than the target stream top item",
    "too_few_added": "ERR The entries_added specified in XSETID is smaller than the target stream"
    " length",
}
_HELP: Final = (
    b"XGROUP <subcommand> manages the consumer groups of a stream:",
    b"CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]: add a group that reads after the ID",
    b"SETID key group id|$ [ENTRIESREAD count]: let a group continue after the ID",
    b"DESTROY key group: remove a group with its consumers and pending entries",
    b"CREATECONSUMER key group consumer: add a consumer",
    b"DELCONSUMER key group consumer: remove a consumer with its pending entries",
)
_SUBCOMMANDS: Final = {
    b"CREATE": -5,
    b"CREATECONSUMER": 5,
    b"DELCONSUMER": 5,
    b"DESTROY": 4,
    b"HELP": 2,
    b"SETID": -5,
}


def xgroup(database: Database, arguments: Arguments) -> Plan:
    """``XGROUP subcommand key group ...``."""
    subcommand = arguments[1].upper()
    if subcommand == b"HELP":
        return help_plan(_HELP)
    key, group = database.lookup(arguments[2]), checked_name(arguments[3])
    if_unmet = partial(_xgroup_error, arguments)
    if subcommand == b"CREATE":
        return _create(database, arguments)
    if subcommand == b"SETID":
        return _set_id(key, arguments)
    if subcommand == b"DESTROY":
        return on_stream(
            key, [DestroyGroup(group)], count, lambda why: 0 if why == "no_group" else if_unmet(why)
        )
    kind = CreateConsumer if subcommand == b"CREATECONSUMER" else DeleteConsumer
    return on_stream(key, [kind(group, checked_name(arguments[4]))], count, if_unmet)


def _xgroup_error(arguments: Arguments, unmet: str) -> Reply:
    return no_group(*arguments[2:4]) if unmet == "no_group" else ReplyError(_XGROUP_ERRORS[unmet])


def _create(database: Database, arguments: Arguments) -> Plan:
    entries_read, creates_stream = _options(arguments, may_create=True)
    key = (database.key if creates_stream else database.lookup)(arguments[2])
    if_unmet = partial(_xgroup_error, arguments)
    try:
        last_id = _start(arguments, is_valid=len(arguments) <= 8)
    except ReplyError as error:
        problem = error.detached()
        otherwise = problem if creates_stream else if_unmet("no_stream")
        return error_if_found(key, "stream", problem, otherwise)
    action = CreateGroup(arguments[3], last_id, entries_read, creates_stream)
    return on_stream(key, [action], ok, if_unmet)


def _set_id(key: bytes, arguments: Arguments) -> Plan:
    entries_read, _ = _options(arguments, may_create=False)
    if_unmet = partial(_xgroup_error, arguments)
    is_valid = len(arguments) <= 7
    try:
        last_id = (is_valid and RANGE_ENDS.get(arguments[4])) or _start(
            arguments, is_valid=is_valid
        )
    except ReplyError as error:
        return error_if_group_exists(key, arguments[3], error, if_unmet)
    return on_stream(key, [SetGroupId(arguments[3], last_id, entries_read)], ok, if_unmet)


def _start(arguments: Arguments, *, is_valid: bool) -> bytes | None:
    """Parse the ID after which a group reads, unless the number of arguments is not valid."""
    if not is_valid:
        raise subcommand_syntax(arguments)
    return None if arguments[4] == b"$" else entry_id(arguments[4])


def _options(arguments: Arguments, *, may_create: bool) -> tuple[int | None, bool]:
    """Parse ``ENTRIESREAD`` and ``MKSTREAM``."""
    entries_read, creates_stream = -1, False
    rest = iter(arguments[5:])
    for option in map(bytes.upper, rest):
        if option == b"MKSTREAM" and may_create:
            creates_stream = True
        elif option != b"ENTRIESREAD" or (value := next(rest, None)) is None:
            raise subcommand_syntax(arguments)
        elif (entries_read := integer(value)) < -1:
            raise ReplyError("ERR value for ENTRIESREAD must be positive or -1")
    return None if entries_read < 0 else entries_read, creates_stream


def xsetid(database: Database, arguments: Arguments) -> Plan:
    """``XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]``."""
    last_id = entry_id(arguments[2])
    added, deleted_id = None, FIRST_ID
    rest = iter(arguments[3:])
    for option in map(bytes.upper, rest):
        value = next(rest, None)
        if value is None or option not in (b"ENTRIESADDED", b"MAXDELETEDID"):
            raise ReplyError(SYNTAX_ERROR)
        if option == b"ENTRIESADDED":
            if (added := integer(value)) < 0:
                raise ReplyError("ERR entries_added must be positive")
        elif (deleted_id := entry_id(value)) > last_id:
            raise ReplyError(
                "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
            )
    action = SetLastId(last_id, added, None if deleted_id == FIRST_ID else deleted_id)
    key = database.lookup(arguments[1])
    return on_stream(key, [action], ok, lambda unmet: ReplyError(_XSETID_ERRORS[unmet]))


ROWS: Final = (
    Command(
        "xgroup",
        -2,
        WRITE,
        *NO_KEYS,
        xgroup,
        Execution.ELEMENT_WRITE,
        subcommands=_SUBCOMMANDS,
        find_keys=key_of_subcommand,
    ),
    Command("xsetid", -3, WRITE, *ONE_KEY, xsetid),
)
