"""Reads tiers.toml, and finds where it disagrees with the checkout."""

import re
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

TABLE = Path(__file__).resolve().with_name("tiers.toml")
TIERS = ["commit", "standard", "scheduled"]

# The exit code when all chosen tests are excused. Automake and Meson use it for a skipped test.
CANNOT_RUN = 77

# No pattern takes a whole crate, so that somebody chooses the tier of each new module.
TEST_PATTERN = re.compile(r"[\w-]+(::\w+)+(::\*)?")


@dataclass(frozen=True)
class Group:
    name: str
    tier: str
    tests: list[str] = field(default_factory=list)
    checks: list[str] = field(default_factory=list)
    needs: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Excuse:
    lacks: str
    when: str
    tests: list[str] = field(default_factory=list)
    groups: list[str] = field(default_factory=list)

    def holds(self) -> bool:
        return subprocess.call(["bash", "-c", self.when]) == 0


@dataclass(frozen=True)
class Table:
    groups: list[Group]
    excuses: list[Excuse]

    def place(self, test: str) -> tuple[Group, str] | None:
        """The group of a test, and the pattern that puts it there: its name, else its innermost module."""
        found = [(group, pattern) for group in self.groups for pattern in group.tests if fnmatchcase(test, pattern)]
        return max(found, key=lambda pair: len(pair[1].removesuffix("*")), default=None)

    def is_in(self, test: str, groups: list[str]) -> bool:
        placed = self.place(test)
        return placed is not None and placed[0].name in groups


def parse(text: str) -> Table:
    content = tomllib.loads(text)
    groups = [Group(name, **fields) for name, fields in content.pop("groups").items()]
    excuses = [Excuse(**fields) for fields in content.pop("excuses", [])]
    return Table(**content, groups=groups, excuses=excuses)


def read() -> Table:
    try:
        table = parse(TABLE.read_text(encoding="utf-8"))
    except (tomllib.TOMLDecodeError, TypeError) as error:
        sys.exit(f".ci/tiers.toml: {error}")

    refuse(faults_of_form(table))
    return table


def refuse(faults: Iterable[str]) -> None:
    """Ends the program if there is a fault."""
    if lines := [f".ci/tiers.toml: {fault}" for fault in faults]:
        sys.exit("\n".join(lines))


def matches(name: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def faults_of_form(table: Table) -> Iterator[str]:
    for group in table.groups:
        if group.tier not in TIERS:
            yield f"give the group {group.name} one of the tiers {', '.join(TIERS)}"
        if not group.tests and not group.checks:
            yield f"the group {group.name} runs nothing; remove it"

    for name in (name for excuse in table.excuses for name in excuse.groups):
        if not any(group.name == name for group in table.groups):
            yield f"an excuse names the group {name}, which is not there; correct or remove it"

    for pattern, count in Counter(pattern for group in table.groups for pattern in group.tests).items():
        if not TEST_PATTERN.fullmatch(pattern):
            yield f"write {pattern} as CRATE::NAME or CRATE::MODULE::*"
        if count > 1:
            yield f"{pattern} stands {count} times; keep one"


def faults_against_tests(table: Table, tests: list[str]) -> Iterator[str]:
    """`tests` are all that the quick suite ignores."""
    used = set()
    for test in tests:
        if placed := table.place(test):
            used.add(placed[1])
        else:
            yield f"{test} belongs to no tier; add it, or its module, to the `tests` of a group"

    for group in table.groups:
        for pattern in group.tests:
            if pattern not in used:
                yield f"{pattern} in the group {group.name} places no ignored test; correct or remove it"

    for pattern in (pattern for excuse in table.excuses for pattern in excuse.tests):
        if not any(fnmatchcase(test, pattern) for test in tests):
            yield f"{pattern} excuses no ignored test; correct or remove it"


def faults_against_files(table: Table, files: list[str], scheduled_script: str) -> Iterator[str]:
    """`files` are all of the checkout, and `scheduled_script` is the text of .ci/scheduled."""
    tier_of = {check.split()[0]: group.tier for group in table.groups for check in group.checks}
    called = re.findall(r"\.ci/[\w-]+", re.sub(r"(?m)^\s*#.*", "", scheduled_script))
    for script, tier in tier_of.items():
        if script not in files:
            yield f"the check {script} is not there; correct or remove it"
        elif tier == "scheduled" and script not in called:
            yield f"no part of .ci/scheduled calls {script}; add one"

    for file in files:
        if file.startswith(".ci/check-") and file not in tier_of:
            yield f"{file} belongs to no tier; add it to the `checks` of a group"
