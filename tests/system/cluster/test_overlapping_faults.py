"""Commands and steps whose faults overlap, on real nodes that restart meanwhile."""

import os
import random
import signal
from contextlib import closing, contextmanager

import msgspec
import pytest

from orchestrator.admin.links import cuts_around, parse_rules
from orchestrator.admin.observe.probe import Prober
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.lifecycle import link_control, link_rules, process_control
from tests.support.effort import scaled
from tests.support.fault_model import Model, draw_fault
from tests.support.shell import BOUND_S, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

NAMES = ["n1", "n2", "n3"]


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    yaml = "base_port: auto\nchaos: {enabled: true}\nstorage: {durability: os}\n"
    with cluster_in(tmp_path_factory.mktemp("overlaps"), yaml) as shell:
        yield shell


@pytest.fixture
def cluster(shell, monkeypatch):
    monkeypatch.setattr(link_rules, "REQUEST_SECONDS", BOUND_S)
    found = Cluster.at(shell.folder / "cluster.yaml")
    yield found
    found.heal()
    found.up(seconds=BOUND_S)


def reported_rules(cluster):
    """Return the rules in the status of each running node, once all of them answer."""

    def answered():
        view = cluster.status()
        is_complete = view.statuses.keys() == set(view.running)
        return is_complete and all(node.state != "crashed" for node in view.nodes) and view

    view = wait_until(answered, "all running nodes answer")
    return {name: parse_rules(status.faults) for name, status in view.reported.items()}


def links(shell):
    document = shell.document("faults")
    return document["cuts"], document["links"]


@contextmanager
def other_terminal(shell, *words):
    """Run a command with `--for` during the block; afterwards, let it undo its fault."""
    with shell.running(*words, "--for", "1h", "--no-wait") as process:
        process.stdout.readline()
        yield
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=3 * BOUND_S)
    assert "interrupted: " in err


@pytest.mark.parametrize(
    ("verb", "done"), [("kill", "killed"), ("stop", "stopped"), ("pause", "paused")]
)
def test_a_node_that_was_down_is_not_reported_as_hit(shell, cluster, verb, done):
    cluster.kill("n1")

    code, out, _ = shell(verb, "n1")
    assert (code, out.splitlines()[0]) == (0, "n1 was already down")
    assert done not in out
    assert shell.document(verb, "n1")["nodes"] == ["n1"]

    first, second, *_ = shell(verb, "n1,n2", "--no-wait")[1].splitlines()
    assert (first.split()[:2], second) == ([done, "n2"], "n1 was already down")


def change_process(shell, cluster, rng, name):
    node = cluster.status().node(name)
    if not node.has_process:
        process_control.start(cluster.paths, [name], wait=False)
    elif node.state == "paused":
        cluster.resume(name)
    elif action := rng.choice([cluster.kill, cluster.pause, None]):
        action(name, wait=False)
    else:
        # supervisord gives up on a node that repeatedly ends in its first second.
        shell.settled(name)
        os.kill(node.pid, signal.SIGKILL)
        wait_until(lambda: cluster.status().node(name).pid not in {None, node.pid}, "a restart")


@pytest.mark.parametrize("seed", range(min(scaled(2), 20)))
def test_nodes_report_the_rules_of_the_model_after_any_faults_restarts_and_undos(
    shell, cluster, seed
):
    rng, paths = random.Random(seed), cluster.paths
    model, timed = Model(NAMES), []
    for _ in range(30):
        action = rng.choices(["inject", "undo", "heal", "process"], [8, 4, 1, 6])[0]
        view = cluster.status()
        if action == "inject":
            drawn = draw_fault(rng, NAMES)
            plan = drawn.plan(view.candidates(cluster.state))
            if drawn.is_step or not view.running:
                fault = msgspec.structs.replace(plan.fault, id=drawn.id, is_step=drawn.is_step)
                link_rules.change_rules(
                    paths, lambda faults, new=fault: faults.with_link_fault(new)
                )
            else:
                link_control.inject(paths, plan, wait=False, fault_id=drawn.id)
            model.inject(drawn)
            timed += [drawn.id] if drawn.id else []
        elif action == "undo" and timed:
            fault_id = timed.pop(rng.randrange(len(timed)))
            link_rules.change_rules(paths, lambda faults, ended=fault_id: faults.without(ended))
            model.undo(fault_id)
        elif action == "heal":
            names = rng.sample(NAMES, rng.randint(1, 3))
            link_control.heal(paths, names, wait=False)
            model.heal(names)
        elif action == "process":
            change_process(shell, cluster, rng, rng.choice(NAMES))

        model.assert_matches(reported_rules(cluster))


def test_commands_in_two_terminals_undo_only_their_own_faults(shell, cluster):
    shell.document("link", "all", "all", "--delay", "1ms", "--no-wait")
    lasting = links(shell)

    with other_terminal(shell, "link", "n1", "n2", "--drop", "1%"):
        with other_terminal(shell, "isolate", "n3"):
            isolated = links(shell)
            shell.document("partition", "n3|n1,n2", "--for", "1ms", "--no-wait")
            assert links(shell) == isolated
        assert links(shell) == ([], isolated[1])

    assert links(shell) == lasting != ([], isolated[1])
    assert cluster.status().links.faults


@pytest.mark.parametrize("short", ["pause", "kill"])
def test_the_end_of_a_short_fault_leaves_the_pause_of_another_terminal(shell, cluster, short):
    with other_terminal(shell, "pause", "n2"):
        code, out, _ = shell(short, "n2", "--for", "1ms", "--no-wait")

        assert (code, out.splitlines()[-1]) == (0, "n2 stays paused, because of another fault")
        assert cluster.status().node("n2").state == "paused"
    cluster.wait("ready", seconds=BOUND_S)


def test_a_timed_fault_says_that_another_command_has_ended_it(shell, cluster):
    with shell.running("isolate", "n3", "--for", "1h", "--no-wait") as process:
        process.stdout.readline()
        cluster.heal()
        process.send_signal(signal.SIGINT)
        out, _ = process.communicate(timeout=3 * BOUND_S)

    assert "another command has healed or replaced the fault" in out


def test_the_end_of_a_kill_leaves_a_later_kill_of_the_same_node(shell, cluster):
    with other_terminal(shell, "kill", "n2"):
        cluster.up(seconds=BOUND_S)
        cluster.kill("n2", wait=False)

    assert cluster.status().node("n2").state == "killed"


@pytest.mark.parametrize("fault", [("isolate", "n3"), ("partition", "n3|n1,n2")])
def test_added_node_does_not_reach_a_node_that_is_cut_off(shell, cluster, fault):
    shell.document(*fault)
    cluster.wait("leader", seconds=BOUND_S)

    shell.document("add")
    rules = reported_rules(cluster)
    shell.document("remove", "n4")

    assert {rule.peer for rule in rules["n3"]} == {"n1", "n2", "n4"}
    assert [(rule.peer, rule.is_cut) for rule in rules["n4"]] == [("n3", True)] * 2
    wait_until(lambda: cluster.status().links.cuts == cuts_around(["n3"], NAMES))


def test_rules_that_were_set_by_a_request_join_the_list(shell, cluster):
    rule = {"peer": "n2", "direction": "out", "delay_ms": 1.0}
    with closing(Prober({"n1": cluster.paths.admin_endpoint("n1")})) as prober:
        assert prober.ask(["n1"], {"op": "fault_set", "rules": [rule]}, BOUND_S)["n1"]["ok"]

    shell.document("isolate", "n1", "--for", "1ms", "--no-wait")
    assert cluster.status().faults == {"n1": [rule]}

    cluster.heal()
    assert not cluster.status().faults


def test_faults_can_be_healed_without_nodes_and_end_with_the_run(shell, cluster):
    cluster.isolate("n1", wait=False)
    cluster.kill("all", wait=False)
    assert len(links(shell)[0]) == 4
    assert len(shell.document("heal")["mended"]["cuts"]) == 4
    assert not cluster.up(seconds=BOUND_S).view.faults

    cluster.isolate("n1", wait=False)
    cluster.down()

    assert not cluster.up(seconds=BOUND_S).view.faults
    assert links(shell) == ([], [])
