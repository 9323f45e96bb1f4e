"""Makes the cluster.yaml that `init` writes, with the description of each setting as a comment."""

import textwrap

from raftcache.common.program import PROGRAM
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import MIB

from .spec import SECTIONS, Spec
from .table import SETTINGS

_HEAD = f"""\
# A cluster for trying things out: `{PROGRAM} up` starts it, `{PROGRAM} check` checks this file.
# All settings are optional. The values below are the defaults, with these exceptions: `gateway` and
# `chaos` are turned on, and `limits` and `cache` are set up for job systems.
# docs/reference/configuration.md lists all settings and their values. The last line of
# `{PROGRAM} --help` says where the documentation is.
"""
_SELDOM_NEEDED = ("host", "raft.detect_disconnects", "raft.read_lease")
_COLUMNS = 100


def example() -> str:
    """Return the text of the file."""
    default = Spec()
    spec = Spec(
        gateway_host=default.host,
        redis_host=default.host,
        large_transactions="split",
        chaos_enabled=True,
        never_evict=(REDIS_PREFIXES[-1].decode(),),
        max_job_percent=50,
        value_bytes=8 * MIB,
        request_bytes=24 * MIB,  # A compare-and-set has two values, which JSON sends as base64.
        history_bytes=32 * MIB,
        # The share of jobs holds the largest transaction twice, also if it fills sorted sets.
        cache_bytes=1536 * MIB,
    )
    text = _HEAD
    section = ""
    for name, row in SETTINGS.items():
        if row.value(spec) is None or name in _SELDOM_NEEDED:
            continue
        if row.setting.section != section:
            section = row.setting.section
            text += f"\n{_comment(SECTIONS[section], '')}{section}:\n"
        indent, gap = ("  ", "") if section else ("", "\n")
        text += gap + _comment(row.setting.description, indent)
        value = f"[{row.text(spec)}]" if row.rule.takes_list else row.text(spec)
        text += f"{indent}{name.rpartition('.')[2]}: {value}\n"
    return text


def _comment(text: str, indent: str) -> str:
    prefix = f"{indent}# "
    return textwrap.fill(text, _COLUMNS, initial_indent=prefix, subsequent_indent=prefix) + "\n"
