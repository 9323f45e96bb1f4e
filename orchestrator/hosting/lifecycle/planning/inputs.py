"""All that the planner knows: what the user wants, and what was observed."""

import msgspec

from raftcache.common.build import build_in
from raftcache.common.system.process_state import Process
from raftcache.settings import SharedSettings

from ....admin.observe.view import ClusterView
from ...config import FILE_NAME
from ...config.spec import Spec
from ...folder.state import MEMORY, ClusterState
from ..differences import SettingsByProcess
from .plan import Refusal, Step


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """cluster.yaml, and the options of `up`."""

    spec: Spec
    file_name: str = FILE_NAME
    warnings: list[str] = []
    """The warnings of the parser."""
    nodes: int | None = None
    wipe: bool = False
    slow: int | None = None
    build: str = msgspec.field(default_factory=build_in)
    """The installed build."""

    def without_added_nodes(self, state: ClusterState) -> "Request":
        """Return this request as if ``nodes`` had not been raised, because only `up` adds nodes."""
        nodes = state.nodes_in_file if state.missing_nodes(self.spec.nodes) else self.spec.nodes
        return msgspec.structs.replace(self, spec=msgspec.structs.replace(self.spec, nodes=nodes))


class Observed(msgspec.Struct, kw_only=True):
    """The cluster and its host. The defaults describe an empty folder on a host without limits."""

    # The state folder

    state: ClusterState | None = None
    """None if there is no cluster, or if it is to be wiped."""
    wiped: str = ""
    """Names the cluster and the folders that ``--wipe`` deletes; empty if there are none."""
    records_file: bool = True
    """Whether the state names this very cluster.yaml as its own."""
    move_obstacle: str = ""
    """Why the folders of the nodes can't be moved to other addresses."""
    has_lost_majority: bool = False
    """Whether too few nodes have data for an edit that copies it into a new cluster."""
    is_recovering: bool = False
    repairs: list[Step] = []
    """The steps that clean up after an interrupted command, or a failure of supervisord."""

    # The processes

    supervisor: Process | None = None
    restart_policy: str | None = None
    starts_other_build: bool = False
    """Whether supervisord takes the code from another installation."""
    running: list[str] = []
    """The nodes that have a process, and the gateway if it has one."""
    view: ClusterView | None = None
    builds: dict[str, str | None] = {}
    """The build of each process that answers; None if it does not say."""
    node_settings: dict[str, SharedSettings] = {}
    """The settings with which each node runs, or has last run."""
    settings: SettingsByProcess = {}
    """The settings of each node and of the gateway, as text. Older nodes lack newer settings."""
    wanted_gateway: dict[str, str] = {}
    """The settings that the gateway would get, with the paths of this host."""
    gateway_must_restart: bool = False
    is_gateway_paused: bool = False
    stuck: list[str] = []
    """The nodes that were watched for a while, and neither served nor made progress."""
    is_serving: bool = True
    """False if no leader has lasted during that time."""

    # The host

    free_base_port: int = 0
    """The range of ports that ``base_port: auto`` would choose; 0 if it needs none."""
    is_displaced: bool = False
    """Whether another program uses a port of the stopped nodes."""
    other_cluster: str = ""
    """The folder of that program, if it is a cluster, such as the original of a copied folder."""
    used_ports: dict[str, str] = {}
    """Describes the needed ports that other programs use, by the setting that chooses them."""
    other_runs: dict[str, list[str]] = {}
    """The run ids of the other clusters that have those ports, by setting."""
    suggested_base_port: int = 0
    """A free ``base_port`` to suggest if the needed ports are in use."""
    unusable_addresses: dict[str, str] = {}
    """The addresses at which the gateway can't listen, by their settings."""
    file_limit: int | None = None
    """This command's limit of open files, which a new supervisord would inherit."""
    supervisor_file_limit: int | None = None
    missing_bytes: int = 0
    """The disk space that is missing for new or larger segments of the log."""
    missing_bytes_for_move: int = 0
    """An estimate of the disk space that the running cluster would lack for a move."""
    failed_checks: list[Refusal] = []
    """The results of checks that other commands share, such as that of the certificate."""
    warnings: list[str] = []

    @property
    def running_nodes(self) -> list[str]:
        """The nodes that have a process, which may be paused."""
        nodes = self.state.nodes if self.state else []
        return [node.name for node in nodes if node.name in self.running]

    @property
    def settings_of_running_nodes(self) -> dict[str, SharedSettings]:
        """The stored settings of each node that has a process."""
        return {name: found for name, found in self.node_settings.items() if name in self.running}

    @property
    def has_lost_data(self) -> bool:
        """Whether the data was in memory, and no node runs."""
        state = self.state
        is_volatile = state is not None and state.bootstrapped and state.durability == MEMORY
        return is_volatile and not self.running_nodes

    @property
    def is_running(self) -> bool:
        """Whether supervisord runs, and `up` can go on using it.

        This is False if the data was in memory and is lost, because `up` then starts afresh.
        """
        return self.supervisor is not None and not self.has_lost_data
