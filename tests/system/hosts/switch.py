"""A network switch in a process of its own: it carries Ethernet frames between hosts.

Each host has a TAP device. So a link can be slow, lossy, cut in one direction or unplugged without
any support of the kernel for it.
"""

import fcntl
import heapq
import os
import select
import struct
import time
from contextlib import suppress
from itertools import count
from multiprocessing import get_context
from random import Random
from typing import NamedTuple

_TUNSETIFF = 0x400454CA
_TUNSETCARRIER = 0x400454E2
_TAP, _WITHOUT_HEADER = 0x0002, 0x1000
_FRAME_BYTES_MAX = 65_536
_BROADCAST = 1
"""The bit in the first byte of an address that stands for several hosts."""


class Link(NamedTuple):
    """One direction between two hosts."""

    delay_ms: float = 0.0
    loss: float = 0.0
    frame_bytes_max: int = _FRAME_BYTES_MAX
    """Larger frames are lost without a notice, as with a wrong MTU."""


CUT = Link(loss=1.0)


def open_tap(name):
    """Create a TAP device; it exists as long as the file is open."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _TAP | _WITHOUT_HEADER))
    return device


class Switch:
    """Runs the switch, and changes its links."""

    def __init__(self, devices):
        """Connect these TAP devices, by host."""
        context = get_context("fork")
        self._orders, orders = context.Pipe()
        self._devices = devices
        self._process = context.Process(target=_run, args=(devices, orders), daemon=True)
        self._process.start()

    def set_link(self, source, target, link):
        """Change one direction between two hosts."""
        self._order(source, target, link)

    def set_plugged(self, host, plugged):
        """Plug or unplug the cable of a host, which notices that.

        The kernel may take a second to notice it. So the switch itself stops the frames.
        """
        self._order(host, plugged)
        fcntl.ioctl(self._devices[host], _TUNSETCARRIER, struct.pack("i", int(plugged)))

    def _order(self, *order):
        self._orders.send(order)
        self._orders.recv()

    def close(self):
        self._process.terminate()
        self._process.join()
        for device in self._devices.values():
            os.close(device)


def _run(devices, orders):
    links, ports, held, numbers = {}, {}, [], count()
    unplugged = set()
    random = Random(1)
    poller = select.poll()
    hosts = {device: host for host, device in devices.items()}
    for descriptor in (*hosts, orders.fileno()):
        poller.register(descriptor, select.POLLIN)
    while True:
        wait_ms = max(0.0, (held[0][0] - time.monotonic()) * 1_000) if held else None
        for descriptor, _ in poller.poll(wait_ms):
            if descriptor == orders.fileno():
                _obey(orders, links, unplugged)
                continue
            source = hosts[descriptor]
            for frame in _frames(descriptor):
                ports[frame[6:12]] = source
                known = ports.get(frame[:6])
                everybody = frame[0] & _BROADCAST or known is None
                for target in devices if everybody else [known]:
                    link = links.get((source, target), Link())
                    if target == source or unplugged & {source, target}:
                        continue
                    if random.random() >= link.loss and len(frame) <= link.frame_bytes_max:
                        due = time.monotonic() + link.delay_ms / 1_000
                        heapq.heappush(held, (due, next(numbers), devices[target], frame))
        while held and held[0][0] <= time.monotonic():
            _, _, device, frame = heapq.heappop(held)
            _write(device, frame)


def _obey(orders, links, unplugged):
    match orders.recv():
        case source, target, link:
            links[source, target] = link
        case host, is_plugged:
            (unplugged.discard if is_plugged else unplugged.add)(host)
    orders.send(None)


def _frames(device):
    while True:
        try:
            yield os.read(device, _FRAME_BYTES_MAX)
        except OSError:  # empty, or the cable is unplugged
            return


def _write(device, frame):
    with suppress(OSError):  # the cable is unplugged, or the host does not take more
        os.write(device, frame)
