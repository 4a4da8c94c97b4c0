"""The facts that a model may not hide, because a person or a team stands behind them."""

from collections.abc import Container, Sequence
from itertools import pairwise

from msgspec import structs

from cortex.db.connect import Tx, query_integer, query_value
from cortex.documents.stored import file_parts, team
from cortex.ledger.mark_entries import DECISION
from cortex.memory.facts import lookup
from cortex.memory.model import TEAM_META_KEY, Fact
from cortex.memory.review import decisions
from cortex.memory.state_records import PROTECTED_REVISIONS
from cortex.sessions.activity.client_names import is_client_agent

IN_TEAM_FILES = "it is in the team's files"
CORRECTED = "a person corrected it"
_KEPT = "a person kept it in the review"

_SALT = "SELECT salt FROM revision WHERE fact_id = ? AND number = ?"
_IMPORTED = (
    f"SELECT r.number FROM revision AS r WHERE r.fact_id = ? AND ({file_parts.build_is_import_sql('r.log', 'r.idx')})"
)


def find_protection(databases: Sequence[Tx], fact: Fact) -> str | None:
    """Return why a model may not hide this revision, if there is a reason. The private database comes last."""
    if fact.pinned:
        return "it is pinned"
    if fact.verdict == "verified":
        return "it is verified"
    if TEAM_META_KEY in (fact.meta or ()):
        return IN_TEAM_FILES
    if PROTECTED_REVISIONS.read(databases[-1], fact.id) == fact.revision:
        return "a person corrected or kept it before sharing it"
    for tx in databases:
        salt = query_value(tx, _SALT, (fact.id, fact.revision))
        if isinstance(salt, bytes):
            return _find_stored_protection(tx, fact, salt)
    return _KEPT if _was_kept(databases[-1], fact, make_server_salt(fact)) else None


def carry_protection(tx: Tx, private: Fact, shared: Fact) -> None:
    """Keep a fact protected when it is shared, which erases its private history."""
    if find_protection([tx], structs.replace(private, pinned=False)):
        PROTECTED_REVISIONS.write(tx, shared.id, shared.revision)


def make_server_salt(fact: Fact) -> bytes:
    """Return a stand-in for the salt of a server's fact, under which the private database records a review decision."""
    return fact.recorded_at.encode()


def is_corrected(revisions: Sequence[Fact], imported: Container[object] = ()) -> bool:
    """Check whether a person made the last change to the text. Any author but an AI tool or an import counts as one."""
    changes = [after for before, after in pairwise(revisions) if after.content != before.content]
    return bool(changes) and changes[-1].revision not in imported and not is_client_agent(changes[-1].actor)


def _find_stored_protection(tx: Tx, fact: Fact, salt: bytes) -> str | None:
    if team.is_team_fact(tx, fact.id):
        return IN_TEAM_FILES
    if _was_kept(tx, fact, salt):
        return _KEPT
    if fact.revision == 1:
        return None
    imported = {number for (number,) in tx.execute(_IMPORTED, (fact.id,))}
    # An undo in the review repeats an earlier revision with its salt. The changes since then no longer count.
    original = query_integer(tx, "SELECT min(number) FROM revision WHERE fact_id = ? AND salt = ?", (fact.id, salt))
    return CORRECTED if is_corrected(lookup.read_history(tx, fact.id)[:original], imported) else None


def _was_kept(tx: Tx, fact: Fact, salt: bytes) -> bool:
    mark = decisions.read_marks(tx, DECISION, [fact.id])[fact.id].get(decisions.REVIEWED)
    return mark is not None and mark.state == decisions.stamp_revision(salt, fact.valid_until)
