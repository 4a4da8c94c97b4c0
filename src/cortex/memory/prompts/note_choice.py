"""The notes for a prompt, from the sections that match it."""

from collections.abc import Sequence

from cortex.base.rule_scopes import Viewpoint
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact, read_record_part
from cortex.memory.prompts import scope_match, terms
from cortex.memory.prompts.hook_query import NO_FACTS, HookFacts
from cortex.memory.prompts.note_match import SectionMatch
from cortex.memory.recall import arranging, fading, ranks

NOTES_MAX = 3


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
    sections = scope_match.arrange_facts([match.fact for match in matches], by_words, viewpoint)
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
    from cortex.memory.prompts.record_outcomes import find_outcome
    from cortex.memory.recall import notes  # many memories have no notes

    lead, *parts = notes.read_note(sources, view, section, query, offered)
    record = read_record_part(lead)
    if record and record.part == "detail" and (outcome := find_outcome(sources, view, lead, offered)):
        return [lead, outcome, *(part for part in parts if part.id != outcome.id)]
    return [lead, *parts]
