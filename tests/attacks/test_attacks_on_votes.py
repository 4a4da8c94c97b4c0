"""Attacks on entries of the vote ledger, for every attacker level and kind of saved state, with their exact codes.

The design's attack table lists the codes that must be reported; these tests list all that are. The differences:

A changed entry changes the tree, so LEAF_HASH comes with TREE_STATE (the state row is outdated) and HISTORY_REWRITTEN
(so is the signed root). An unsigned entry is ignored by the policy pass but counted in the tables, which gives
STATE_POLICY, and WEIGHT_POLICY if it affected weights. Only the owner has the texts and can get FACT_CHANGED.

An attacker without keys who recomputes all hashes leaves valid signatures over another root. That is HISTORY_REWRITTEN
or TRUNCATED; CHECKPOINT_SIG appears if the attacker signs with their own key. The quorum belongs to a trust policy, so
if the attacker has the log's key, an outsider gets CHECKPOINT_SIG and the owner does not.

A shorter log is ROLLBACK against any saved state, and one refilled to its old size is HISTORY_REWRITTEN. A verifier
that holds the log's signature over another root of that size gets SPLIT_VIEW.

An attacker who signs events with their own key has valid signatures, which gives KEY_NOT_VALID. EVENT_SIG and AGENT_SIG
are for attackers who name a key that they do not have. For a duplicated event, the offline verifier reports only
EVENT_TWICE; the owner also gets KEY_NOT_VALID if the event's key is no longer current, or is not new.

The offline verifier accepts one leaf format only: an invalid name or fact id is LEAF_FORM offline and a bad signature
for the owner. An event signed for another log, or trust without a voucher, is LEAF_FORM for the owner and EVENT_SIG
offline. The offline verifier checks signatures last, so it applies the effects of a badly signed event. A WEIGHT_POLICY
that follows only from such an event may therefore be reported by just one of the two.

Undetectable without saved state, because the log is consistent: a changed entry time, and missing or replaced entries
if the rest was sealed with the log's key (for the owner) or with all keys. Never detected, because the server is
allowed to do it: voting for an agent whose key it stores, and registering an untrusted agent.
"""

from pathlib import Path

import pytest
from vote_attack_kit import (
    BROKEN,
    CHANGED,
    LONGER,
    MISSING,
    NONE,
    OF_BOTH,
    OF_LATER_VOTES,
    OF_THE_LAST,
    OF_THE_VOTE,
    REWRITTEN,
    ROLLED_BACK,
    SAME,
    SHORT,
    SHORTER,
    SIGNATURE,
    SPLIT,
    Case,
    Row,
    filter_findings,
    is_undetected,
    mark_levels,
)

from cortex.bench.attacks import forgeries, matrix, on_entries, on_history
from cortex.bench.attacks.attacker import EDIT, LOG_KEY, OWN_KEY, REHASHED, WITNESS_KEYS
from cortex.bench.attacks.fixture import BuiltLedger

AGENT = {"AGENT_SIG"}
EVENT = {"EVENT_SIG"}
KEY = {"KEY_NOT_VALID"}
TWICE = {"EVENT_TWICE"}
STATE = {"STATE_POLICY"}
WEIGHT = {"WEIGHT_POLICY"}
FORM = {"LEAF_FORM"}
TEXT = {"FACT_CHANGED"}
TIME = {"TIME_ORDER"}
# The index of ids has each once, so that a row with one of them again is not in it.
INDEX = {"SCHEMA"}
LINK = {"CHAIN_LINK"}
GAP = {"GAP"}
ORIGIN = {"ORIGIN"}
MIRROR = {"WEIGHT_MIRROR"}


def change_vote(name: str, *codes: tuple[set[str], set[str]]) -> Row:
    """A vote that is another one now."""
    return Row(name, CHANGED, codes[0], codes[-1], OF_THE_VOTE)


def event(name: str, *codes: tuple[set[str], set[str]]) -> Row:
    """Another event that is another one now: nobody has receipts for it."""
    return Row(name, CHANGED, codes[0], codes[-1], OF_LATER_VOTES)


def append_event(name: str, owner: set[str], outsider: set[str], counted: set[str] = NONE) -> Row:
    """An event at the end; the tables know nothing of it until all is recomputed."""
    return Row(name, LONGER, (owner, NONE), (owner | counted, outsider))


ROWS = [
    # 1 to 3
    change_vote("a vote flipped", (AGENT | STATE, AGENT)),
    change_vote("a vote flipped by which agents were judged", (AGENT | STATE | WEIGHT, AGENT | WEIGHT),
            (AGENT | STATE, AGENT)),
    Row("the mirror of a weight changed", SAME, (MIRROR, NONE), (MIRROR, NONE)),
    change_vote("a later time", (NONE, NONE)),
    change_vote("a time before the entry before", (TIME, TIME)),
    Row("a time a month later than the entry before", CHANGED, (NONE, NONE), (TIME, TIME), OF_THE_LAST),
    change_vote("another time of signing", (AGENT | STATE, AGENT)),
    # 4 to 7
    change_vote("another agent", (AGENT | KEY | STATE, AGENT | KEY), (AGENT | KEY, AGENT | KEY)),
    change_vote("an agent that does not exist", (AGENT | KEY | STATE, AGENT | KEY), (AGENT | KEY, AGENT | KEY)),
    change_vote("a signature of zeros", (AGENT | STATE, AGENT)),
    change_vote("a signature for another one", (AGENT | STATE, AGENT)),
    change_vote("another digest", (AGENT | STATE | TEXT, AGENT)),
    change_vote("another fact", (AGENT | STATE, AGENT)),
    change_vote("another author", (AGENT | STATE | TEXT, AGENT)),
    change_vote("another reason", (AGENT | STATE, AGENT)),
    change_vote("characters moved from fact to agent", (AGENT | KEY | STATE | {"FACT_MISSING"}, FORM),
            (AGENT | KEY | {"FACT_MISSING"}, FORM)),
    # 8: recomputing it is no attack
    change_vote("a link overwritten", (LINK, NONE)),
    # 9 to 12
    Row("an entry deleted", SHORTER, (LINK | GAP, LINK | GAP), (GAP, GAP), (({"RECEIPT_MISSING"}, OF_BOTH[0][1]),
                                                                           OF_BOTH[1])),
    Row("an entry deleted, the rest renumbered", SHORTER, (LINK | {"LEAF_HASH"}, LINK), (NONE, NONE), OF_BOTH),
    Row("an entry deleted, the rest renumbered, another at the end", CHANGED, (LINK | STATE | WEIGHT, WEIGHT),
        (NONE, NONE), OF_BOTH),
    # 13
    change_vote("a heavier weight", (WEIGHT, WEIGHT)),
    change_vote("a heavier weight that counts", (STATE | WEIGHT, WEIGHT)),
    event("another truth in a resolution", (EVENT | STATE | WEIGHT, EVENT | WEIGHT), (EVENT | STATE | WEIGHT, EVENT)),
    event("another trust", (EVENT | STATE | WEIGHT, EVENT | WEIGHT), (EVENT | STATE | WEIGHT, EVENT)),
    event("another quorum in a policy", (EVENT | STATE, EVENT)),
    *(append_event(f"a forged event: {kind}", EVENT, EVENT, NONE if kind == "restored" else STATE)
      for kind in forgeries.KINDS),
    *(append_event(f"an event by a stranger's key: {kind}", KEY, KEY) for kind in forgeries.KINDS),
    append_event("a resolution that was signed for another log", FORM, EVENT),
    append_event("a trusted agent without the admin key", FORM, EVENT),
    append_event("an agent whose name differs by case alone", KEY, KEY),
    Row("an untrusted agent that nobody asked for", LONGER, (STATE, NONE), (NONE, NONE)),
    *(append_event(f"an old event again: {kind}", TWICE | INDEX, TWICE) for kind in ("resolve", "policy")),
    *(append_event(f"an old event again: {kind}", TWICE | INDEX | KEY, TWICE) for kind in ("trust", "agent", "key", "admin")),
    # 14 to 16
    change_vote("two ids swapped", (LINK | STATE | TIME, TIME), (TIME, TIME)),
    append_event("a forged vote", AGENT, AGENT, STATE),
    append_event("a forged vote by a stranger's key", KEY, KEY),
    append_event("a vote of an agent that does not exist", KEY, KEY),
    append_event("a vote by the key of another agent", KEY, KEY),
    append_event("an old event again: vote", TWICE | INDEX, TWICE, STATE),
    Row("a vote that the server signed for its agent", LONGER, (STATE | WEIGHT, NONE), (NONE, NONE)),
    # 17, 20
    Row("the tail deleted under a checkpoint", SHORTER, (NONE, NONE), (NONE, NONE), OF_THE_LAST),
    Row("an agent's last ballot dropped", SHORTER, (NONE, NONE), (NONE, NONE), OF_THE_LAST),
    # 19: the admin key signed the root of that time, which who has all other keys cannot do.
    change_vote("an entry changed in a log that was restored since", (NONE, NONE), (REWRITTEN, REWRITTEN)),
    # 21
    event("the key of an agent swapped", (EVENT | KEY | STATE | WEIGHT, EVENT | KEY | WEIGHT),
          (EVENT | KEY | STATE, EVENT | KEY)),
    event("the key of a device swapped", (EVENT | KEY | STATE, EVENT | KEY)),
    event("the admin key swapped in the genesis", (EVENT | KEY | STATE, EVENT | KEY | ORIGIN | WEIGHT),
          (EVENT | KEY | STATE, EVENT | KEY | ORIGIN)),
    # 27
    Row("another history of the same size", CHANGED, (NONE, NONE), (NONE, NONE), OF_THE_LAST),
    # 28
    *(append_event(name, KEY, KEY) for name in ("a revoked key used later", "a rotated key used later",
                                         "the key of a revoked agent used later")),
    # What is no entry at all
    change_vote("an unknown version", (FORM, FORM)),
    event("an unknown kind", (FORM | STATE, FORM), (FORM, FORM)),
    event("an event that is none", (FORM | STATE, FORM), (FORM, FORM)),
]  # fmt: skip

# What fits no shape.
STATE_ROW = {"TREE_STATE"}
CHAIN = MISSING | BROKEN
SWAPPED = "the log's key swapped in the genesis"
BY_OLD_KEY = SIGNATURE | EVENT | KEY | STATE
BY_OWN_KEY = EVENT | KEY | STATE
APART = [
    # What was signed and remembered is held against stored hashes by witnesses alone: this one is none of an entry.
    Case("a hash overwritten", (EDIT,), (LINK | {"LEAF_HASH"}, NONE), checkpoint=(REWRITTEN, NONE)),
    # Nothing of such a row can be exported.
    Case("a vote of an unknown kind", (EDIT,), (FORM | STATE | STATE_ROW | REWRITTEN | {"LEAF_HASH"}, {"-"}),
         receipts=(MISSING, NONE)),
    # 3: no entry follows whose link would be broken.
    Case("a time a month later than the entry before", (EDIT,),
         (TIME | STATE | STATE_ROW | REWRITTEN | {"LEAF_HASH"}, TIME | REWRITTEN), receipts=(MISSING, MISSING)),
    # 18 and 19: the file is in order, only older.
    Case("cut back to a checkpoint", (EDIT,), (STATE | STATE_ROW, SIGNATURE | SHORT), ROLLED_BACK,
         (REWRITTEN, ROLLED_BACK), (CHAIN, MISSING)),
    Case("cut back to a checkpoint", (REHASHED,), (NONE, NONE), ROLLED_BACK, (ROLLED_BACK, ROLLED_BACK),
         (CHAIN, MISSING)),
    Case("an old backup in the place of the file", (EDIT,), (NONE, NONE), ROLLED_BACK, (ROLLED_BACK, ROLLED_BACK),
         (CHAIN, MISSING)),
    # 19: a note or a receipt of a log that is not there says nothing of the one that is, or of none.
    Case("the tables emptied", (EDIT,), ({"-"}, {"-"}), ROLLED_BACK),
    Case("another log begun in the place of this one", (EDIT,), (NONE, ORIGIN), ROLLED_BACK),
    # 27: each signature is in order.
    Case("another history of the same size", (EDIT,), (STATE | STATE_ROW | WEIGHT | REWRITTEN, WEIGHT | REWRITTEN),
         receipts=(MISSING, MISSING)),
    # 29: others may wait for what they were promised; where another entry stands in its place they need not.
    Case("a promised vote swallowed", (EDIT,), (NONE, NONE), receipts=(BROKEN, NONE)),
    Case("a promised vote swallowed for another one", (LOG_KEY,), (NONE, SIGNATURE), receipts=(BROKEN, BROKEN)),
    Case("a promised vote swallowed for another one", (WITNESS_KEYS,), (NONE, NONE), receipts=(BROKEN, BROKEN)),
    # 21: checkpoints and promises count by the key that the genesis names. An outsider has pinned it.
    Case(SWAPPED, (EDIT,), (BY_OLD_KEY | STATE_ROW | {"LEAF_HASH"}, EVENT | LINK | ORIGIN | REWRITTEN), REWRITTEN),
    Case(SWAPPED, (REHASHED,), (BY_OLD_KEY, EVENT | ORIGIN | REWRITTEN), REWRITTEN, (REWRITTEN, NONE),
         (MISSING, CHAIN)),
    Case(SWAPPED, (OWN_KEY,), (BY_OWN_KEY, EVENT | ORIGIN | SIGNATURE), REWRITTEN, (SPLIT, REWRITTEN),
         (MISSING, CHAIN)),
    Case(SWAPPED, (LOG_KEY,), (BY_OLD_KEY, EVENT | ORIGIN | SIGNATURE), REWRITTEN, (SPLIT, SPLIT | REWRITTEN),
         (MISSING, CHAIN)),
    Case(SWAPPED, (WITNESS_KEYS,), (BY_OLD_KEY, EVENT | ORIGIN), REWRITTEN, (SPLIT, SPLIT | REWRITTEN),
         (MISSING, CHAIN)),
]  # fmt: skip

TABLE = {(row.name, level): row for row in ROWS for level in matrix.BY_NAME[row.name].levels}
TABLE |= {(case.name, level): case for case in APART for level in case.levels}


@pytest.mark.usefixtures("libsodium")
@pytest.mark.parametrize(("name", "level", "memories"), mark_levels(TABLE))
def test_attack_on_entries_gives_the_expected_codes(
    votes_ledger: BuiltLedger, tmp_path: Path, name: str, level: str, memories: tuple[str, ...]
) -> None:
    found = matrix.run_attack(matrix.BY_NAME[name], level, votes_ledger, tmp_path, memories)

    assert filter_findings(memories, TABLE[name, level].expected_findings(level)) == found


@pytest.mark.parametrize("name", ["a signature for another one", "a forged event: trust"])
def test_builtin_signature_check_gives_the_same_codes(votes_ledger: BuiltLedger, tmp_path: Path, name: str) -> None:
    found = matrix.run_attack(matrix.BY_NAME[name], EDIT, votes_ledger, tmp_path)

    assert TABLE[name, EDIT].expected_findings(EDIT) == found


def test_table_covers_every_attack_at_every_applicable_level() -> None:
    there = [*on_entries.ATTACKS, *on_history.ATTACKS]

    assert {(attack.name, level) for attack in there for level in attack.levels} == set(TABLE)


def test_undetected_attacks_are_allowed_server_actions() -> None:
    names = {name for (name, level), row in TABLE.items() if is_undetected(row.expected_findings(level))}

    assert {"a vote that the server signed for its agent", "an untrusted agent that nobody asked for"} == names
    assert all(matrix.BY_NAME[name].allowed for name in names)
