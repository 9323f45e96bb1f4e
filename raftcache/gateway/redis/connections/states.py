"""The states of a connection. It has one state of each enumeration at any time."""

import enum


class Phase(enum.Enum):
    """Where a connection is in its life. It never returns to an earlier phase."""

    OPEN = enum.auto()
    """The connection accepts new commands."""
    DRAINING = enum.auto()
    """The client has closed its side, or the gateway is closing the connection. New input is
    ignored. The commands that have arrived are answered, up to the first that would block."""
    CLOSED = enum.auto()
    """No command begins, and no reply is written. The socket may still send earlier replies."""


class Activity(enum.Enum):
    """Whether a connection is executing commands."""

    IDLE = enum.auto()
    """There are no commands and no unparsed input, so a short command can bypass the parser."""
    LONE = enum.auto()
    """One command has bypassed the parser, and nothing has arrived since."""
    BUSY = enum.auto()
    """Earlier input may be unanswered, so a new command has to queue in the parser."""
    YIELDING = enum.auto()
    """No command begins until a scheduled callback runs. Other connections have their turn."""


class Writing(enum.Enum):
    """The flow control of replies, which the transport reports."""

    WRITABLE = enum.auto()
    """The write buffer of the transport is within its limit."""
    BLOCKED = enum.auto()
    """The client has left too many replies unread. No command begins until it reads them."""


class Reading(enum.Enum):
    """The flow control of commands, which the connection decides."""

    RECEIVING = enum.auto()
    """The transport reads from the socket."""
    PAUSED = enum.auto()
    """The socket is not read, because enough commands wait, or because they are failing in an
    outage. If writing is blocked too, the client and the gateway may be in a deadlock."""
    QUEUED = enum.auto()
    """The socket is not read until the connection gets a turn for its large input."""
