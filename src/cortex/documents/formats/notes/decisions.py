"""Detection of decision records that are no longer in force, based on their stated status."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.formats.notes import decision_languages as words
from cortex.documents.formats.notes.front_matter import Property, format_value
from cortex.documents.formats.notes.sections import Heading, NoteSection

FOLDER_NAMES = r"(?i:\.?adrs?|(?:[a-z]+[-_ ])?decisions|(?:[a-z]+[-_ ])?decision[-_ ](?:records?|logs?))"
SUFFIXES = r"(?:md|markdown|org|rst|adoc|asciidoc|html?)"

_LINE_CHARS_MAX = 400
# A field's name has at most this many words.
_FIELD_WORDS_MAX = 3
_RECORD_NAME = compile_lazily(rf"(?:^|[/:])(?:{FOLDER_NAMES}(?:/|\.{SUFFIXES}$)|(?i:adr)[-_ ]?\d|0\d{{3}}-[^/]+$)")
_INDEX_NAME = compile_lazily(rf"(?:^|[/:]){FOLDER_NAMES}/(?i:readme|_?index)\.{SUFFIXES}$")
_RECORD_TITLE = compile_lazily(r"\bADR[-_ ]?\d")
_ENDED_FOLDER = compile_lazily(rf"{FOLDER_NAMES}/({'|'.join(words.ENDED)})/")
_DECISION = compile_lazily(words.DECISION)
_DECISIONS = compile_lazily(words.DECISIONS)
_AGENT_FILE = compile_lazily(r"(?:^|[/:])(?:AGENTS|CLAUDE|GEMINI|MEMORY)(?:\.local)?\.md$")
_STATUS_HEADING = compile_lazily(rf"[\W\d]*+(?:{words.STATUS})(?:\W++(?:{words.STATUS}|history))?\W*+")
_STATUS_LINE = compile_lazily(rf"(?:^\W*+|[|·] ?)(?:{words.STATUS}) ?[:：|=–—-](.*)")
_DETAILS_HEADING = compile_lazily(r"(?i)meta ?(?:data)?|summary|details|info(?:rmation)?")
# Matches struck-out text, comments, link targets, unchecked boxes, emphasis and emoji codes.
_MARKUP = compile_lazily(r"~~.*?~~|<(del|s)>.*?</\1>|<[^<>]*>|\]\([^()]*\)|\[ \][^\[]*|\[x\]|\[!\w+\]|[*`]|:[a-z_]+:")
# Link text is ignored, because another record's title says nothing about this record's status.
_LINK_TEXT = compile_lazily(r"(?<=\w )\[[^\[\]]*\](?=\()")
_CLAUSE_END = compile_lazily(r"[,;(（，。→—–]|\. | - |->")
_LEAD = r"[\W\d]*+(?:(?:this|the|adr|decision|record|it|is|was|has|been|now|later|then|but|and|fully|note:) )*+"
_ACCEPTED = compile_lazily(rf"{_LEAD}(?:{words.ACCEPTED})")
_ENDED = {
    status: (compile_lazily(rf"{_LEAD}(?:{spaced})\b"), compile_lazily(unspaced))
    for status, (spaced, unspaced) in words.ENDED.items()
}
_AFTER_STATUS = compile_lazily(rf"\W*+(?:$|\d|adr|(?:{words.PREPOSITIONS})\b)")
# Matches an unfilled template field, such as "Superseded by: none".
_EMPTY_FIELD = compile_lazily(rf"(?:[ -](?:{words.PREPOSITIONS})|:)\W*+(?:$|(?:n/?a|no|none|nothing|false|tbd)\b)")
_BANNER = compile_lazily(r"\W*+(?:(?:note: )?this |\w+[\W\d]*+$)")
_PARTLY = compile_lazily(words.PARTLY)
_ENTRY = compile_lazily(r"\s*+(?:[-*+] |\d++[.)] |\|)")
# Matches the end of a sentence, and a word that technical prose mostly uses for other things.
_NOT_A_FIELD = compile_lazily(r"\w++[.,;)]++$|\W*+(?:current )?state\b")
# Matches headings about the practice of deciding, or about decisions that are made elsewhere.
_PRACTICE = compile_lazily(
    r"(?i)\bdecision[ -](?:making|tree|framework|matrix|guide|process|drivers|template)\b"
    r"|\b(?:related|linked|previous|future|open|pending|deferred) decisions?\b"
)
_NUMBERED_NAME = compile_lazily(rf"(?:^|[/:]){FOLDER_NAMES}/(?i:adr[-_ ]?)?\d[^/]*$")
_TEMPLATE_NAME = compile_lazily(rf"(?i)(?:^|[/:])(?:(?:m?adr|decision|0++|x++|n++)[-_ ]|_)*template\.{SUFFIXES}$")
_TITLE_MARK = compile_lazily(r"\[([^\[\]]+)\]|\(([^()]+)\)$|^(\w+):")


class EndedDecision(NamedTuple):
    """The status of a superseded, rejected or deprecated decision, and the line that states it."""

    status: str
    line: int


def mentions_decision(heading: str) -> bool:
    return _DECISION().search(heading.lower()) is not None


def mentions_several(heading: str) -> bool:
    return _DECISIONS().search(heading.lower()) is not None


def announces_decision(heading: str) -> bool:
    return mentions_decision(_PRACTICE().sub("", heading))


def is_numbered_record(name: str) -> bool:
    return _NUMBERED_NAME().search(name) is not None


def is_template(name: str) -> bool:
    return _TEMPLATE_NAME().search(name) is not None or ("/templates/" in name and is_record_name(name))


def is_index(name: str) -> bool:
    return _INDEX_NAME().search(name) is not None


def is_record_name(name: str) -> bool:
    return _RECORD_NAME().search(name) is not None


def was_in_force(properties: Sequence[Property], sections: Sequence[NoteSection], prose: Sequence[str]) -> bool:
    """Check whether a record was ever in force, meaning neither rejected nor merely proposed."""
    stated = list(_find_property_statuses(properties))
    for section in sections:
        if len(_find_owner_section(section.path)) <= 1:
            stated += _find_section_statuses(section, prose, is_top=len(section.path) <= 1)
    if ended := _resolve_status(stated):
        return ended.status != "rejected"
    texts = [text for _, text in stated]
    return any(map(_ACCEPTED().match, texts)) or not any(re.search(words.PROPOSED, text) for text in texts)


def find_ended(
    name: str, properties: Sequence[Property], sections: Sequence[NoteSection], prose: Sequence[str]
) -> dict[tuple[Heading, ...], EndedDecision]:
    """Return the decisions that are no longer in force, keyed by section path. The empty path is the whole document.

    A document with its own status is a single decision. Otherwise it is a log with one status per section. In ordinary
    notes, only text under a heading such as "Key decisions" is considered.
    """
    is_single = is_record(name, properties, sections)
    if not (is_single or any(is_about_decisions(section.path[-1:]) for section in sections)):
        return {}
    if folder := _ENDED_FOLDER().search(name):
        return {(): EndedDecision(folder[1], 1)}
    tops = [section.path for section in sections if len(section.path) == 1]
    # The first top-level heading is the title if it is the only one, or if a heading such as "Decision" is next to it.
    titled = len(tops) == 1 or any(_DECISION().fullmatch(top[0].text.lower()) for top in tops)
    title = tops[0] if titled else ()
    stated: dict[tuple[Heading, ...], list[tuple[int, str]]] = {(): list(_find_property_statuses(properties))}
    for section in sections:
        owner = _find_owner_section(section.path)
        if not (is_single or is_about_decisions(owner)):
            continue
        statuses = _find_section_statuses(section, prose, is_top=section.path in {(), title})
        stated.setdefault(() if owner == title else owner, []).extend(statuses)
    if is_index(name):
        stated[()] = []  # in an index of records, the status words are only a legend
    if ended := _resolve_status(stated[()]):
        return {(): ended}
    return {
        owner: ended
        for owner, lines in stated.items()
        # An accepted decision may list rejected options. They do not end the decision.
        if (ended := _resolve_status(lines)) and (not stated[()] or ended.status == "superseded")
    }


def is_record(name: str, properties: Sequence[Property], sections: Sequence[NoteSection]) -> bool:
    headings = [] if _AGENT_FILE().search(name) else [section.path[-1].text for section in sections if section.path]
    kinds = (format_value(each.value).lower() for each in properties if each.name.lower() in {"type", "tags"})
    return (
        is_record_name(name)
        or any(map(_RECORD_TITLE().search, headings))
        or any(mentions_decision(text) and not mentions_several(text) for text in headings)
        or any(mentions_decision(kind) or "adr" in kind.split(", ") for kind in kinds)
    )


def is_about_decisions(path: Sequence[Heading]) -> bool:
    return any(mentions_decision(heading.text) or _RECORD_TITLE().search(heading.text) for heading in path)


def _normalize(line: str) -> str:
    text = _LINK_TEXT().sub("adr]", line[:_LINE_CHARS_MAX].lower())
    return " ".join(_MARKUP().sub("", text).replace("_", " ").split())


def _find_owner_section(path: tuple[Heading, ...]) -> tuple[Heading, ...]:
    """Return the section that a status under these headings applies to."""
    while path:
        text = _normalize(path[-1].text)
        if not (_STATUS_HEADING().fullmatch(text) or _STATUS_LINE().match(text) or _DETAILS_HEADING().fullmatch(text)):
            break
        path = path[:-1]
    return path


def _find_property_statuses(properties: Iterable[Property]) -> Iterator[tuple[int, str]]:
    for prop in properties:
        name = _normalize(re.sub(r"By$", " by", prop.name))
        value = _normalize(format_value(prop.value))
        if _STATUS_HEADING().fullmatch(name):
            yield prop.line, value
        elif name == "title":
            yield from _find_title_statuses(prop.line, value)
        elif _read_status(field := name if prop.value is True else f"{name}: {value}"):
            yield prop.line, field


def _find_title_statuses(line: int, title: str) -> Iterator[tuple[int, str]]:
    return ((line, mark) for mark in map("".join, _TITLE_MARK().findall(title)) if _read_status(mark))


def _find_section_statuses(section: NoteSection, prose: Sequence[str], *, is_top: bool) -> Iterator[tuple[int, str]]:
    heading = _normalize(section.path[-1].text) if section.path else ""
    if labelled := _STATUS_LINE().match(heading):
        yield section.line, labelled[1]
    elif is_top or _RECORD_TITLE().search(heading.upper()):
        yield from _find_title_statuses(section.line, heading)
    yield from _find_property_statuses(each for each in section.details.properties if each.name != "title")
    all_status = _STATUS_HEADING().fullmatch(heading) is not None
    written = prose[section.start : section.end]
    in_prose = set() if all_status else find_prose_mentions(written)
    lines = ["text" if index in in_prose else _normalize(line) for index, line in enumerate(written)]
    # Several status labels with text between them indicate a list of decisions. Each has its own status.
    runs = groupby(_STATUS_LINE().match(line) is not None for line in lines if line)
    if all_status or sum(is_label for is_label, _ in runs) <= 1:
        yield from _find_line_statuses(section.start + 1, lines, all_status=all_status, is_top=is_top)


def find_prose_mentions(lines: Sequence[str]) -> set[int]:
    """Return the indexes of the lines that look like a status, but belong to the text below a section's head.

    A log often ends an entry with its status, so a field such as "Status: Rejected" counts if no text leads into it.
    """
    mentions = set()
    is_head = True
    is_introduced = False
    for index, line in enumerate(lines):
        text = _normalize(line)
        if not text:
            continue
        is_entry = _ENTRY().match(line) is not None
        if _STATUS_HEADING().fullmatch(text) or _STATUS_LINE().search(text):
            is_explicit = not (line.lstrip()[0].islower() or _NOT_A_FIELD().match(text) or (is_entry and is_introduced))
            if not (is_head or is_explicit):
                mentions.add(index)
        elif len(text.partition(":")[0].split()) > _FIELD_WORDS_MAX and not text.startswith("|"):
            is_head = False
            is_introduced = is_introduced if is_entry else text.endswith(":")
    return mentions


def _find_line_statuses(
    first: int, lines: Sequence[str], *, all_status: bool, is_top: bool
) -> Iterator[tuple[int, str]]:
    after_label = False
    for index, line in enumerate(lines):
        if not line:
            continue
        value = _find_table_status(lines[index : index + 4])
        if value is None and (labelled := _STATUS_LINE().search(line)):
            value = labelled[1]
        if value is None and (all_status or after_label or (is_top and _is_banner(line))):
            value = line
        after_label = _STATUS_HEADING().fullmatch(line) is not None
        if value:
            yield first + index, value


def _is_banner(line: str) -> bool:
    """Check whether a line is an unlabelled status banner. "Deprecated in Java 9, it has to go" is not."""
    status = None if re.match(r"\W*+\d", line) else _read_status(line)  # numbered lines list other records
    return status == "superseded" or (status is not None and _BANNER().match(line) is not None)


def _find_table_status(rows: Sequence[str]) -> str | None:
    """Return the status from a table with a single row. A longer table lists other decisions."""
    if len(rows) < 3 or "|" not in rows[1] or rows[1].strip("|:- ") or "|" in "".join(rows[3:]):
        return None
    header = rows[0].split("|")
    cells = rows[2].split("|")
    if any(map(_read_status, header)):
        return None
    return next((cell for name, cell in zip(header, cells, strict=False) if _STATUS_HEADING().fullmatch(name)), None)


def _resolve_status(lines: Sequence[tuple[int, str]]) -> EndedDecision | None:
    """Return the final status in a status history. A later "accepted" undoes "rejected" but not "superseded"."""
    ended = None
    for index, (number, line) in enumerate(lines):
        clauses = _CLAUSE_END().split(line)
        if _PARTLY().search(line):
            continue
        if len(set(filter(None, map(_read_status, clauses)))) > 1 and "," in line:
            del clauses[1:]  # a template lists the possible statuses
        for place, clause in enumerate(clauses):
            if status := _read_status(clause, is_first=index == place == 0):
                ended = EndedDecision(status, number)
            elif ended and ended.status == "rejected" and place == 0 and _ACCEPTED().match(clause):
                ended = None
    return ended


def _read_status(clause: str, *, is_first: bool = False) -> str | None:
    """Return the status in a clause if it ends a decision. With `is_first`, any text may follow the status word."""
    for status, (spaced, unspaced) in _ENDED.items():
        if unspaced().search(re.sub(r"^\W+", "", clause)):
            return status
        match = spaced().match(clause)
        if match and not _EMPTY_FIELD().match(clause, match.end()):
            return status if is_first or _AFTER_STATUS().match(clause, match.end()) else None
    return None
