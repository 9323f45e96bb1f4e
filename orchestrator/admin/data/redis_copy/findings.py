"""The problems and warnings of a copy or a dry run, with the keys that they concern."""

import sqlite3
from collections.abc import Iterator
from typing import NamedTuple

from .optional_commands import Check


class Problem(NamedTuple):
    """A reason for the exit code 1."""

    code: str
    message: str
    names_all: bool = True
    """Whether the report lists everything that has this problem, instead of some examples."""


class Subject(NamedTuple):
    """The key that a problem concerns.

    If ``database`` is None, ``name`` is not a key but, for example, a command.
    """

    database: int | None
    name: bytes
    detail: str = ""


class Findings:
    """Collects problems and warnings, without duplicates.

    The affected keys are stored on disk, because there may be millions.
    """

    def __init__(self, scratch: sqlite3.Connection) -> None:
        self.problems: dict[Problem, int] = {}
        """The number of subjects of each problem."""
        self.warnings: list[str] = []
        self.early_warnings: list[str] = []
        """Warnings that were printed before the copy, so that the report leaves them out."""
        self.unchecked: list[str] = []
        self._scratch = scratch
        scratch.execute(
            "CREATE TABLE subjects (code, db, name, detail, PRIMARY KEY (code, db, name))"
            " WITHOUT ROWID"
        )

    def add(self, problem: Problem, database: int | None, name: bytes, detail: str = "") -> None:
        """Record that a subject has a problem."""
        added = self._scratch.execute(
            "INSERT OR IGNORE INTO subjects VALUES (?, ifnull(?, -1), ?, ?)",
            (problem.code, database, name, detail),
        )
        self.problems[problem] = self.problems.get(problem, 0) + added.rowcount

    def warn(self, text: str) -> None:
        """Record something that the user should know, but that is no failure."""
        if text not in self.warnings:
            self.warnings.append(text)

    def could_not_check(self, text: str) -> None:
        """Record a check that was not possible."""
        if text not in self.unchecked:
            self.unchecked.append(text)

    def unknown(self, check: Check) -> None:
        """Record that Redis has refused the commands of a check."""
        self.could_not_check(str(check))

    def subjects(self, problem: Problem) -> Iterator[Subject]:
        """Yield the subjects of a problem in the order of their databases and names."""
        query = "SELECT nullif(db, -1), name, detail FROM subjects WHERE code = ? ORDER BY db, name"
        return map(Subject._make, self._scratch.execute(query, (problem.code,)))
