"""Attacks on entries of the transactions log, at every attacker level, and the exact finding codes of each.

The codes differ from the design's attack table for these reasons. A changed entry changes the tree, so LEAF_HASH or
CHAIN_LINK come with TREE_NODE, TREE_STATE (the state row and stored nodes are outdated) and HISTORY_REWRITTEN (so is
the signed root). Text that no longer matches its entry is FACT_CHANGED. Entries rewritten without keys leave valid
signatures over another root: that is HISTORY_REWRITTEN, and CHECKPOINT_SIG appears only if they are signed with another
key. A bundle has no stored hashes, so an edit to it is CHAIN_LINK.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from attack_kit import LEVELS, ORPHANS, AttackedLedger, codes

from sampling import mark_cases

# Signatures are of checkpoints alone.
pytestmark = pytest.mark.usefixtures("libsodium")


class Edit(NamedTuple):
    """An edit of one entry: what it shows besides what every edit shows, to the owner and in a bundle."""

    name: str
    entry: int
    sql: str
    text: set[str]
    bundle: set[str] = set()


CHANGED = {"FACT_CHANGED"}

EDITS = [
    Edit("a later time", 13, "ts = '2026-03-02T09:02:30.000000Z'", CHANGED),
    Edit("an earlier time", 13, "ts = '2026-03-01T09:00:00.000000Z'", CHANGED | {"TIME_ORDER"}, {"TIME_ORDER"}),
    Edit("another actor", 13, "actor = 'mallory'", CHANGED),
    Edit("another digest", 13, "digest = zeroblob(32)", CHANGED),
    Edit("no digest", 13, "digest = NULL", CHANGED),
    Edit("another project", 13, "project = 'elsewhere'", CHANGED),
    Edit("another revision", 13, "rev = 'x'", CHANGED),
    Edit("another fact", 13, "subject = (SELECT subject FROM transactions WHERE idx = 11)", CHANGED),
    Edit("characters moved", 13, "actor = substr(subject, -4) || actor, subject = substr(subject, 1, 32)", CHANGED),
    Edit("what it replaced", 6, "parent = NULL", CHANGED),
    Edit("a retraction of another", 7, "parent = (SELECT rev FROM transactions WHERE idx = 3)", CHANGED),
    Edit("an erasure of another", 8, "subject = (SELECT subject FROM transactions WHERE idx = 3)",
         CHANGED | {"FACT_MISSING"}),
    Edit("another new name", 9, "project = 'elsewhere'", CHANGED),
    Edit("another imported file", 12, "digest = zeroblob(32)", CHANGED),
    Edit("an unknown version", 13, "v = 2", {"LEAF_FORM"}, {"LEAF_FORM"}),
    Edit("an unknown kind", 7, "kind = 'bless'", {"LEAF_FORM", *CHANGED}, {"LEAF_FORM"}),
    Edit("a second origin", 7, "kind = 'origin'", {"LEAF_FORM", *CHANGED}, {"LEAF_FORM"}),
    Edit("a batch made longer", 13, "batch_n = 2", {"GAP"}, {"GAP"}),
    Edit("two ids of a batch swapped", 3, "subject = (SELECT t.subject FROM transactions AS t WHERE t.idx = 4)",
         CHANGED),
]  # fmt: skip

# What every edit shows at a level, without memory and with: to the owner, then in a bundle.
TREE = {"TREE_NODE", "TREE_STATE", "HISTORY_REWRITTEN"}
REWRITTEN = {"HISTORY_REWRITTEN"}
SHOWN = {
    "edit": ({"LEAF_HASH", *TREE}, {"LEAF_HASH", *TREE}, {"CHAIN_LINK"} | REWRITTEN, {"CHAIN_LINK"} | REWRITTEN),
    "rehashed": ({"CHAIN_LINK", *TREE}, {"CHAIN_LINK", *TREE}, {"CHAIN_LINK"} | REWRITTEN, {"CHAIN_LINK"} | REWRITTEN),
    "relinked": (REWRITTEN, REWRITTEN, REWRITTEN, REWRITTEN),
    "forged": ({"CHECKPOINT_SIG"}, {"CHECKPOINT_SIG"} | REWRITTEN) * 2,
    "resigned": (set(), REWRITTEN, set(), {"SPLIT_VIEW"} | REWRITTEN),
}


def every_means(changes: Sequence[Any], levels: Sequence[str]) -> pytest.MarkDecorator:
    """Each change at the plainest level and, to who has a memory, at the strongest; the first change at all levels."""
    cases = [(change, level, remembered) for change in changes for level in levels for remembered in (False, True)]

    def quick(change: Any, level: str, remembered: bool) -> bool:
        return change is changes[0] or (level, remembered) in {(levels[0], False), (levels[-1], True)}

    names = [f"{change.name}, {level}, {'' if remembered else 'no '}memory" for change, level, remembered in cases]
    return pytest.mark.parametrize(("change", "level", "remembered"), mark_cases(cases, quick), ids=names)


@every_means(EDITS, LEVELS)
def test_an_edited_entry_is_found(
    facts_ledger: Path, tmp_path: Path, change: Edit, level: str, remembered: bool
) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path, remembered=remembered)
    saved = attacked.save_checkpoint() if remembered else None

    attacked.edit(f"UPDATE transactions SET {change.sql} WHERE idx = {change.entry}")
    attacked.cover_tracks(level, change.entry)

    told = attacked.verify()
    outside = attacked.verify_bundle(attacked.export(), saved=saved)
    assert SHOWN[level][remembered] | change.text == codes(told)
    assert SHOWN[level][2 + remembered] | change.bundle == codes(outside)
    assert (not codes(told)) == told.ok
    assert bool(codes(told)) == bool(told.exit_code)


def test_rewrite_with_the_key_is_undetectable_without_saved_state(facts_ledger: Path, tmp_path: Path) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path)
    # A fact that was never stored takes the place of one that was, with its text and its entry.
    attacked.sql.execute("UPDATE revision SET actor = 'mallory' WHERE idx = 13")
    attacked.edit("UPDATE transactions SET actor = 'mallory' WHERE idx = 13")
    attacked.cover_tracks("resigned", 13)

    told = attacked.verify()

    assert told.ok is True
    assert [log.memory for log in told.logs] == ["none"]
    assert codes(told) == set()
    report = attacked.verify_bundle(attacked.export())
    assert "--  outside evidence: 0 checkpoints" in report.notes
    assert report.exit_code == 0


class Removal(NamedTuple):
    """A removal: the codes at the levels edit, relinked, forged and resigned, to the owner and in a bundle."""

    name: str
    since: int
    sql: list[str]
    owner: tuple[set[str], set[str], set[str], set[str]]
    bundle: tuple[set[str], set[str], set[str], set[str]]


RENUMBER = [
    f"UPDATE transactions SET idx = idx - 1, batch = batch - (batch > {13}) WHERE idx = {idx}" for idx in range(14, 286)
]
REMOVALS = [
    Removal(
        "an entry in the middle", 13, ["DELETE FROM transactions WHERE idx = 13"],
        ({"GAP", "CHAIN_LINK", "TRUNCATED", *TREE, *CHANGED}, {"GAP", "TRUNCATED", *REWRITTEN, *CHANGED},
         {"GAP", "CHECKPOINT_SIG", *CHANGED}, {"GAP", *CHANGED}),
        ({"GAP", "CHAIN_LINK", "TRUNCATED", *REWRITTEN}, {"GAP", "TRUNCATED", *REWRITTEN},
         {"GAP", "CHECKPOINT_SIG"}, {"GAP"}),
    ),
    Removal(
        "an entry of a batch, with its fact", 4,
        ["DELETE FROM revision WHERE idx = 4", ORPHANS, "DELETE FROM transactions WHERE idx = 4"],
        ({"GAP", "CHAIN_LINK", "TRUNCATED", *TREE}, {"GAP", "TRUNCATED", *REWRITTEN}, {"GAP", "CHECKPOINT_SIG"}, {"GAP"}),
        ({"GAP", "CHAIN_LINK", "TRUNCATED", *REWRITTEN}, {"GAP", "TRUNCATED", *REWRITTEN},
         {"GAP", "CHECKPOINT_SIG"}, {"GAP"}),
    ),
    Removal(
        "an erasure", 8, ["DELETE FROM transactions WHERE idx = 8"],
        ({"GAP", "CHAIN_LINK", "TRUNCATED", "FACT_MISSING", *TREE}, {"GAP", "TRUNCATED", "FACT_MISSING", *REWRITTEN},
         {"GAP", "CHECKPOINT_SIG", "FACT_MISSING"}, {"GAP", "FACT_MISSING"}),
        ({"GAP", "CHAIN_LINK", "TRUNCATED", *REWRITTEN}, {"GAP", "TRUNCATED", *REWRITTEN},
         {"GAP", "CHECKPOINT_SIG"}, {"GAP"}),
    ),
    Removal(
        "an entry, the rest renumbered", 13, ["DELETE FROM transactions WHERE idx = 13", *RENUMBER],
        ({"LEAF_HASH", "CHAIN_LINK", "TRUNCATED", *TREE, *CHANGED}, {"TRUNCATED", *REWRITTEN, *CHANGED},
         {"CHECKPOINT_SIG", *CHANGED}, CHANGED),
        # The offline verifier stops after so many broken links.
        ({"CHAIN_LINK"}, {"TRUNCATED", *REWRITTEN}, {"CHECKPOINT_SIG"}, set()),
    ),
    Removal(
        "an entry and its fact, the rest renumbered", 13,
        ["DELETE FROM revision WHERE idx = 13", ORPHANS, "UPDATE revision SET idx = idx - 1 WHERE idx > 13",
         "DELETE FROM transactions WHERE idx = 13", *RENUMBER],
        ({"LEAF_HASH", "CHAIN_LINK", "TRUNCATED", *TREE}, {"TRUNCATED", *REWRITTEN}, {"CHECKPOINT_SIG"}, set()),
        ({"CHAIN_LINK"}, {"TRUNCATED", *REWRITTEN}, {"CHECKPOINT_SIG"}, set()),
    ),
    Removal(
        "the last entry", 285, ["DELETE FROM transactions WHERE idx = 285"],
        ({"TRUNCATED", "TREE_STATE", *CHANGED}, {"TRUNCATED", *CHANGED}, {"CHECKPOINT_SIG", *CHANGED}, CHANGED),
        ({"TRUNCATED"}, {"TRUNCATED"}, {"CHECKPOINT_SIG"}, set()),
    ),
    Removal(
        "the last entries and their facts", 284,
        ["DELETE FROM revision WHERE idx >= 284", ORPHANS, "DELETE FROM transactions WHERE idx >= 284"],
        ({"TRUNCATED", "TREE_STATE"}, {"TRUNCATED"}, {"CHECKPOINT_SIG"}, set()),
        ({"TRUNCATED"}, {"TRUNCATED"}, {"CHECKPOINT_SIG"}, set()),
    ),
]  # fmt: skip
REMOVED_LEVELS = ("edit", "relinked", "forged", "resigned")


@every_means(REMOVALS, REMOVED_LEVELS)
def test_a_removed_entry_is_found(
    facts_ledger: Path, tmp_path: Path, change: Removal, level: str, remembered: bool
) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path, remembered=remembered)
    saved = attacked.save_checkpoint() if remembered else None

    with attacked.without_triggers() as connection:
        for statement in change.sql:
            connection.execute(statement)
    attacked.cover_tracks(level, change.since)

    at = REMOVED_LEVELS.index(level)
    shorter = {"ROLLBACK"} if remembered else set()
    assert change.owner[at] | shorter == codes(attacked.verify())
    report = attacked.verify_bundle(attacked.export(), saved=saved)
    stopped = "stopped" in report.error
    assert change.bundle[at] | (set() if stopped else shorter) == codes(report)


def test_swapped_entries_are_found(facts_ledger: Path, tmp_path: Path) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path)

    with attacked.without_triggers() as connection:
        for before, after in ((12, 1_000), (13, 12), (1_000, 13)):
            connection.execute("UPDATE transactions SET idx = ? WHERE idx = ?", (after, before))

    moved = {"CHAIN_LINK", "TIME_ORDER", "LEAF_HASH", "GAP", "FACT_CHANGED", "FACT_MISSING", *TREE}
    assert moved == codes(attacked.verify())
    # There a leaf outside of its batch is not in canonical form.
    assert codes(attacked.verify_bundle(attacked.export())) == {"CHAIN_LINK", "LEAF_FORM", *REWRITTEN}


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("hash = zeroblob(32)", {"LEAF_HASH", "CHAIN_LINK"}),
        ("prev = zeroblob(32)", {"LEAF_HASH", "CHAIN_LINK", *TREE}),
    ],
)
def test_an_overwritten_hash_or_link_is_found(facts_ledger: Path, tmp_path: Path, sql: str, expected: set[str]) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path)

    attacked.edit(f"UPDATE transactions SET {sql} WHERE idx = 13")

    assert codes(attacked.verify()) == expected


def test_forged_last_entry_is_found_by_tree_state_or_saved_state(facts_ledger: Path, tmp_path: Path) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path, remembered=True)
    attacked.edit(
        "INSERT INTO transactions SELECT log, 286, v, kind, subject, project, 'forged', parent, digest, actor, ts, 286, 1,"
        " hash, hash FROM transactions WHERE idx = 285"
    )

    assert codes(attacked.verify()) == {"LEAF_HASH", "TREE_STATE", "FACT_MISSING"}
    attacked.cover_tracks("resigned", 286)
    # It appends to what is remembered, which any owner of the key may do; but it recorded no fact.
    assert codes(attacked.verify()) == {"FACT_MISSING"}


def test_a_truncated_log_that_grew_again_is_rewritten_history(facts_ledger: Path, tmp_path: Path) -> None:
    attacked = AttackedLedger.copy(facts_ledger, tmp_path, remembered=True)
    saved = attacked.save_checkpoint()
    attacked.edit("DELETE FROM transactions WHERE idx >= 284")
    attacked.sql.execute("DELETE FROM revision WHERE idx >= 284")
    attacked.sql.execute(ORPHANS)
    attacked.cover_tracks("resigned", 284)
    with attacked.open() as memory:
        for number in range(5):
            memory.store(f"another {number}")

    assert codes(attacked.verify()) == REWRITTEN
    # From what is remembered on, the new entries do not follow.
    assert codes(attacked.verify(incremental=True)) == {"CHAIN_LINK", "TREE_STATE"}
    assert codes(attacked.verify_bundle(attacked.export(), saved=saved)) == REWRITTEN
