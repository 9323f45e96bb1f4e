"""The limits of the Redis gateway. A test checks docs/reference/redis.md against this file.

The limits of the nodes are in ``raftcache.limits`` and in the store. Sizes that only tune batching
are not limits, and stand beside their code.
"""

from typing import Final

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.limits import GROUP_OPS_MAX, KEY_BYTES_MAX

KIB: Final = 1024
MIB: Final = 1024 * KIB

# Commands

PATTERN_BYTES_MAX: Final = 4_096
"""The maximum length of a glob pattern."""
CHANNEL_BYTES_MAX: Final = KEY_BYTES_MAX - len(CHANNELS_PREFIX)
"""The maximum length of a channel name."""
ELEMENT_REPLY_BYTES_MAX: Final = 256 * MIB
"""The maximum total size of the elements that one command reads or pops."""
STREAM_REPLY_BYTES: Final = ELEMENT_REPLY_BYTES_MAX * 7 // 8
"""The reader of a stream gets no further chunk beyond this size. The rest is for the last chunk."""
ELEMENT_OVERHEAD_BYTES: Final = 48
"""The overhead that each listed key, member, value or score adds to the size of a reply."""
LARGE_READS_MAX: Final = 2
"""How many commands can collect a reply from several chunks at the same time."""
SHARED_COMMIT_READ_BYTES_MAX: Final = 32 * KIB
"""The maximum size of the strings that a pipeline reads between writes that share a commit.

The reply cache of the nodes keeps twice as much for a failover.
"""

# Transactions

TRANSACTION_COMMANDS_MAX: Final = 200_000
"""The maximum number of commands in an atomic transaction."""
TRANSACTION_BYTES_MAX: Final = 64 * MIB
"""The maximum total size of the arguments in an atomic transaction."""
SHORT_ARGUMENT_BYTES: Final = 64
"""Arguments up to this length do not count toward ``TRANSACTION_BYTES_MAX``."""
TRANSACTION_REPLY_BYTES_MAX: Final = 64 * MIB
"""The maximum size of the data that an atomic transaction, ``MGET`` or ``KEYS`` returns."""
QUEUED_BYTES_MAX: Final = 192 * MIB
"""The memory of the commands after ``MULTI``. A split transaction may read as many bytes."""
WATCHED_KEYS_MAX: Final = GROUP_OPS_MAX // 2
"""The maximum number of keys that one connection can ``WATCH``."""
RUNNING_BYTES_MAX: Final = 256 * MIB
"""The memory limit for all large commands and transactions that run at one gateway."""
LARGE_COMMAND_BYTES: Final = 16 * MIB
"""Transactions above this size count toward ``RUNNING_BYTES_MAX``.

For a single command, the threshold is higher by ``limits.value``.
"""

# Scripts

SCRIPT_CPU_SECONDS: Final = 1.0
"""The processor time that a script may use between two commands."""
LARGE_SCRIPT_CPU_SECONDS: Final = 3.0
"""Replaces ``SCRIPT_CPU_SECONDS`` in a large transaction, where a script processes more data."""
SCRIPT_TOTAL_CPU_SECONDS: Final = 12.0
"""The processor time of a script with its commands, plus one second for each MiB of its keys."""
SCRIPT_CALL_SECONDS: Final = 0.000_25
"""The extra processor time that a script gets for each command that it calls."""
SCRIPT_CALLS_MAX: Final = 500_000
"""The maximum number of commands that a script calls.

Only writes count toward ``TRANSACTION_COMMANDS_MAX``, because job systems read several times for
each job that they change.
"""
SCRIPT_MEMORY_BYTES: Final = 160 * MIB
"""The memory that a script may use, with its arguments and reply. Its garbage does not count."""
SCRIPT_DATA_BYTES_MAX: Final = 320 * MIB
"""The keys, values and pages that a script uses. A sorted set stores a member up to four times."""
SCRIPT_REPLY_ITEMS_MAX: Final = 1_000_000
"""The maximum number of elements in the reply of a script."""
SCRIPT_REPLY_DEPTH_MAX: Final = 100
"""The maximum nesting depth of the reply of a script."""
SCRIPT_LOG_LINES_MAX: Final = 10
"""The lines that one run of a script can log."""
SCRIPTS_PER_COMMIT_MAX: Final = 64
"""How many scripts share a commit."""
COMPUTED_PER_COMMIT_MAX: Final = 250
"""How many commands of one pipeline share a commit if they run like scripts, but without Lua."""
LUA_PROCESSES_MAX: Final = 8
"""The maximum number of Lua processes per role. Read-only scripts have a second such pool."""

# Connections

COMMAND_BYTES_MAX: Final = 128 * MIB
"""The size of one command."""
ARGUMENT_OVERHEAD_BYTES: Final = 64
"""The overhead that each argument adds to the size of a command or transaction."""
COMMAND_ARGUMENTS_MAX: Final = 500_000
"""Planning a command with more arguments would keep other connections waiting for too long."""
LINE_BYTES_MAX: Final = 64 * KIB
"""The length of an inline command."""
UNREAD_BYTES_MAX: Final = 16 * MIB
"""With this many bytes of unread replies, a connection executes no further command."""
WAITING_BYTES_MAX: Final = 128 * MIB
"""The input that is still buffered while a connection is stalled by unread replies.

Most clients send a whole pipeline before they read.
"""
READ_AHEAD_BYTES: Final = MIB
"""The input that is buffered while a command runs, or before the client has authenticated."""
DEADLOCK_SECONDS: Final = 1.0
"""A client is deadlocked if its input buffer is full and it reads nothing for this long."""
UNREAD_MESSAGES_BYTES_MAX: Final = 32 * MIB
"""With this much unread output, the next message closes a subscriber's connection."""
CONNECTIONS_BYTES_MAX: Final = 256 * MIB
"""The limit for the buffers of all connections. Above it, stalled connections are closed."""
RESERVE_BYTES: Final = 64 * MIB
"""The memory above that limit for commands of ordinary size."""
RESERVE_COMMAND_BYTES_MAX: Final = 2 * MIB
"""The largest command that can use the reserve. Smaller commands can use more of it."""
REPLIES_BYTES_MAX: Final = 2 * CONNECTIONS_BYTES_MAX
"""The limit for replies and subscriptions, whose size is not known before they exist. Above it, the
connections with the most are closed even if their clients read."""
SILENT_COMMAND_SECONDS: Final = 30.0
"""A client is stalled if it sends nothing for this long within a command or a transaction."""
SMALL_INPUT_BYTES: Final = 16 * KIB
"""With less input than this, a connection is read even if memory is short."""
TURN_BYTES: Final = 256 * KIB
"""Only a cache command or transaction above this size waits for the backlog before it is read."""
BACKLOG_BYTES_MAX: Final = 8 * MIB
"""While large commands of this total size are running, further large commands are not read."""
BACKLOG_COMMANDS_MIN: Final = 8
"""So many large commands can run at once, whatever their size."""
REMOVED_BYTES_MAX: Final = 512 * MIB
"""The limit for unread replies that contain removed data, such as popped elements.

It applies to all connections together. At the limit, commands that would return more such data are
refused.
"""
REMOTE_SUBSCRIPTIONS_BYTES_MAX: Final = 128 * MIB
"""The memory limit for tracking the channels and patterns of other gateways."""
ANONYMOUS_ARGUMENT_BYTES_MAX: Final = 4 * KIB
"""The length of an argument on a connection without a token."""
ANONYMOUS_COMMAND_BYTES_MAX: Final = 8 * KIB
"""The size of a command on a connection without a token."""
ARGUMENT_LIMIT_BYTES_MIN: Final = MIB
"""An argument may have this length even if ``limits.value`` is lower. Scripts are arguments too."""

# Monitoring

SLOW_LOG_ENTRIES_MAX: Final = 128
"""The maximum number of entries in the slow log."""
UNKNOWN_NAMES_MAX: Final = 64
"""The unknown commands and subcommands that are counted under their own names."""
ERROR_CODES_MAX: Final = 128
"""The error codes that are counted. Further codes count as ``ERR``."""
