"""Notes: the sections of an imported document that are read together, such as a symptom, its cause and its fix.

A fact's key has the document and its headings (`lessons.md#title/entry/fix`), so nothing about notes is stored.
"""

import re
from collections.abc import Callable, Sequence

from cortex.base import fences, limits
from cortex.memory.facts import shortening
from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact, read_record_part
from cortex.memory.prompts.terms import SUBJECT_WORDS_MIN, TermCounter, TermReader
from cortex.memory.recall import ranks
from cortex.memory.updates import reading

# The sections below one heading are a note if they have at most this many bytes, or if the query is about that heading.
NOTE_BYTES_MAX = 4_000
NOTE_SECTIONS_MAX = 30
# A note is delivered with at most this many sections.
PARTS_MAX = 6
# A section is judged by this much of its beginning.
_JUDGED_CHARS = 2_000

# A list item that begins with a file or a link.
_REFERENCE = re.compile(r"\s*[-*+] [`*]*(?:\[|[\w./@-]*(?:/|\w\.[a-z]{1,4}\b))")
_PROSE_WORD = re.compile(r"[^\W\d_]{1,8}")


def read_note(
    sources: Sequence[FactSource], view: TimeView, section: Fact, query: str, offered: Sequence[Fact] = ()
) -> list[Fact]:
    """Return the note of a section that matches a query, with its substance first. `offered` are a server's facts."""
    reader = TermReader(query)
    asked = [term for term in reader.read_fact(query) if not term.everyday]
    counter = TermCounter(reader, asked)

    def find_asked(text: str) -> set[str]:
        return set(counter.count_terms(text))

    sections = _read_sections(sources, view, section, offered, find_asked)
    idle = find_idle_headers(sources, sections, query)
    sections = [fact for fact in sections if fact.id not in idle]
    if section.id in idle:
        matches = (fact for fact in sections if find_asked(fact.content))
        section = max(matches, key=lambda fact: (len(find_asked(fact.content)), len(fact.content)), default=section)
    if len(sections) < 2 or section.id in idle:
        return [section]
    in_title = find_asked(_find_common_title(sections))
    words = {fact.id: _count_statement_words(fact, lambda line: not find_asked(line) <= in_title) for fact in sections}
    fullest = max(sections, key=lambda fact: (_is_outcome(fact), words[fact.id]))
    # Every section begins with the title, so a query for the title matches the shortest one best.
    is_title_match = 2 * len(in_title) > len({term.key for term in asked}) and find_asked(section.content) <= in_title
    lead = section
    if (is_title_match or not words[section.id]) and words[fullest.id] and find_asked(fullest.content):
        lead = fullest
    # A fix follows its symptom, so reading goes on from the match.
    place = [fact.id for fact in sections].index(section.id)
    rest = [fact for fact in (*sections[place:], *sections[:place]) if fact.id != lead.id]
    rest.sort(key=lambda fact: (not _is_outcome(fact), not words[fact.id]))
    return [lead, *rest][:PARTS_MAX]


def _read_sections(
    sources: Sequence[FactSource],
    view: TimeView,
    section: Fact,
    offered: Sequence[Fact],
    find_asked: Callable[[str], set[str]],
) -> list[Fact]:
    """Return the sections below the outermost heading that makes a note, in the document's order."""
    document, _, anchor = str(section.key).partition("#")
    slugs = anchor.partition("~")[0].split("/")
    remote = [fact for fact in offered if fact.project == section.project and ranks.find_document(fact) == document]
    note = {section.id: section}
    for depth in reversed(range(len(slugs) + 1)):
        heading = f"{document}#{'/'.join(slugs[:depth])}"
        below = [fact for fact in remote if _is_below(str(fact.key), heading)]
        for source in sources:
            below += _read_below(source, view, section.project, heading)
        wider = {fact.id: fact for fact in below} | note
        if len(wider) > NOTE_SECTIONS_MAX:
            break
        is_short = sum(len(fact.content.encode()) for fact in wider.values()) <= NOTE_BYTES_MAX
        if not (is_short or len(find_asked(_find_common_title(list(wider.values())))) >= SUBJECT_WORDS_MIN):
            break
        note = wider
    return sorted(note.values(), key=ranks.read_line)


def _is_below(key: str, heading: str) -> bool:
    return key == heading or key.startswith(heading if heading.endswith("#") else f"{heading}/")


def _read_below(source: FactSource, view: TimeView, project: str, heading: str) -> list[Fact]:
    """Read a heading's own section and those below it. If they are too many for a note, read one too many."""
    below = heading if heading.endswith("#") else f"{heading}/"
    rows = (
        "project AS p CROSS JOIN revision AS r INDEXED BY revision_slot ON r.project_id = p.id"
        " WHERE p.name = :of_project AND r.key >= :heading AND r.key < :below || char(0x10ffff)"
        f" AND (r.key = :heading OR r.key >= :below) AND {ranks.IS_SECTION}"
    )
    bindings = {"of_project": project, "heading": heading, "below": below}
    return gated.select_facts(source, view, rows, bindings, f"LIMIT {NOTE_SECTIONS_MAX + 1}", limits.RECALL_FACT_CHARS)


def _is_outcome(section: Fact) -> bool:
    record = read_record_part(section)
    return record is not None and record.part == "outcome"


def _find_common_title(sections: Sequence[Fact]) -> str:
    return " > ".join(shortening.list_shared_headings(sections))


def find_idle_headers(sources: Sequence[FactSource], facts: Sequence[Fact], query: str) -> set[str]:
    """Return the ids of the headers that match no term of the query beyond those that the other facts match."""
    traits = reading.read_traits(sources, facts)
    headers = [fact for fact in facts if traits.get(fact.id) == reading.HEADER and not fact.pinned]
    if not headers:
        return set()
    reader = TermReader(query)
    counter = TermCounter(reader, reader.read_fact(query))
    answered = {term for fact in facts if fact not in headers for term in counter.count_terms(fact.content)}
    return {fact.id for fact in headers if answered.issuperset(counter.count_terms(fact.content))}


def _count_statement_words(section: Fact, is_wanted: Callable[[str], bool]) -> int:
    """Count a section's words, except those of questions and lists of files.

    A file counts if the query asks for it. Code counts as one word, so that it never outweighs an explanation.
    """
    body = section.content[shortening.describe_source(section).title_chars :][:_JUDGED_CHARS]
    words = 0
    has_code = False
    for line, is_code in fences.mark_code(body.split("\n")):
        has_code = has_code or is_code
        is_question = line.rstrip("\"'*_” ").endswith(("?", "\uff1f"))
        if not (is_code or is_question or (_REFERENCE.match(line) and not is_wanted(line))):
            words += len(_PROSE_WORD.findall(line))
    return words + has_code
