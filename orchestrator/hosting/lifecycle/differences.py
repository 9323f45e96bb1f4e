"""Describes how the nodes and the gateway differ from cluster.yaml and from the installed code."""

from collections.abc import Mapping
from typing import TypeAlias

import msgspec

SettingsByProcess: TypeAlias = dict[str, dict[str, str]]


class Change(msgspec.Struct, frozen=True):
    """A value in force, and the one that should replace it."""

    running: str
    wanted: str


class AppliedSetting(msgspec.Struct, frozen=True):
    """A setting that a command has changed, and the processes that now use the new value."""

    setting: str
    previous: str
    value: str
    processes: list[str]

    def __str__(self) -> str:
        """Return a text such as ``limits.value: 2MiB (was 1MiB)``."""
        return f"{self.setting}: {self.value} (was {self.previous})"


class Difference(msgspec.Struct, frozen=True):
    """The outdated build and settings of one node, or of the gateway."""

    name: str
    build: Change | None
    settings: dict[str, Change]
    """The changed settings, by their names in cluster.yaml."""
    command: str = ""
    """The command that applies the change."""


class Comparison(msgspec.Struct, frozen=True):
    """How the running processes differ from cluster.yaml and from the installed build."""

    build: str
    """The installed build."""
    differences: list[Difference]
    file_problem: str
    """Why cluster.yaml can't be applied, and what to do; empty if it can."""


def changes_between(settings: Mapping[str, str], wanted: Mapping[str, str]) -> dict[str, Change]:
    """Return the settings that are on both sides, and have different values."""
    return {
        setting: Change(value, wanted[setting])
        for setting, value in settings.items()
        if wanted.get(setting, value) != value
    }


def applied_settings(before: SettingsByProcess, after: SettingsByProcess) -> list[AppliedSetting]:
    """Return the changes between two observations, each once for all its processes."""
    processes: dict[tuple[str, str, str], list[str]] = {}
    for name, settings in before.items():
        for setting, change in changes_between(settings, after.get(name, {})).items():
            processes.setdefault((setting, change.running, change.wanted), []).append(name)
    return [AppliedSetting(*change, names) for change, names in processes.items()]
