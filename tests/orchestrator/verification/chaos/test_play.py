"""`chaos play` on running clusters that have other keys, clients and faults."""

import itertools
import shlex
import signal
import sys
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from orchestrator import progress
from orchestrator.admin.observe import start_progress
from orchestrator.errors import CheckFailed
from orchestrator.hosting import selection
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.folder.authentication import owner_key_file
from orchestrator.hosting.folder.fault_file import FaultFile
from orchestrator.hosting.lifecycle import disk_control
from orchestrator.hosting.supervision import supervisor
from orchestrator.verification.chaos import runner
from orchestrator.verification.chaos.collection_commands import TYPES_IN_MIX
from orchestrator.verification.chaos.injection import schedule
from orchestrator.verification.chaos.play import admission, cleanup, own_faults
from orchestrator.verification.chaos.play import runner as play_runner
from orchestrator.verification.chaos.reporting import analysis
from orchestrator.verification.chaos.scenario import NATIVE_ONLY, OPERATIONS
from raftcache import Client
from raftcache.errors import OverQuota
from raftcache.monitoring.play import read_play
from raftcache.protocol.fault_rules import DiskRule
from tests.support.reports import embedded
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.waiting import BOUND_S, wait_for_count, wait_until

pytestmark = pytest.mark.processes

SHARED = "authentication: true\nchaos: {enabled: true}\ngateway: {redis: auto, http: auto}\n"
USER_KEYS = [f"{start}{name}/0" for start in ("", "redis/0/") for name in ("register", "edited")]
HARMLESS = "load: {keys: 2, rate: 1000/s}\nsteps: [{at: 0s, run: 'true'}]"
LONG = "duration: 1h\nsteps: [{at: 0s, pause: n1}, {at: 0s, isolate: n2}]"


class Site:
    """A running cluster, its command line, and a client of its user."""

    def __init__(self, shell):
        self.shell = shell
        cluster = Cluster.at(shell.folder / "cluster.yaml")
        self.paths = cluster.paths
        key = owner_key_file(self.paths, cluster.state)
        self.client = Client(cluster.client_endpoints, key=key, timeout=BOUND_S)

    def arguments(self, scenario):
        (self.shell.folder / "mine.yaml").write_text(scenario)
        return "chaos", "play", "mine.yaml"

    def play(self, scenario, *options, code=0):
        return self.shell.document(*self.arguments(scenario), *options, code=code)

    def published(self):
        return read_play(self.paths.run, None)

    def faults(self):
        return FaultFile(self.paths).faults

    def revisions(self):
        return {item.key: item.mod_rev for item in self.client.range("").items}

    def await_writes(self, count=150):
        wanted = self.client.range("").at_rev + count
        wait_for_count(lambda: self.client.range("", limit=1).at_rev, wanted, "the load writes")


@contextmanager
def running(folder, settings):
    with cluster_in(folder, f"base_port: auto\n{settings}") as shell:
        site = Site(shell)
        with site.client:
            yield site


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with running(tmp_path_factory.mktemp("play"), SMALL_LOG + SHARED) as site:
        for key in USER_KEYS:
            site.client.set(key, "1")
        yield site


@pytest.fixture
def site(shared):
    """The shared cluster. Each test must leave it with the same keys, and without faults."""
    before = shared.revisions()
    yield shared
    assert not shared.faults()
    assert "play" not in shared.shell.status("ok")
    assert shared.revisions() == before


@pytest.fixture(autouse=True)
def _patience(monkeypatch):
    monkeypatch.setattr(runner, "AFTER_HEAL_SECONDS", 0)
    monkeypatch.setattr(play_runner, "LEAD_SECONDS", 0)
    monkeypatch.setattr(selection, "LEADER_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(analysis, "STATES_SECONDS_MAX", BOUND_S)


@pytest.fixture
def before_enter(monkeypatch):
    """Lets a presenter call a function, and then press Enter, whenever the play waits."""
    return lambda act: monkeypatch.setattr(play_runner, "read_enter", lambda _: act() is not False)


@pytest.mark.parametrize(
    ("protocol", "left_out"), [("native", TYPES_IN_MIX), ("redis", NATIVE_ONLY)]
)
def test_every_operation_stays_within_the_prefix(site, before_enter, protocol, left_out):
    mix = ", ".join(f"{word}: 1" for word in OPERATIONS if word not in left_out)
    load = f"protocol: {protocol}, keys: 2, rate: 1000/s, near_cache: 1m, mix: {{{mix}}}"
    before_enter(lambda: site.await_writes(300))

    result = site.play(f"load: {{{load}}}\nsteps: [{{at: 0s, run: 'true'}}]", "--step")

    assert result["acknowledged"] > 0
    assert result["near_reads"] > 0


def test_each_step_and_undoing_waits_and_captions_stay_text(site, before_enter):
    caption = "</script><b>*x* | $(id)"
    steps = f"[{{at: 0s, pause: n1, for: 1ms, say: '{caption}'}}, {{at: 9s, isolate: n2}}]"
    seen = []
    before_enter(lambda: seen.append((site.published(), bool(site.faults()))))
    scenario = f"name: talk\ncluster: {{raft: {{heartbeat: 40ms}}}}\nsteps: {steps}"

    code, out, err = site.shell(*site.arguments(scenario), "--step", "--no-load")

    assert code == 0, (out, err)
    assert [(play.next_step, play.caption, has_fault) for play, has_fault in seen] == [
        ("pause n1", f"Next: {caption}", False),
        ("undo pause n1", caption, True),
        ("isolate n2", caption, False),
        ("undo isolate n2", "", True),
    ]
    assert all(play.waits_for_enter for play, _ in seen)
    assert (site.published().phase, site.published().verdict) == ("finished", "ok")
    assert all(text in out for text in (caption, "/#token=", "no write was checked"))
    assert "lost" not in out
    assert "raft.heartbeat: 40ms does not apply; the cluster has 50ms" in err
    (report,) = site.shell.folder.glob("runs/*-talk/report.html")
    assert caption not in report.read_text()
    assert embedded(report.read_text())["faults"][0]["caption"] == caption


def test_a_story_shows_each_caption_before_enter_and_each_event_once(site, before_enter):
    steps = ["say: Hello", "run: echo $((6 * 7)), say: Read", "kill: n1", "start: n1"]
    steps += ["kill: n2", "restart: n2"]
    scenario = "steps:\n" + "".join(f"  - {{at: 0s, {step}}}\n" for step in steps)
    captions = []
    before_enter(lambda: captions.append(site.published().caption))

    code, out, err = site.shell(*site.arguments(scenario), "--step", "--no-load")

    assert code == 0, (out, err)
    assert captions[:3] == ["Next: Hello", "Hello\nNext: Read", "Read"]
    told = ["Hello", "Enter to continue", "Read", "Enter to run a command", "| 42"]
    assert sorted(told, key=out.index) == told
    assert [out.count(text) for text in [*told, "started again"]] == [1] * 6
    assert "exit code" not in out


@pytest.mark.parametrize("options", [(), ("--step",)])
def test_a_failed_step_ends_its_sequence_and_its_command_stays_secret(site, before_enter, options):
    steps = "{pause: n1, say: Look}, {sleep: 1ms}, {run: exit 3 secret}, {run: secret}, {kill: n2}"
    prompts = []
    before_enter(lambda: prompts.append(site.published().next_step))

    result = site.play(f"steps: [{steps}]", "--no-load", *options, code=1)

    assert result["sentence"].startswith("FAILED: the step `run exit 3 secret` in line 1: its exit")
    assert [bool(fault["skipped"]) for fault in result["faults"][-3:]] == [False, True, True]
    assert prompts == (["pause n1", "run a command"] if options else [])
    assert site.published().verdict == "violated"
    assert site.published().sentence.startswith("FAILED: the command in line 1: its exit code")
    assert "secret" not in repr(site.published())


@pytest.mark.parametrize(("typed", "code"), [("\n", 0), ("", 64)])
def test_a_step_waits_for_the_cluster_while_there_is_a_presenter(
    site, monkeypatch, tmp_path, typed, code
):
    monkeypatch.setattr(play_runner, "WAIT_MS_MAX", 0)
    monkeypatch.setattr(schedule, "WAIT_MS_MAX", 0)
    missing = iter(["a leader"] * 3)
    monkeypatch.setattr(own_faults.PlayReadiness, "find_missing", lambda *_: next(missing, ""))
    (tmp_path / "input").write_text(f"\n{typed}")
    with (tmp_path / "input").open() as file:
        monkeypatch.setattr(sys, "stdin", file)
        site.play("steps: [{at: 0s, isolate: n1, when: ready}]", "--step", "--no-load", code=code)

    assert site.published().number == len(typed)


def test_a_long_wait_is_not_recorded_and_misses_no_limit(site, before_enter, monkeypatch):
    monkeypatch.setattr(play_runner, "RECORDED_SECONDS", 0)
    before_enter(lambda: site.client.count(site.published().prefix + "unrecorded/") == 4)
    heal = play_runner._Play._heal  # Before it, wait for the recorded writes that a verdict needs.
    monkeypatch.setattr(
        play_runner._Play, "_heal", lambda *args: site.await_writes(50) or heal(*args)
    )

    result = site.play(f"expect: {{max_unavailable: 1ms}}\n{HARMLESS}", "--step")

    folder = Path(result["folder"])
    assert len(result["expectations"]) == 1
    assert "This excludes" in result["sentence"]
    assert len(embedded((folder / "report.html").read_text())["unrecorded"]) == 1
    assert "refused writes" in dict(embedded((folder / "report.html").read_text())["facts"])
    assert "not recorded" in (folder / "summary.md").read_text()
    assert "unrecorded" not in (folder / "history.jsonl").read_text()


@pytest.mark.parametrize(
    "disturb",
    [
        lambda keys: keys.clear(),
        lambda keys: keys.delete("counter/0"),
        lambda keys: keys.set("counter/0", "1"),
        lambda keys: keys.incr("counter/0", 1_000),
    ],
)
def test_keys_that_another_client_changes_are_undecided(site, before_enter, disturb):
    def act():
        keys = site.client.namespace(site.published().prefix)
        wait_until(lambda: int(keys.get("counter/0") or 0) > 5)
        disturb(keys)

    before_enter(act)
    result = site.play(HARMLESS, "--step", code=2)

    assert (result["lost"], result["linearizable"]) == (0, "unknown")
    assert "another client" in result["sentence"]


def test_faults_of_the_user_outlast_the_play_and_its_repair_steps(site, before_enter):
    site.shell.document("isolate", "n3")
    actions = [lambda: site.shell.document("pause", "n3")]
    before_enter(lambda: actions.pop()() if actions else None)
    steps = ["pause: n3, when: ready", "isolate: n3", "link: all all, delay: 1ms", "heal: all"]
    steps += ["pause: 'n2,n3'", "resume: all", "resume: all"]
    scenario = "steps:\n" + "".join(f"  - {{at: 0s, {step}}}\n" for step in steps)

    result = site.play(scenario, "--step", "--no-load")

    assert all("would change nothing" in fault["skipped"] for fault in result["faults"][:2])
    assert result["faults"][-1]["skipped"] == "the fault of n3 is not from this play"
    assert "n1 and n2," in result["states"]["note"]
    assert result["lost"] is None
    assert (len(site.faults().links), site.faults().process_state("n3")) == (1, "paused")
    site.shell.document("resume")
    site.shell.document("heal")


def test_a_play_ends_only_its_own_faults_of_disks(site):
    users = disk_control.inject(site.paths, ["n3"], DiskRule(delay_ms=1)).faults
    slow = "{at: 0s, disk: all, delay: 2ms}"

    site.play(f"duration: 1s\nsteps: [{slow}, {{at: 0s, heal: all}}, {slow}]", "--no-load")
    assert site.faults() == users

    disk_control.inject(site.paths, ["all"], DiskRule(delay_ms=2), fault_id=own_faults.OWNER)
    cleanup.undo_listed_faults(site.paths)  # as after SIGKILL
    assert site.faults() == users
    site.shell.document("heal")


@pytest.mark.parametrize(
    ("scenario", "reason"),
    [
        ("steps: [{at: 0s, kill: n1}, {at: 9s, damage: n1}]", "damages files"),
        ("steps: [{at: 0s, add: 1}]", "changes the members"),
        ("steps: [{at: 0s, remove: n1}]", "changes the members"),
        ("steps: [{at: 0s, kill: gateway}]", "needs a gateway of its load"),
        ("load: {work_queue: 1MiB}\nsteps: []", "size of the cache"),
        ("load: {keys: 10000, value: 1MiB}\nsteps: []", "has no room"),
        ("cluster: {nodes: 5}\nsteps: [{at: 0s, kill: n5}]", "for 5 nodes"),
    ],
)
def test_refusals_name_the_temporary_cluster(site, scenario, reason):
    code, _, err = site.shell(*site.arguments(scenario))

    assert code == 64
    assert reason in err
    assert "chaos run mine.yaml" in err


def test_the_end_of_the_input_ends_the_play(site, monkeypatch, tmp_path):
    (tmp_path / "input").write_text("\n")
    with (tmp_path / "input").open() as typed:
        monkeypatch.setattr(sys, "stdin", typed)
        site.play(LONG, "--step", code=64)

    assert (site.published().phase, site.published().number) == ("interrupted", 1)


def test_a_second_play_is_refused_and_a_second_ctrl_c_is_ignored(site):
    with site.shell.running(*site.arguments(LONG)) as play:
        wait_until(lambda: site.faults().links)
        site.play(LONG, code=75)
        site.shell.document("chaos", "repair", code=75)
        play.send_signal(signal.SIGINT)
        assert any("cleaning up" in line for line in play.stderr)
        play.send_signal(signal.SIGINT)
        play.communicate(timeout=BOUND_S)

    assert site.published().phase == "interrupted"


def test_status_names_the_repair_after_sigkill(site):
    with site.shell.running(*site.arguments(LONG.replace("n2", "n1"))):
        wait_until(lambda: site.faults().links and site.client.count("chaos-play/"))

    assert site.published().phase == "killed"
    assert "chaos repair" in site.shell("status")[1]
    assert site.shell.document("chaos", "repair")["repaired"]


@pytest.mark.parametrize("advances", [True, False])
def test_a_node_may_take_long_to_recover_while_it_advances(site, monkeypatch, advances):
    ready = wait_until(lambda: (view := Cluster(site.paths).status()).ready and view)
    readiness = own_faults.PlayReadiness(site.paths)
    follower, *others = sorted(ready.nodes, key=lambda node: node.name == ready.leader)
    clock = Mock(monotonic=Mock(return_value=0))

    def observe(*_):
        clock.monotonic.return_value += 10
        late = replace(follower, state="behind", applied=clock.monotonic() if advances else 1)
        return ready if clock.monotonic() > 300 else replace(ready, nodes=[late, *others])

    notes = []
    with monkeypatch.context() as patch:
        patch.setattr(own_faults, "observe", observe)
        patch.setattr(progress, "time", clock)
        patch.setattr(start_progress, "time", clock)
        with nullcontext() if advances else pytest.raises(CheckFailed):
            readiness.await_recovery(notes.append)

    assert f"{follower.name} has applied" in notes[0]


def test_a_full_cache_is_named_before_and_after_the_play(tmp_path, before_enter, monkeypatch):
    settings = "nodes: 1\ncache: {max_bytes: 4MiB, eviction: volatile-lru}\n"
    with running(tmp_path, SMALL_LOG + settings) as site:
        for size in (100_000, 3_000, 1):
            with suppress(OverQuota):
                for number in itertools.count():
                    site.client.set(f"{size}/{number}", bytes(size))
        before_enter(lambda: None)
        scenario = "load: {keys: 2, mix: {set: 1}}\nsteps: [{at: 0s, run: sleep 0.3}]"
        code, _, err = site.shell(*site.arguments(scenario))
        assert (code, "your writes could fail (--no-load" in err) == (64, True)

        # The cache may also become full during a play.
        monkeypatch.setattr(admission, "why_load_does_not_fit", lambda *_: "")
        assert "will evict" in site.shell(*site.arguments(scenario), "--dry-run")[2]
        result = site.play(scenario, "--step", code=2)

        assert "the cache was full" in result["sentence"]
        assert "the cache was full" in result["unavailable"][0]["cause"]


def test_a_cluster_in_memory_survives_also_with_a_fault_of_the_user(tmp_path, before_enter):
    with running(tmp_path, "storage: {durability: memory}\n") as site:
        site.client.set("mine", "1")
        site.shell.document("chaos", "play", "tour", code=64)
        site.play("steps: [{at: 0s, isolate: n1}]", code=78)
        site.play("steps: [{at: 0s, disk: n1, full: true}]", code=78)
        before_enter(lambda: site.shell.document("kill", "n1"))

        result = site.play("steps: [{at: 0s, kill: n2}]", "--step", "--no-load", code=2)

        assert "the data could be lost" in result["faults"][0]["skipped"]
        assert site.client.get("mine") == b"1"


def test_a_lost_write_fails_the_verdict_also_if_another_key_is_disturbed(
    tmp_path, monkeypatch, before_enter
):
    command = shlex.join(
        [sys.executable, "-P", str(Path(__file__).with_name("planted_node.py")), "lost"]
    )
    original = supervisor._environment
    monkeypatch.setattr(
        supervisor,
        "_environment",
        lambda *rest: original(*rest) | {"RAFTCACHE_NODE_COMMAND": command},
    )
    with running(tmp_path, SMALL_LOG + "nodes: 1\n") as site:

        def act():
            site.await_writes(300)
            site.client.delete(site.published().prefix + "counter/0")

        before_enter(act)
        result = site.play(HARMLESS, "--step", code=1)

        assert result["lost"] > 0
        assert "counter/0" not in result["sentence"]
        assert site.published().verdict == "violated"
