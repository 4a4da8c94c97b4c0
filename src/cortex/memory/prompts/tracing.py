"""Follows a fact that a session has received to its current state."""

from collections.abc import Sequence
from os.path import commonprefix

from msgspec import structs

from cortex.base.subscribed_projects import is_subscribed_project
from cortex.db.connect import Tx, query_value
from cortex.memory.facts import lookup
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.gated import label_pattern, read_history, read_visible
from cortex.memory.gate.reader import SYSTEM_READER
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.states import WITHHELD
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import PROPOSAL_KEY, Fact, is_resolved_false
from cortex.memory.prompts.hook_query import Correction, CorrectionReason
from cortex.memory.versions import histories, moves, replacements, slots
from cortex.sessions.kept import kept_sessions
from cortex.sessions.learned.reading import CurrentFacts, find_moved_id
from cortex.trust.admission import proposals

# Under a new id, a statement has only later revisions. The first one then stands for the received text.
_TEXT_AT = "SELECT content FROM revision WHERE fact_id = ? ORDER BY iif(recorded_at <= ?, recorded_at, '') DESC, number"
_WAS_ADMITTED = f"SELECT NOT {IS_PROPOSAL} FROM revision AS r WHERE r.fact_id = ? AND r.recorded_at = ?"


class FactTracer:
    """Reads one snapshot. A new text is returned only if a prompt could get it under the sources' filters."""

    def __init__(self, sources: Sequence[FactSource], now: str) -> None:
        self._sources = sources
        self._now = now
        self._view = TimeView(now)
        self._current = CurrentFacts(sources, self._view, {})

    def trace(self, received_id: str, recorded_at: str) -> Correction | str | None:
        """Return the correction, if there is one. If no source has the fact, return its last known id."""
        fact_id = received_id
        text = None
        for _ in range(replacements.CHAIN_MAX):
            tx = self._locate(fact_id)
            if tx is None:
                return fact_id
            if _is_forgotten(tx, fact_id):
                return Correction(id=received_id, reason="forgotten")
            text = text or query_value(tx, _TEXT_AT, (fact_id, recorded_at))
            is_valid = bool(read_visible([FactSource(tx, build_system_filters(None))], self._view, [fact_id]))
            if is_valid and self._is_admission_undone(tx, fact_id, recorded_at):
                return self._restore_displaced(tx, fact_id, received_id)
            moved_id = None if is_valid else find_moved_id(tx, fact_id)
            if moved_id is None:
                return self._compare(tx, fact_id, received_id, str(text), is_valid=is_valid) if text else None
            fact_id = moved_id
        return None

    def _locate(self, fact_id: str) -> Tx | None:
        for tx, filters in self._sources:
            project = query_value(tx, lookup.PROJECT_OF_FACT, (fact_id,))
            is_named = filters.projects is None or project in filters.projects
            if isinstance(project, str) and is_named and filters.reach.includes(project):
                return tx
        return None

    def _is_admission_undone(self, tx: Tx, fact_id: str, recorded_at: str) -> bool:
        """Check whether a fact was received as admitted, and is now someone else's proposal."""
        if PROPOSAL_KEY not in (lookup.get_current(tx, fact_id).meta or ()):
            return False
        was_admitted = query_value(tx, _WAS_ADMITTED, (fact_id, recorded_at))
        return bool(was_admitted) and not read_visible(self._sources, self._view, [fact_id])

    def _restore_displaced(self, tx: Tx, fact_id: str, received_id: str) -> Correction:
        """Correct an undone admission with the fact that is in force again, which the session was told to drop."""
        for old in proposals.list_displaced(tx, lookup.get_current(tx, fact_id), self._now):
            if (new := self._current.follow(old.id)) is not None:
                return Correction(id=received_id, reason="replaced", new=structs.replace(new, objection=None))
        return Correction(id=received_id, reason="ended")

    def _compare(self, tx: Tx, fact_id: str, received_id: str, text: str, *, is_valid: bool) -> Correction | None:
        fact = lookup.get_current(tx, fact_id)
        reason = self._explain_doubt(tx, fact) if is_valid else self._explain_end(tx, fact)
        # The summary of a running session grows with each of its turns.
        if is_valid and not reason and fact.content != text and not kept_sessions.is_saved_session(fact.type, fact.key):
            reason = "reworded"
        if reason is None:
            return None
        # A subscription retracts a fact whose key has a new value at the publisher, as after an edit of its file.
        is_withdrawn = reason == "retracted" and is_subscribed_project(fact.project)
        if is_withdrawn and (next_id := slots.find_current_id(tx, fact.project, fact.key, self._now)):
            reason = "replaced"
            fact_id = next_id
        new = self._current.follow(fact_id) if reason in {"reworded", "replaced"} else None
        if new is None:
            return Correction(id=received_id, reason=reason)
        if new.content == text:
            return None
        changed_at = len(commonprefix([text, new.content]))  # noqa: RUF071 - these are texts, not paths
        new = structs.replace(new, objection=None)
        return Correction(id=received_id, reason=reason, new=new, changed_at=changed_at)

    def _explain_doubt(self, tx: Tx, fact: Fact) -> CorrectionReason | None:
        if is_resolved_false(fact):
            return "false"
        # A copy's label came with it, so that is no news.
        states = set(label_pattern(tx, fact).states) - {"unbriefed copy"}
        is_doubted = fact.verdict == "disputed" or not states.isdisjoint(WITHHELD["told"])
        if is_doubted and not read_visible(self._sources, self._view, [fact.id]):
            return "disputed"
        return None

    def _explain_end(self, tx: Tx, fact: Fact) -> CorrectionReason | None:
        if fact.retired_at is not None or not read_history(tx, SYSTEM_READER, fact.id):  # the gate hides a rewound fact
            return "retracted"
        if fact.valid_from > self._now:
            return None
        if replacements.read_link(fact) or slots.find_current_id(tx, fact.project, fact.key, self._now):
            return "replaced"
        return "ended"


def _is_forgotten(tx: Tx, fact_id: str) -> bool:
    """Check whether a fact was erased, other than as the original of a share or a move."""
    if query_value(tx, "SELECT erased_at FROM fact WHERE id = ?", (fact_id,)) is None:
        return False
    return not (histories.find_shared_id(tx, fact_id) or moves.is_erased_source(tx, fact_id))
