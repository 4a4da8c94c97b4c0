"""The notes for a prompt, from the sections that match it."""

from collections.abc import Sequence
from itertools import takewhile
from operator import eq
from typing import Any

from cortex.base.rule_scopes import Viewpoint
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.memory.facts import lookup
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact, read_record_part
from cortex.memory.prompts import terms, word_match
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts
from cortex.memory.prompts.note_match import SectionMatch
from cortex.memory.recall import arranging, fading, ranks

NOTES_MAX = 3

_OUTCOMES = (
    f"SELECT r.id, r.key {lookup.FROM} WHERE p.name = ?1 AND r.key >= ?2 || '#' AND r.key < ?2 || '$'"
    f" AND r.retired_at IS NULL AND r.type = 'decision' AND instr(r.meta, '{RECORD_META_KEY}')"
)


def choose_notes(
    sources: Sequence[FactSource],
    view: TimeView,
    matches: list[SectionMatch],
    score_min: float,
    prompt: str,
    viewpoint: Viewpoint,
    remote: HookFacts,
) -> HookFacts:
    """Return the best notes in order, each with its leading section first. Those below `score_min` are loose."""
    if not matches:
        return NO_FACTS
    matches = sorted(matches, key=lambda match: (match.score, match.fact.recorded_at), reverse=True)
    by_words = {match.fact.id for match in matches if match.is_word_candidate}
    sections = word_match.arrange_facts([match.fact for match in matches], by_words, viewpoint)
    sections = arranging.prepare_matches(sources, view, sections, remote)
    scores = {match.fact.id: match.score for match in matches}
    chosen: dict[str, Fact] = {}
    note_parts: dict[str, list[str]] = {}
    loose = []
    # An agent that opens a file sees more than one section, so each file's best one comes first.
    files = ranks.group_by_document(fading.split_faded(sources, view, sections)[0], lambda section: section)
    further = [section for file in files for section in file[1:] if scores.get(section.id, 0) >= score_min]
    for section in (*(file[0] for file in files), *further):
        if section.id in chosen or len(note_parts) == NOTES_MAX:
            continue
        lead, *parts = list_sections(sources, view, section, terms.extract_request(prompt), remote.facts)
        if lead.id in chosen:
            continue
        note_parts[lead.id] = [part.id for part in parts if part.id not in chosen]
        chosen |= {fact.id: fact for fact in (lead, *parts)}
        if scores.get(section.id, 0) < score_min:
            loose.append(lead.id)
    passages = {match.fact.id: match.passage for match in matches}
    return HookFacts(facts=list(chosen.values()), passages=passages, note_parts=note_parts, loose=loose)


def list_sections(
    sources: Sequence[FactSource], view: TimeView, section: Fact, query: str = "", offered: Sequence[Fact] = ()
) -> list[Fact]:
    """Return the sections of a note, with the leading one first. A decision record includes its outcome."""
    from cortex.memory.recall import notes  # many memories have no notes

    lead, *parts = notes.read_note(sources, view, section, query, offered)
    record = read_record_part(lead)
    if record and record.part == "detail" and (outcome := _find_outcome(sources, view, lead, offered)):
        return [lead, outcome, *(part for part in parts if part.id != outcome.id)]
    return [lead, *parts]


# The outcome of a decision record, for a prompt that matches another section. Options alone do not say which won.


def _find_outcome(sources: Sequence[FactSource], view: TimeView, detail: Fact, remote: Sequence[Fact]) -> Fact | None:
    """Return the outcome that belongs to a record's section. `remote` has a server's selection."""
    document = ranks.find_document(detail)
    if document is None:
        return None

    def count_shared_headings(key: str | None) -> int:
        return sum(takewhile(bool, map(eq, str(key).split("/"), str(detail.key).split("/"), strict=False)))

    facts = [fact for fact in remote if fact.type == "decision" and read_record_part(fact)]
    facts = [fact for fact in facts if ranks.find_document(fact) == document]
    for tx, filters in sources:
        rows: Any = tx.execute(_OUTCOMES, (detail.project, document))
        # A log has several records in one file.
        nearest = sorted(rows, key=lambda row: -count_shared_headings(row[1]))
        facts += word_match.read_facts(FactSource(tx, filters), [row for row, _ in nearest], view)
    return max(facts, key=lambda fact: count_shared_headings(fact.key), default=None)
