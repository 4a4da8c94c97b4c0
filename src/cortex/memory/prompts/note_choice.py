"""The notes for a prompt, from the sections that match it."""

from collections.abc import Sequence

from cortex.base.rule_scopes import Viewpoint
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact, read_record_part
from cortex.memory.prompts import scope_match, terms
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts
from cortex.memory.prompts.note_match import SectionMatch
from cortex.memory.recall import arranging, fading

NOTES_MAX = 3
# A further note must exceed the threshold by this factor. On real prompts, few of those below it are useful.
_FURTHER_NOTE_FACTOR = 1.18


def choose_notes(
    sources: Sequence[FactSource],
    view: TimeView,
    matches: list[SectionMatch],
    score_min: float,
    prompt: str,
    viewpoint: Viewpoint,
    remote: HookFacts,
) -> HookFacts:
    """Return the best notes in order. Each has its leading section first, and a decision record has its outcome."""
    matches = [match for match in matches if match.score >= score_min]
    if not matches:
        return NO_FACTS
    from cortex.memory.prompts.record_outcomes import find_outcome
    from cortex.memory.recall import notes  # most prompts match no section

    matches = sorted(matches, key=lambda match: (match.score, match.fact.recorded_at), reverse=True)
    by_words = {match.fact.id for match in matches if match.is_word_candidate}
    sections = scope_match.arrange_facts([match.fact for match in matches], by_words, viewpoint)
    sections = arranging.prepare_matches(sources, view, sections, remote)
    passages = {match.fact.id: match.passage for match in matches}
    scores = {match.fact.id: match.score for match in matches}
    weak = {fact_id for fact_id, score in scores.items() if score < _FURTHER_NOTE_FACTOR * score_min}
    chosen: dict[str, Fact] = {}
    note_parts: dict[str, list[str]] = {}
    for section in fading.split_faded(sources, view, sections)[0]:
        if section.id in chosen or len(note_parts) == NOTES_MAX or (chosen and section.id in weak):
            continue
        note = notes.read_note(sources, view, section, terms.extract_request(prompt), remote.facts, scores)
        lead, *parts = note.sections
        record = read_record_part(lead)
        if record and record.part == "detail" and (found := find_outcome(sources, view, lead, remote.facts)):
            outcome, outline = found
            parts = [outcome, *(part for part in parts if part.id != outcome.id)]
            passages.setdefault(outcome.id, outline)
        if lead.id not in chosen:
            parts = [part for part in parts if part.id not in chosen]
            # A part that matches in its own right is shown even if the session already has the lead.
            note_parts[lead.id] = [part.id for part in parts if part.id not in scores]
            chosen |= {fact.id: fact for fact in (lead, *parts)}
    return HookFacts(facts=list(chosen.values()), passages=passages, note_parts=note_parts)
