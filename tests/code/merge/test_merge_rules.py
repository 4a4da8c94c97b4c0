"""What merges and what conflicts in each language, in both orders, and the properties of the merge."""

import json
import random

import pytest
from tests.code.merge.merge_cases import CONFLICTING, MERGING, PROPOSING, expand

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import resolve_all, resolve_by_choice
from cortex.code.merge.tokens import count_tokens
from sampling import examples


@pytest.mark.parametrize("name", MERGING)
def test_independent_changes_merge_in_both_orders_and_only_once(name: str) -> None:
    base, ours, theirs, merged = expand(MERGING[name])

    assert merged == merge_file(base, ours, theirs, name).content
    assert count_tokens(merged) == count_tokens(merge_file(base, theirs, ours, name).content or b"")
    assert [merge_file(base, merged, side, name).content for side in (ours, theirs)] == [merged, merged]


@pytest.mark.parametrize("name", PROPOSING)
def test_edits_that_probably_fit_are_only_proposed(name: str) -> None:
    base, ours, theirs, merged = expand(PROPOSING[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert merged == resolve_by_choice(merge_file(base, *sides, name), 1, "proposal").content


@pytest.mark.parametrize("name", CONFLICTING)
def test_changes_that_do_not_fit_conflict_in_both_orders(name: str) -> None:
    base, ours, theirs, _ = expand(CONFLICTING[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert {conflict.proposal for conflict in merge_file(base, *sides, name).conflicts} == {None}


# The head, one member, the separator and the tail of a file.
LAYOUTS = {
    "a.py": ("class A:\n", "    def {}(self):\n        return {}", "\n\n", "\n"),
    "a.ts": ("", "export function {}() {{\n  return {};\n}}", "\n\n", "\n"),
    "a.go": ("package a\n\n", "func {}() int {{\n\treturn {}\n}}", "\n\n", "\n"),
    "a.rs": ("impl A {\n", "    fn {}() -> u8 {{ {} }}", "\n", "\n}\n"),
    "a.java": ("class A {\n", "  int {} = {};", "\n", "\n}\n"),
    "a.yaml": ("top:\n", "  {}: {}", "\n", "\n"),
    "a.json": ("{\n", '  "{}": {}', ",\n", "\n}\n"),
}


def write_members(path: str, members: dict[str, int]) -> bytes:
    head, member, separator, tail = LAYOUTS[path]
    return (head + separator.join(member.format(*item) for item in members.items()) + tail).encode()


def edit_members(chance: random.Random, base: dict[str, int]) -> dict[str, int]:
    """Changes values, and either adds or deletes: both together could be a rename."""
    items = [(name, chance.randrange(100, 999) if chance.random() < 0.2 else value) for name, value in base.items()]
    if chance.random() < 0.3:
        del items[chance.randrange(len(items))]
    else:
        for name in chance.sample("pqrstuvw", 2):
            items.insert(chance.randint(0, len(items)), (name, chance.randrange(10, 12)))
    return dict(items)


@pytest.mark.parametrize("path", LAYOUTS)
def test_random_dictionary_edits_merge_symmetrically_and_idempotently(path: str) -> None:
    for seed in range(examples(6, 25)):
        chance = random.Random(seed)
        base = {name: value for value, name in enumerate("bcdef")}
        first = edit_members(chance, base)
        second = edit_members(chance, base)
        for ours, theirs in ((first, second), (second, first)):
            values = {name: (base.get(name), ours.get(name), theirs.get(name)) for name in ours | theirs}
            winners = {name: t if o == b else o for name, (b, o, t) in values.items()}
            expected = {name: value for name, value in winners.items() if value is not None}
            texts = [write_members(path, members) for members in (base, ours, theirs)]

            merge = merge_file(*texts, path)
            content = resolve_all(merge, "ours").content or b""

            is_contested = any(len(set(row)) == 3 for row in values.values())
            # Git keeps both copies of a member that the sides added in different places.
            is_repeated = bool((ours.keys() & theirs.keys()) - base.keys())
            is_refused = is_repeated and {"duplicate"} == {conflict.kind for conflict in merge.conflicts}
            assert (is_contested or is_refused) == bool(merge.conflicts), seed
            assert count_tokens(write_members(path, expected)) == count_tokens(content), seed
            assert path != "a.json" or expected == json.loads(content), seed
            if not merge.conflicts:
                # A new member in the place of one that theirs deleted looks like a rename, which conflicts.
                again = merge_file(texts[0], content, texts[2], path)
                may_conflict = len(theirs) < len(base) or {"duplicate"} == {each.kind for each in again.conflicts}
                assert again.content == content or (again.conflicts and may_conflict), seed


@pytest.mark.parametrize(
    ("path", "case"),
    [
        ("a.toml", "[a]\nx = 1\n«¦[b]\n¦¦z = 1\n[b]\n»y = 1\n«¦¦z = 1\n¦»"),
        ("a.yaml", "k: a\nx: 1\n«z: 1\n¦---\nk: b\nz: 1\n¦z: 1\nw: 1\n¦w: 1\n---\nk: b\nz: 1\n»"),
    ],
)
def test_new_key_never_moves_into_the_other_sides_new_table_or_document(path: str, case: str) -> None:
    base, ours, theirs, _ = expand(case)

    contents = [merge_file(base, *sides, path).content for sides in ((ours, theirs), (theirs, ours))]

    assert contents == [None, None]
