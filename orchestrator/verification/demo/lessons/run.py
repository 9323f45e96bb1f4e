"""Runs a lesson, lets the checker judge what its clients saw, and returns its report."""

from contextlib import ExitStack

from ...chaos.analysis import States, judge
from ...checker.check import judge as verify
from ...checker.history import Header, History
from ...report.run import Run
from ...simulation.world.planting import Planted
from .catalogue import Lesson, Rule
from .script import Script


def run_lesson(lesson: Lesson, broken: Rule | None = None) -> Run:
    """Run a lesson. A ``broken`` rule is switched off meanwhile, in this process only."""
    with ExitStack() as planted:
        for bug in broken.bugs if broken else ():
            planted.callback(Planted(bug).remove)
        script = Script(lesson.profile, is_broken=broken is not None)
        lesson.play(script)
        script.end()
    operations = script.history.operations()
    verified = verify(History(Header(started_ns=0), tuple(operations)))
    is_equal = len({*script.cluster.digests().values()}) == 1
    judgement = judge(verified, States(is_equal, "their digests are not the same"))
    writes = verified.summary.writes
    return Run(
        title=f"Lesson: {lesson.name}" + (f", without the rule {broken.name}" if broken else ""),
        about=f"Switched off in the simulator: {broken.about}" if broken else lesson.about,
        summary=(broken or lesson).summary,
        state=judgement.verdict,
        sentence=judgement.sentence,
        violations=judgement.violations if len(judgement.violations) > 1 else (),
        blamed=[one for found in verified.violations for one in found.contradiction.operations],
        facts=[
            ("operations", str(len(operations))),
            ("acknowledged writes", str(writes.acknowledged)),
            ("virtual time", f"{script.now_ms / 1_000:.1f} s"),
        ],
        nodes=script.cluster.names,
        began_ms=0.0,
        ended_ms=script.now_ms,
        operations=operations,
        events=script.events,
        faults=script.faults,
        steps=script.steps,
    )
