"""Changes the running Python so that it lacks, refuses and offers what it would on macOS.

The facts are from the sources of XNU (the kernel of macOS), CPython and psutil. In one respect it
is stricter: macOS hides the environment only of restricted programs.
"""

import ctypes
import errno
import fcntl
import importlib
import os
import resource
import select
import selectors
import signal
import socket
import struct
import sys
import sysconfig
import time
import types
from pathlib import Path

import psutil
import zmq

MISSING = {
    os: [
        *("O_PATH", "O_DIRECT", "O_TMPFILE", "eventfd", "memfd_create", "pidfd_open", "pipe2"),
        *("fdatasync", "posix_fadvise", "posix_fallocate", "sched_getaffinity", "waitid"),
    ],
    resource: ["prlimit", "RUSAGE_THREAD"],
    select: ["epoll", "EPOLLIN", "POLLRDHUP"],
    selectors: ["EpollSelector"],
    signal: ["pidfd_send_signal", "sigtimedwait", "sigwaitinfo", "SIGRTMIN", "SIGRTMAX"],
    socket: ["SO_PEERCRED", "TCP_CORK", "TCP_INFO", "TCP_KEEPIDLE", "TCP_USER_TIMEOUT"],
    time: ["CLOCK_BOOTTIME"],
}
MISSING_IN_LIBC = {"prctl", "malloc_trim"}
MISSING_FOLDERS = ("/proc/", "/sys/", "/dev/shm/")  # noqa: S108 - nothing is written there
PROC_FOR_PSUTIL = "/dev/../proc"
SOCKET_PATH_BYTES = 103
DEFAULT_OPEN_FILES = 256
WINDOW_BYTES = 65_535
PAIR_BUFFER_BYTES = 8_192
SLEPT_SECONDS = 86_400

F_FULLFSYNC = 51
LOCAL_PEERPID = (0, 2)
TCP_CONNECTION_INFO = (socket.IPPROTO_TCP, 0x106)

# As numbers, because this module is also imported where the names are missing.
LINUX_PEERCRED = (socket.SOL_SOCKET, 17)
LINUX_TCP_INFO = (socket.IPPROTO_TCP, 11)
LINUX_POLLRDHUP = 0x2000
LINUX_UNSENT = 0x894B
LINUX_CLOSED = 7
linux_ioctl = fcntl.ioctl


class ConnectionInfo(ctypes.Structure):
    """``struct tcp_connection_info``."""

    _fields_ = (
        *((name, ctypes.c_uint8) for name in ("state", "snd_wscale", "rcv_wscale", "padding")),
        *((name, ctypes.c_uint32) for name in ("options", "flags", "rto", "maxseg", "ssthresh")),
        *((name, ctypes.c_uint32) for name in ("snd_cwnd", "snd_wnd", "snd_sbbytes", "rcv_wnd")),
        *((name, ctypes.c_uint32) for name in ("rttcur", "srtt", "rttvar", "fast_open")),
        *((name, ctypes.c_uint64) for name in ("txpackets", "txbytes", "txretransmitbytes")),
        *((name, ctypes.c_uint64) for name in ("rxpackets", "rxbytes")),
    )


def install():
    if sys.platform == "darwin":  # Python may read a .pth file twice.
        return
    # mypy was compiled without its code for other systems. pyproject.toml sets what it checks for.
    if sys.orig_argv[1:3] == ["-m", "mypy"]:
        return
    sysconfig.get_config_vars()  # The name of its data file contains the platform.
    for module, names in MISSING.items():
        for name in names:
            vars(module).pop(name, None)
    imitate_clocks()
    imitate_libc()
    imitate_files()
    imitate_limits()
    imitate_socket_paths()
    imitate_socket_options()
    imitate_poll()
    imitate_psutil()
    sys.modules["_scproxy"] = types.ModuleType("_scproxy")  # urllib needs it there
    vars(sys.modules["_scproxy"]).update(_get_proxies=dict, _get_proxy_settings=dict)
    sys.platform = "darwin"


def replaces(owner, *names):
    """Put a function in the place of others. It gets the original as its first argument."""

    def replace(function):
        def calling(original):
            return lambda *arguments, **named: function(original, *arguments, **named)

        for name in names:
            setattr(owner, name, calling(getattr(owner, name)))

    return replace


def failure(number):
    return OSError(number, os.strerror(number))


def imitate_clocks():
    # time-machine patches the function that it finds on import, and crashes unless that is in C.
    importlib.import_module("_time_machine")

    @replaces(time, "clock_gettime")
    def read_clock(original, clock):
        """Unlike ``time.monotonic``, CLOCK_MONOTONIC includes the time that a Mac has slept."""
        return original(clock) + (SLEPT_SECONDS if clock == time.CLOCK_MONOTONIC else 0)


def imitate_libc():
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_bytes().strip().upper() + b"\0"
    pointer, size = ctypes.c_void_p, ctypes.c_size_t

    @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_char_p, pointer, ctypes.POINTER(size), pointer, size)
    def sysctlbyname(name, result, room, _new, _new_size):
        if name != b"kern.bootsessionuuid" or room[0] < len(boot_id):
            return -1
        ctypes.memmove(result, boot_id, len(boot_id))
        return 0

    @replaces(ctypes.CDLL, "__getitem__")
    def find_symbol(original, library, name):
        if name in MISSING_IN_LIBC:
            raise AttributeError(name)
        return sysctlbyname if name == "sysctlbyname" else original(library, name)


def is_missing(path):
    is_path = isinstance(path, str | bytes | os.PathLike)
    return is_path and f"{os.fsdecode(path)}/".startswith(MISSING_FOLDERS)


def imitate_files():
    def audit(event, arguments):
        if event in {"open", "os.listdir", "os.scandir", "os.chdir"} and is_missing(arguments[0]):
            raise failure(errno.ENOENT)

    sys.addaudithook(audit)
    fcntl.F_FULLFSYNC = F_FULLFSYNC

    @replaces(os, "stat", "lstat", "readlink")
    def look_up(original, path, **named):
        if is_missing(path):
            raise failure(errno.ENOENT)
        return original(path, **named)

    os.supports_follow_symlinks.add(os.stat)

    @replaces(os, "access")
    def access(original, path, mode, **named):
        return not is_missing(path) and original(path, mode, **named)

    @replaces(fcntl, "fcntl")
    def control(original, file, command, *rest):
        return os.fsync(file) if command == F_FULLFSYNC else original(file, command, *rest)


def imitate_limits():
    if "MACOS_LIMITS_ARE_SET" not in os.environ:  # Children inherit what their parent has raised.
        os.environ["MACOS_LIMITS_ARE_SET"] = "1"
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (DEFAULT_OPEN_FILES, hard))

    @replaces(resource, "setrlimit")
    def set_limit(original, kind, limits):
        if kind in {resource.RLIMIT_DATA, resource.RLIMIT_AS}:
            raise ValueError("current limit exceeds maximum limit")
        original(kind, limits)

    @replaces(socket, "socketpair")
    def with_small_buffers(original, *arguments):
        pair = original(*arguments)
        for end in pair:  # Linux doubles the value.
            end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, PAIR_BUFFER_BYTES // 2)
        return pair


def imitate_socket_paths():
    def is_refused(path):
        return is_missing(path) or len(os.fsencode(path)) > SOCKET_PATH_BYTES

    @replaces(socket.socket, "bind", "connect", "connect_ex")
    def use_address(original, own, address):
        if own.family == socket.AF_UNIX and is_refused(address):
            raise failure(errno.ENAMETOOLONG)
        return original(own, address)

    @replaces(zmq.Socket, "bind", "connect")
    def use_endpoint(original, own, endpoint):
        if endpoint.startswith("ipc://") and is_refused(endpoint.removeprefix("ipc://")):
            raise zmq.ZMQError(errno.ENAMETOOLONG)
        return original(own, endpoint)

    @replaces(socket.socket, "bind")
    def bind_loopback(original, own, address):
        host = address[0] if own.family == socket.AF_INET else ""
        if host.startswith("127.") and host != "127.0.0.1":
            raise failure(errno.EADDRNOTAVAIL)
        original(own, address)


def imitate_socket_options():
    @replaces(socket.socket, "getsockopt")
    def get_option(original, own, level, name, *size):
        if (level, name) in {LINUX_PEERCRED, LINUX_TCP_INFO}:
            raise failure(errno.ENOPROTOOPT)
        if (level, name) == LOCAL_PEERPID and own.family == socket.AF_UNIX:
            return original(own, *LINUX_PEERCRED)
        if (level, name) == TCP_CONNECTION_INFO:
            return bytes(connection_info(own, original(own, *LINUX_TCP_INFO, 256)))[: size[0]]
        return original(own, level, name, *size)

    @replaces(fcntl, "ioctl")
    def control(original, file, request, *rest):
        if request == LINUX_UNSENT:
            raise failure(errno.ENOTTY)
        return original(file, request, *rest)


def connection_info(connection, linux_info):
    if linux_info[0] == LINUX_CLOSED:
        raise failure(errno.ECONNRESET)
    info = ConnectionInfo(state=4, snd_cwnd=2 * WINDOW_BYTES, snd_wnd=WINDOW_BYTES)
    [unsent] = struct.unpack("i", linux_ioctl(connection, LINUX_UNSENT, bytes(4)))
    info.snd_sbbytes = WINDOW_BYTES + unsent  # as if a whole window were unacknowledged
    info.srtt = struct.unpack_from("I", linux_info, 68)[0] // 1_000
    [info.rxbytes] = struct.unpack_from("Q", linux_info, 128)
    info.txbytes, info.txretransmitbytes = struct.unpack_from("QQ", linux_info, 200)
    return info


def imitate_poll():
    selectors.DefaultSelector = selectors.PollSelector

    @replaces(select, "poll")
    def new_poll(original):
        """On macOS, POLLHUP also reports that only the peer has closed its side."""
        poll = original()

        def register(file, events=select.POLLIN | select.POLLOUT):
            poll.register(file, events | (LINUX_POLLRDHUP if events & select.POLLHUP else 0))

        return types.SimpleNamespace(
            register=register, modify=poll.modify, unregister=poll.unregister, poll=poll.poll
        )


def imitate_psutil():
    psutil.PROCFS_PATH = PROC_FOR_PSUTIL

    @replaces(psutil, "net_connections")
    def all_connections(_original, kind="inet"):
        raise psutil.AccessDenied

    @replaces(psutil.Process, "environ", "threads")
    def only_own(original, process):
        if process.pid != os.getpid():
            raise psutil.AccessDenied(process.pid)
        return original(process)

    @replaces(psutil.Process, "create_time")
    def adjusted_start(original, process):
        """Each process has seen other corrections of the clock."""
        return original(process) + os.getpid()

    @replaces(psutil.Process, "cwd")
    def working_folder(original, process):
        """A deleted folder may have no path."""
        path = original(process)
        link = Path(PROC_FOR_PSUTIL, str(process.pid), "cwd")
        return "" if str(link.readlink()).endswith(" (deleted)") else path
