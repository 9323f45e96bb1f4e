"""The client that ``local()`` returns in tests: it follows the cluster of the current test.

A program may create its client at import time, before a fixture has started the test's cluster. It
may also keep the client for the next test, which can have a different cluster. Web services do
both, and a ``conftest.py`` may import one before pytest has loaded the plugin.
"""

import contextlib
import sys
import threading
from typing import Any, Final, TypeVar

from raftcache.common.process.environment import read_variable

from .client_base import ClientBase, Folder
from .discovery import ENDPOINTS_VARIABLE, NoLocalCluster, local_arguments
from .namespaces import NamespaceBase
from .weak_set import SharedWeakSet

C = TypeVar("C", bound=ClientBase[Any])

_NOWHERE: Final = ("tcp://127.0.0.1:1",)
"""A placeholder while the endpoints are unknown. Nothing is ever sent to it."""


class Fixture:
    """What the pytest plugin reports about the cluster of the current test."""

    def __init__(self) -> None:
        self.is_loaded = False
        """Whether the pytest plugin is loaded."""
        self.is_expected = True
        """Whether a client that is created now may be used later, in a test with a cluster."""
        self.number = 0
        """The number of the current test's cluster, different for each test. 0: there is none."""
        self.clients: SharedWeakSet[_FixtureClient] = SharedWeakSet()

    def disconnect(self) -> None:
        """Close all clients' connections to a cluster that is about to end."""
        for client in list(self.clients):
            client._disconnect()  # noqa: SLF001 - of this module


_Base: Any = object
"""The base class of :class:`_FixtureClient`, which :func:`local_client` combines with a client."""


class _FixtureClient(_Base):  # type: ignore[misc]
    """A client of the current test's cluster. It starts anew when the cluster has changed."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._local_options = options
        self._follow_lock = threading.RLock()
        self._number = fixture.number
        self._was_closed = False
        self._is_async = hasattr(self, "__aenter__")
        self._is_connected = True
        try:
            arguments = local_arguments(None, options)
        except NoLocalCluster:
            if not fixture.is_expected:
                raise
            self._is_connected = False
            arguments = {"endpoints": _NOWHERE, **options}
        super().__init__(**arguments)

    def __repr__(self) -> str:
        if self._is_connected:
            return str(super().__repr__())
        return f"<{type(self).__name__} of the cluster of a test: there is none yet>"

    def close(self) -> Any:
        self._was_closed = True
        return super().close()

    def _check_usable(self) -> None:
        self._follow()
        super()._check_usable()

    def _after_fork(self) -> None:
        self._follow_lock = threading.RLock()
        super()._after_fork()

    def _disconnect(self) -> None:
        """Close the client unless it belongs to an event loop. The next call connects it again."""
        self._notice_fork()
        with self._follow_lock:
            if self._number and self._is_connected and not self._was_closed:
                self._is_connected = False
                if not self._is_async:
                    super().close()
                self._close_watches()

    def _close_watches(self) -> None:
        for watch in list(self._watches):
            with contextlib.suppress(RuntimeError):  # its event loop is closed
                watch.close()

    def _follow(self) -> None:
        """Connect to the cluster of the current test."""
        self._notice_fork()
        with self._follow_lock:
            if self._was_closed or not self._is_outdated():
                return
            if self._number and not fixture.number and not read_variable(ENDPOINTS_VARIABLE):
                raise NoLocalCluster(
                    "this client was used in a test that has ended, and so has the test's cluster:"
                    " add the fixture `raft_cluster` to the current test. The cluster of the folder"
                    " is not used instead"
                )
            arguments = local_arguments(None, self._local_options)
            listeners = self._listeners
            if self._is_async:
                self._close_watches()
                self._transport.close()
                with contextlib.suppress(RuntimeError):  # its event loop is closed
                    self._sessions.stop()
            else:
                super().close()
            super().__init__(**arguments)
            self._listeners += listeners
            self._number = fixture.number
            self._is_connected = True

    def _is_outdated(self) -> bool:
        return self._number != fixture.number or not self._is_connected


fixture: Final = Fixture()


def local_client(kind: type[C], folder: Folder, options: dict[str, Any]) -> C:
    """Return a client of the local cluster, or in a test without ``folder`` of its cluster.

    If ``kind`` is the class of a namespace or of a test's client, its client class is used.

    Raises:
        NoLocalCluster: No cluster runs, and no fixture is expected to start one.
    """
    bases: tuple[Any, ...] = kind.__mro__
    kind = next(it for it in bases if not issubclass(it, NamespaceBase | _FixtureClient))
    if folder is not None or not (fixture.is_loaded or _is_conftest_imported()):
        return kind(**local_arguments(folder, options))
    attributes = {"__module__": kind.__module__}
    client: Any = type(kind.__name__, (_FixtureClient, kind), attributes)(options)
    fixture.clients.add(client)
    made: C = client
    return made


def _is_conftest_imported() -> bool:
    """Return whether a conftest.py is being imported, because it may load the plugin."""
    frame = sys._getframe() if "_pytest" in sys.modules else None  # noqa: SLF001 - as logging does
    while frame is not None:
        code = frame.f_code
        if code.co_name == "<module>" and code.co_filename.endswith("conftest.py"):
            return True
        frame = frame.f_back
    return False
