"""Lookup and validation of the revision that a vote is cast on."""

from dataclasses import dataclass
from typing import Any

from cortex.base.subscribed_projects import refuse_subscribed
from cortex.db.connect import Tx
from cortex.errors import Forgotten, NotFound, Retracted, RevisionConflict
from cortex.memory.facts import lookup
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.tally_sql import SAME_STATEMENT
from cortex.memory.model import PROPOSAL_KEY


@dataclass(frozen=True, slots=True)
class VoteTarget:
    """The newest revision of a fact, with its number, ledger digest and author."""

    fact: str
    project: str
    revision: int
    digest: bytes
    author: str


_FULL_ID_CHARS = 36

# An undo repeats a digest, and does not make its agent the author.
_AUTHOR = "(SELECT actor FROM transactions WHERE subject = f.id AND digest = t.digest AND rev NOT NULL ORDER BY rev)"
_NEWEST = (
    f"SELECT f.id, p.name, r.number, t.digest, iif(r.number = 1, r.actor, {_AUTHOR}), r.retired_at, f.erased_at"
    " FROM fact AS f JOIN project AS p ON p.id = f.project_id LEFT JOIN revision AS r ON r.fact_id = f.id"
    " LEFT JOIN transactions AS t ON t.log = r.log AND t.idx = r.idx"
    " WHERE f.id = ? ORDER BY r.number DESC LIMIT 1"
)
_PROPOSAL_DIGESTS = (
    f"SELECT v.digest FROM revision AS r CROSS JOIN revision AS same ON {SAME_STATEMENT}"
    " CROSS JOIN transactions AS t ON t.log = same.log AND t.idx = same.idx"
    " CROSS JOIN vote_tally AS v ON v.fact = r.fact_id AND v.digest = t.digest"
    " WHERE r.fact_id = ? AND r.number = ? AND v.digest <> ? AND same.valid_until IS r.valid_until"
    f""" AND instr(same.meta, '"{PROPOSAL_KEY}"') GROUP BY v.digest ORDER BY max(same.number) DESC"""
)


def find_target(tx: Tx, name: str, reach: ProjectAccess, *, retracted: bool = False) -> VoteTarget:
    """Return the newest revision of the accessible fact with this full or partial id.

    Raises NotFound if there is none, and Forgotten if it was erased. Raises Retracted for a retracted fact, unless
    `retracted` is true. Without it, a subscribed project's fact is refused too, since its publisher gets no votes.
    """
    row: Any = tx.execute(_NEWEST, (name,)).fetchone() if len(name) == _FULL_ID_CHARS else None
    if row is None or not reach.includes(row[1]):
        row = tx.execute(_NEWEST, (lookup.resolve(tx, name, reach, forgotten=True),)).fetchone()
    fact, project, number, digest, author, retired_at, erased_at = row
    if erased_at is not None:
        raise Forgotten(f"fact {fact} was forgotten at {erased_at}", "a forgotten fact cannot be voted on")
    if number is None or digest is None:
        raise NotFound(f"fact {fact} has no revision", "run `cortex doctor` for details")
    if retired_at is not None and not retracted:
        raise Retracted(f"fact {fact} was retracted at {retired_at}", "`cortex retract ID --undo` brings it back")
    if not retracted:
        refuse_subscribed(project, "vote in")
    return VoteTarget(fact, project, number, digest, author)


def check_revision(target: VoteTarget, revision: int | None, digest: str | None) -> None:
    if revision is not None and revision != target.revision:
        raise RevisionConflict(
            f"fact {target.fact} is at revision {target.revision}, not {revision}", "read it again, then retry"
        )
    if digest is not None and digest != target.digest.hex():
        raise RevisionConflict(
            f"the ballot's digest does not match revision {target.revision} of fact {target.fact}",
            "read the fact again, compute its digest and sign a new ballot",
        )


def list_proposal_digests(tx: Tx, target: VoteTarget) -> list[bytes]:
    """Return the digests under which the target's text was voted on as a proposal, newest first."""
    rows: list[Any] = tx.execute(_PROPOSAL_DIGESTS, (target.fact, target.revision, target.digest)).fetchall()
    return [digest for (digest,) in rows]
