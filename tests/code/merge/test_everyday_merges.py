"""Additions at the same place merge if their order cannot matter, and stay a conflict if it can."""

import random
from pathlib import Path
from typing import Any

import pytest
from tests.code.merge import everyday_cases, everyday_variations
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import resolve_all
from cortex.code.merge.tokens import count_tokens
from sampling import examples, mark_cases

HARMLESS = [*everyday_cases.HARMLESS.items(), *everyday_variations.HARMLESS.items()]
CLASHING = [*everyday_cases.CLASHING.items(), *everyday_variations.CLASHING.items()]


def mark_repetitions(cases: list[tuple[str, str]]) -> list[Any]:
    """Mark the cases for `make soak`, except the first of each file type and every fifth."""
    firsts = {Path(name).suffix or Path(name).name: name for name, _ in reversed(cases)}
    quick = {*firsts.values(), *(name for name, _ in cases[::5])}
    return mark_cases(cases, lambda name, _: name in quick)


@pytest.mark.parametrize(("name", "case"), HARMLESS, ids=[name for name, _ in HARMLESS])
def test_independent_additions_merge_in_both_orders(name: str, case: str) -> None:
    base, ours, theirs, merged = expand(case)

    assert merged == merge_file(base, ours, theirs, name).content
    assert count_tokens(merged) == count_tokens(merge_file(base, theirs, ours, name).content or b"")


@pytest.mark.parametrize(("name", "case"), mark_repetitions(HARMLESS), ids=[name for name, _ in HARMLESS])
def test_independent_additions_merge_only_once(name: str, case: str) -> None:
    base, ours, theirs, merged = expand(case)

    assert [merge_file(base, merged, side, name).content for side in (ours, theirs)] == [merged, merged]


@pytest.mark.parametrize(("name", "case"), CLASHING, ids=[name for name, _ in CLASHING])
def test_clashing_additions_conflict_in_both_orders(name: str, case: str) -> None:
    base, ours, theirs, _ = expand(case)

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, name).conflicts


def test_harmless_additions_stay_merged_beside_a_conflict() -> None:
    base, ours, theirs, _ = expand("# A\n\n«a¦b¦c»\n\n# B\n\n- x\n«¦- y\n¦- z\n»")

    merge = merge_file(base, ours, theirs, "a.md")

    assert [conflict.ours for conflict in merge.conflicts] == ["b\n"]
    assert resolve_all(merge, "theirs").content == b"# A\n\nc\n\n# B\n\n- x\n- y\n- z\n"


@pytest.mark.parametrize(("path", "line"), [("a.md", "- {}\n"), (".env", "{}=1\n"), ("requirements.txt", "{}\n")])
def test_random_additions_and_deletions_of_lines_are_all_kept(path: str, line: str) -> None:
    for seed in range(examples(10, 30)):
        chance = random.Random(seed)
        base = list("abcd")
        sides = []
        for deleted, added in (("ab", "mn"), ("cd", "xy")):
            names = [name for name in base if name not in deleted or chance.random() < 0.7]
            for name in added:
                names.insert(chance.randint(0, len(names)), name)
            sides.append(names)
        expected = [name for name in "abcdmnxy" if name not in base or all(name in side for side in sides)]

        merged = merge_file(*("".join(map(line.format, names)).encode() for names in (base, *sides)), path).content

        assert list(map(line.format, expected)) == sorted((merged or b"").decode().splitlines(keepends=True)), seed
