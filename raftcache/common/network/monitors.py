"""Opens ZeroMQ socket monitors, which report connection events to nodes and clients."""

from itertools import count
from typing import TypeAlias

import zmq

Socket: TypeAlias = zmq.Socket[bytes]

_numbers = count()


def open_monitor(context: zmq.Context[Socket], socket: Socket, events: int) -> Socket:
    """Return a monitor socket that receives the given ``events`` of ``socket``.

    Call this before ``socket`` binds or connects, so that no event is missed. Disable monitoring on
    ``socket`` before closing the monitor socket.
    """
    # Names are not reused, because libzmq releases them some time after the socket is closed.
    address = f"inproc://monitor-{next(_numbers)}"
    socket.monitor(address, events)
    monitor: Socket = context.socket(zmq.PAIR)
    monitor.setsockopt(zmq.LINGER, 0)
    # With a limit, the I/O thread of libzmq would block during a long step of the event loop.
    monitor.setsockopt(zmq.RCVHWM, 0)
    monitor.connect(address)
    return monitor
