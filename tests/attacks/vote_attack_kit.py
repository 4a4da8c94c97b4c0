"""Tables of the findings that each attack on a vote ledger must produce.

The findings depend on the attacker's level (which hashes and keys they can use) and on the verifier's memory (the
evidence that it saved before the attack). Attacks that change the log in the same way share a `Shape`.
"""

from collections.abc import Iterable, Mapping
from itertools import cycle
from typing import Any, NamedTuple

import pytest

from cortex.bench.attacks import matrix
from cortex.bench.attacks.attacker import EDIT, LEVELS, LOG_KEY, OWN_KEY, REHASHED, WITNESS_KEYS
from cortex.bench.attacks.verifiers import CHECKPOINT, MEMORIES, NOTHING, RECEIPTS, REMEMBERED, AttackFindings

Codes = set[str]
# The codes reported to the owner by `cortex vote-ledger verify`, and to an outsider by `verify.py`.
CodePair = tuple[Codes, Codes]

NONE: Codes = set()
SIGNATURE = {"CHECKPOINT_SIG"}
REWRITTEN = {"HISTORY_REWRITTEN"}
SPLIT = {"SPLIT_VIEW"}
SHORT = {"TRUNCATED"}
ROLLED_BACK = {"ROLLBACK"}
MISSING = {"RECEIPT_MISSING"}
BROKEN = {"PROMISE_BROKEN"}

# Both verifiers reject checkpoints signed with the attacker's key. The owner accepts those signed with the log's key,
# but an outsider also requires cosignatures. If the attacker has the witnesses' keys too, both accept them.
_SIGNED = {OWN_KEY: (SIGNATURE, SIGNATURE), LOG_KEY: (NONE, SIGNATURE), WITNESS_KEYS: (NONE, NONE)}


class Shape(NamedTuple):
    """The findings that one kind of change to the log produces, without and with saved evidence."""

    shown: dict[str, CodePair]
    remembered: Codes
    checkpoint: dict[str, CodePair]


# The entries are unchanged.
SAME = Shape({EDIT: (NONE, NONE), REHASHED: (NONE, NONE), **_SIGNED}, NONE, dict.fromkeys(LEVELS, (NONE, NONE)))

# The number of entries is the same, but their content differs. A bundle stores no entry hashes, so an edit appears
# there as a broken link. A checkpoint with the same size and another root, signed by the log's key, is a split view.
CHANGED = Shape(
    {
        EDIT: ({"LEAF_HASH", "TREE_STATE"} | REWRITTEN, {"CHAIN_LINK"} | REWRITTEN),
        REHASHED: (REWRITTEN, REWRITTEN),
        **_SIGNED,
    },
    REWRITTEN,
    {
        EDIT: (REWRITTEN, REWRITTEN),
        REHASHED: (REWRITTEN, REWRITTEN),
        OWN_KEY: (SPLIT, REWRITTEN),
        LOG_KEY: (SPLIT, SPLIT | REWRITTEN),
        WITNESS_KEYS: (SPLIT, SPLIT | REWRITTEN),
    },
)

# Entries were removed. A truncated log is never signed again, so an export contains the earlier checkpoints. A plain
# edit leaves the old state row, so a witness's checkpoint is compared with the old size.
SHORTER = Shape(
    {
        EDIT: ({"TREE_STATE", "STATE_POLICY"} | SHORT, SHORT),
        REHASHED: (SHORT, SHORT),
        **_SIGNED,
    },
    ROLLED_BACK,
    {level: (REWRITTEN if level == EDIT else ROLLED_BACK, ROLLED_BACK) for level in LEVELS},
)

# Entries were added. Rows that were only inserted are not covered by the last checkpoint, so no bundle has them. If the
# state row includes them, the export signs them, but no witness has cosigned that checkpoint.
LONGER = Shape(
    {EDIT: ({"TREE_STATE"}, NONE), REHASHED: (NONE, SIGNATURE), **_SIGNED},
    NONE,
    dict.fromkeys(LEVELS, (NONE, NONE)),
)

# The findings from receipts: after a plain edit, and after the later entries were recomputed. Receipts with an
# inclusion proof give RECEIPT_MISSING, and those with only a promise give PROMISE_BROKEN.
Receipts = tuple[CodePair, CodePair]
NO_RECEIPT: Receipts = ((NONE, NONE), (NONE, NONE))
OF_THE_VOTE: Receipts = ((MISSING, MISSING), (MISSING | BROKEN, MISSING | BROKEN))
OF_LATER_VOTES: Receipts = ((NONE, NONE), (MISSING | BROKEN, MISSING | BROKEN))
OF_BOTH: Receipts = ((MISSING | BROKEN, MISSING | BROKEN), (MISSING | BROKEN, MISSING | BROKEN))
OF_THE_LAST: Receipts = ((MISSING, MISSING), (MISSING, MISSING))


def mark_levels(table: Mapping[tuple[str, str], Row | Case]) -> list[Any]:
    """Return the test parameters for a table of attacks, with most cases marked for `make soak`.

    A normal run tries the first attack at every level, and the others at their weakest and strongest. The weakest level
    is detected without saved evidence, so only `make soak` checks it with evidence. If evidence adds the same codes as
    in an earlier attack, the strongest level is checked with only one kind of evidence, and the kinds take turns.
    """
    cases = list(table)
    params = []
    evidence = cycle((REMEMBERED, CHECKPOINT, RECEIPTS))
    checked = []
    for name, level in cases:
        levels = matrix.BY_NAME[name].levels
        is_weakest = level == levels[0] != levels[-1] and name != cases[0][0]
        is_quick = name == cases[0][0] or level in {levels[0], levels[-1]}
        if is_weakest:
            params.append(pytest.param(name, level, (NOTHING,), id=f"{name}, {level}, no memory"))
        elif is_quick:
            added = level, list_added_codes(table[name, level].expected_findings(level))
            if added in checked:
                is_quick = False
                memory = next(evidence)
                params.append(pytest.param(name, level, (NOTHING, memory), id=f"{name}, {level}, {memory}"))
            checked.append(added)
        marks = pytest.mark.soak if is_weakest or not is_quick else ()
        params.append(pytest.param(name, level, MEMORIES, marks=marks, id=f"{name}, {level}"))
    return params


def list_added_codes(findings: AttackFindings) -> list[frozenset[str]]:
    """Return the codes that each kind of evidence adds, for the owner and then for an outsider."""
    return [codes - each[NOTHING] for each in (findings.owner, findings.outsider) for codes in each.values()]


def filter_findings(memories: Iterable[str], findings: AttackFindings) -> AttackFindings:
    """Return only the findings of the verifiers that have one of `memories`."""
    outsider = {name: codes for name, codes in findings.outsider.items() if name in memories}
    return AttackFindings({name: findings.owner[name] for name in memories}, findings.facts, outsider)


def is_undetected(findings: AttackFindings) -> bool:
    """Check whether every verifier missed the attack, whatever evidence it had."""
    return not any((findings.facts, *findings.owner.values(), *findings.outsider.values()))


class Row(NamedTuple):
    """The codes that one attack produces in addition to those of its shape.

    `edit` applies after a plain edit, and `later` after the following entries were recomputed. An export after a plain
    edit omits added entries, so `edit` has no outsider's codes for them.
    """

    name: str
    shape: Shape
    edit: CodePair
    later: CodePair
    receipts: Receipts = NO_RECEIPT
    facts: Codes = NONE

    def expected_findings(self, level: str) -> AttackFindings:
        """Return the findings that each verifier must report at `level`."""
        number = 0 if level == EDIT else 1
        attack_codes = (self.edit, self.later)[number]
        owner, outsider = (one | other for one, other in zip(self.shape.shown[level], attack_codes, strict=True))
        from_checkpoint = self.shape.checkpoint[level]
        from_receipts = self.receipts[number]
        return AttackFindings(
            owner={
                NOTHING: frozenset(owner),
                REMEMBERED: frozenset(owner | self.shape.remembered),
                CHECKPOINT: frozenset(owner | from_checkpoint[0]),
                RECEIPTS: frozenset(owner | from_receipts[0]),
            },
            facts=frozenset(self.facts),
            outsider={
                NOTHING: frozenset(outsider),
                CHECKPOINT: frozenset(outsider | from_checkpoint[1]),
                RECEIPTS: frozenset(outsider | from_receipts[1]),
            },
        )


class Case(NamedTuple):
    """An attack that fits no shape: its codes without saved evidence, and the codes that each kind of evidence adds."""

    name: str
    levels: tuple[str, ...]
    codes: CodePair
    remembered: Codes = NONE
    checkpoint: CodePair = (NONE, NONE)
    receipts: CodePair = (NONE, NONE)
    facts: Codes = NONE

    def expected_findings(self, level: str) -> AttackFindings:
        """Return the findings that each verifier must report at `level`."""
        assert level in self.levels
        shape = Shape({level: (NONE, NONE)}, self.remembered, {level: self.checkpoint})
        return Row(
            self.name, shape, self.codes, self.codes, (self.receipts, self.receipts), self.facts
        ).expected_findings(level)
