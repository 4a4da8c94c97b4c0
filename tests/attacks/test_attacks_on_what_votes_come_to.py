"""Attacks outside the entries of the vote ledger: checkpoints, tree, batches, derived tables, facts and reasons.

Differences from the design's attack table: an edited checkpoint is CHECKPOINT_SIG if its note disagrees with its row,
and CHECKPOINT_SEQ if one is missing or the node's row has another count. BATCH_ROOT is for vote batches. An outsider
sees only the bundle, so the second set of codes is empty for anything else. A fact's project, times and author are only
in the transactions log: `cortex ledger verify` checks them, and `cortex vote-ledger verify` checks the content that was
voted on.

Not detected: a checkpoint removed together with its count, because the entries below it and the later checkpoints are
intact; a missing reason, because a ballot may carry only the reason's digest; and, for the owner, missing cosignatures,
because only a trust policy says which are required.
"""

import itertools
from pathlib import Path

import pytest
from vote_attack_kit import NONE, ROLLED_BACK, SIGNATURE, Case, filter_findings, is_undetected, mark_levels

from cortex.bench.attacks import matrix, on_tables
from cortex.bench.attacks.fixture import BuiltLedger
from cortex.trust.ops.votes.log import VerifyVotes
from memory_harness import Clock, Memory

SEQUENCE = {"CHECKPOINT_SEQ"}
BATCH = {"BATCH_ROOT"}
NODE = {"TREE_NODE"}
STATE_ROW = {"TREE_STATE"}
STATE = {"STATE_POLICY"}
REASON = {"REASON_CHANGED"}
SCHEMA = {"SCHEMA"}
REFUSED = {"REFUSED"}
RENAMED = {"AGENT_SIG", "CHAIN_LINK", "CHECKPOINT_SIG", "KEY_NOT_VALID", "LEAF_FORM", "LEAF_HASH", "ORIGIN",
           "STATE_POLICY", "TREE_STATE"}  # fmt: skip
TEXT = {"FACT_CHANGED"}
GONE = {"FACT_MISSING"}


def case(name: str, owner: set[str], outsider: set[str] = NONE, facts: set[str] = NONE) -> Case:
    """An attack that no memory adds to."""
    return Case(name, matrix.BY_NAME[name].levels, (owner, outsider), facts=facts)


CASES = [
    # 22: checkpoints and batches
    case("a checkpoint deleted", SEQUENCE),
    case("the last checkpoint deleted", SEQUENCE, SIGNATURE),
    case("all checkpoints deleted", SEQUENCE, SIGNATURE),
    case("another size of a checkpoint", SIGNATURE),
    case("another root of a checkpoint", SIGNATURE),
    case("another time of a checkpoint", SEQUENCE),
    case("the note of another checkpoint", SIGNATURE, SEQUENCE),
    case("a note that is none", SIGNATURE, SIGNATURE),
    case("another count of checkpoints", SEQUENCE),
    case("no row of the node", SEQUENCE),
    case("a checkpoint less, and the node's row with it", NONE),
    case("a batch that does not exist", BATCH),
    case("the root of a batch deleted", BATCH),
    case("another root of a batch", BATCH),
    case("another end of a batch", BATCH),
    case("another time of a batch", BATCH),
    # 23
    case("cosignatures stripped", NONE, SIGNATURE),
    case("one cosignature stripped", NONE, SIGNATURE),
    # 24: what is kept of the tree. A log that says another size cannot be exported, and fits no note and no receipt.
    case("another range", STATE_ROW),
    Case("another size in the state row", ("edit",), (STATE_ROW, NONE), checkpoint=(ROLLED_BACK, NONE),
         receipts=({"RECEIPT_MISSING"}, NONE)),
    case("another count of votes", STATE_ROW),
    case("another head", STATE_ROW),
    case("another policy in the state row", STATE_ROW),
    case("another admin key in the state row", STATE_ROW),
    # Everything is bound to the name: nothing of the log holds under another one, and no receipt or note is of it.
    Case("another name of the log", ("edit",), (RENAMED, {"AGENT_SIG", "CHAIN_LINK", "EVENT_SIG", "HISTORY_REWRITTEN"}),
         ROLLED_BACK, receipts=(NONE, {"RECEIPT_MISSING"})),
    Case("a name that no log has", ("edit",), (RENAMED, {"CHAIN_LINK", "HISTORY_REWRITTEN", "LEAF_FORM"}), ROLLED_BACK,
         receipts=(NONE, {"RECEIPT_MISSING", "PROMISE_BROKEN"})),
    case("a name that no log of facts has", NONE, facts={"CHAIN_LINK", "CHECKPOINT_SIG", "ORIGIN"}),
    Case("no state row", ("edit",), (STATE_ROW | {"-"}, {"-"}), remembered=ROLLED_BACK),
    case("a node that does not exist", NODE),
    case("another node", NODE),
    case("a node deleted", NODE),
    # 25: of a table that is not that of Cortex nothing else is said. The bundle has what the view shows.
    Case("a view without an entry in the place of the table", ("edit",),
         (SCHEMA | {"-"}, {"CHAIN_LINK", "GAP", "TRUNCATED"}), checkpoint=(NONE, ROLLED_BACK),
         receipts=(NONE, {"RECEIPT_MISSING", "PROMISE_BROKEN"}), facts=SCHEMA),
    case("a view in the place of the table", SCHEMA | {"-"}, facts=SCHEMA),
    case("a trigger gone", SCHEMA, facts=SCHEMA),
    # 26
    case("a fact's text edited", TEXT, facts=TEXT),
    case("a fact's project edited", NONE, facts=TEXT),
    case("the time a fact was recorded edited", NONE, facts=TEXT),
    case("a fact's validity edited", TEXT, facts=TEXT),
    case("a fact's author edited", NONE, facts=TEXT),
    case("a fact's row deleted", GONE, facts=GONE),
    case("an earlier text of a fact edited", TEXT, facts=TEXT),
    # What the votes come to, also where all keys are the attacker's.
    *(case(attack.name, STATE) for attack in on_tables.ATTACKS if attack.row == "rules"),
    # Reasons
    case("a reason edited", REASON),
    case("the reason of a resolution edited", REASON),
    case("a reason of nothing", REASON),
    case("a reason moved to another vote", REASON),
    case("a reason of a forgotten fact put back", REASON),
    case("a reason deleted", NONE),
    # 30
    case("a bundle with its own trust", NONE, REFUSED),
    case("a bundle with keys in a folder of it", NONE, REFUSED),
]  # fmt: skip
TABLE = {(case.name, level): case for case in CASES for level in case.levels}


@pytest.mark.usefixtures("libsodium")
@pytest.mark.parametrize(("name", "level", "memories"), mark_levels(TABLE))
def test_attack_outside_entries_gives_the_expected_codes(
    request: pytest.FixtureRequest, tmp_path: Path, name: str, level: str, memories: tuple[str, ...]
) -> None:
    attack = matrix.BY_NAME[name]
    built: BuiltLedger = request.getfixturevalue("large_votes_ledger" if attack.crowded else "votes_ledger")

    found = matrix.run_attack(attack, level, built, tmp_path, memories)

    assert filter_findings(memories, TABLE[name, level].expected_findings(level)) == found


def test_table_covers_every_attack_outside_entries() -> None:
    there = {(attack.name, level) for attack in on_tables.ATTACKS for level in attack.levels}

    assert there == set(TABLE)
    assert len(matrix.ATTACKS) == len(matrix.BY_NAME)


def test_target_ledger_has_every_event_kind(votes_ledger: BuiltLedger, tmp_path: Path) -> None:
    with Memory(votes_ledger.copy(tmp_path), tmp_path / "home", Clock()) as memory:
        kinds = {row[0] for row in memory.sql().execute("SELECT kind FROM vote_ledger")}

        report = memory.call(VerifyVotes())

    assert {"genesis", "agent", "key", "trust", "admin", "policy", "resolve", "vote"} == kinds
    assert report.ok is True
    assert report.checkpoints == 4
    assert report.merkle_roots == 0


@pytest.mark.usefixtures("libsodium")
def test_matrix_is_deterministic_and_covers_every_saved_state(tmp_path: Path) -> None:
    # A run that selects its attacks does not build the large ledger unless they need it.
    first_runs = [(matrix.ATTACKS[0], level) for level in matrix.ATTACKS[0].levels[:2]]

    one = list(itertools.islice(matrix.run_attacks(tmp_path / "one", 3, lambda *_: None), 8))
    other = list(matrix.run_attacks(tmp_path / "other", 3, lambda *_: None, first_runs))

    assert one == other
    assert [("edit", memory) for memory in ("none", "remembered", "checkpoint", "receipts")] == [
        (row.level, row.memory) for row in one[:4]
    ]
    assert one[0].owner == ["AGENT_SIG", "HISTORY_REWRITTEN", "LEAF_HASH", "STATE_POLICY", "TREE_STATE"]
    assert one[0].outsider == ["AGENT_SIG", "CHAIN_LINK", "HISTORY_REWRITTEN"]
    assert one[1].outsider is None


def test_undetected_attacks_are_allowed_server_actions() -> None:
    names = {name for (name, level), row in TABLE.items() if is_undetected(row.expected_findings(level))}

    assert {"a checkpoint less, and the node's row with it", "a reason deleted"} == names
    assert all(matrix.BY_NAME[name].allowed for name in names)
