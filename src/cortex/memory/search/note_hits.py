"""The order of a note's sections among the hits. Its date or its list of files must not come before its lesson."""

from collections.abc import Sequence

from msgspec import structs

from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.recall import notes, ranks
from cortex.memory.search import snippets
from cortex.memory.search.query import Hit, SearchQuery
from cortex.memory.updates import reading

# Only the notes of the first few hits are read, and those of headers.
_NOTES_MAX = 3


def put_substance_first(
    sources: Sequence[FactSource], wanted: SearchQuery, view: TimeView, hits: list[Hit]
) -> list[Hit]:
    """Put a note's leading section before its first hit, with that hit's score. Put idle headers last."""
    by_id = {hit.fact.id: hit for hit in (*(wanted.server.hits if wanted.server else ()), *hits)}
    offered = [hit.fact for hit in wanted.server.hits] if wanted.server else []
    ordered: dict[str, Hit] = {}
    covered: set[str] = set()
    traits = reading.read_traits(sources, [hit.fact for hit in hits])
    count = 0
    for hit in hits:
        is_read = count < _NOTES_MAX or traits.get(hit.fact.id) == reading.HEADER
        if is_read and hit.fact.id not in covered and ranks.is_document_part(hit.fact):
            count += 1
            note = notes.read_note(sources, view, hit.fact, wanted.words, offered)
            covered.update(section.id for section in note)
            lead = by_id.get(note[0].id)
            if lead is None:
                text, highlights = snippets.make_plain_snippet(note[0])
                lead = Hit(fact=note[0], score=0.0, snippet=text, highlights=highlights, context=[], explain=[])
            ordered.setdefault(lead.fact.id, structs.replace(lead, score=hit.score))
        ordered.setdefault(hit.fact.id, hit)
    idle = notes.find_idle_headers(sources, [hit.fact for hit in ordered.values()], wanted.query)
    arranged = [hit for hit in ordered.values() if hit.fact.id not in idle]
    arranged += [structs.replace(hit, score=hits[-1].score) for hit in ordered.values() if hit.fact.id in idle]
    return arranged[: max(wanted.top_k, len(hits))]
