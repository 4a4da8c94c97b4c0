"""Decision records: which of them are no longer in force, by the status that they state."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.importers.notes import decision_languages as words
from cortex.importers.notes.front_matter import Property, value_text
from cortex.importers.notes.sections import Heading, NoteSection

FOLDER_NAMES = r"(?i:\.?adrs?|(?:[a-z]+[-_ ])?decisions|(?:[a-z]+[-_ ])?decision[-_ ](?:records?|logs?))"

_LINE_CHARS_MAX = 400
_RECORD_NAME = compile_lazily(rf"(?:^|[/:])(?:{FOLDER_NAMES}(?:/|\.md$)|(?i:adr)[-_ ]?\d|0\d{{3}}-[^/]+$)")
_INDEX_NAME = compile_lazily(rf"(?:^|[/:]){FOLDER_NAMES}/(?i:readme|_?index)\.md$")
_RECORD_TITLE = compile_lazily(r"\bADR[-_ ]?\d")
_ENDED_FOLDER = compile_lazily(rf"{FOLDER_NAMES}/({'|'.join(words.ENDED)})/")
_DECISION = compile_lazily(words.DECISION)
_DECISIONS = compile_lazily(words.DECISIONS)
_AGENT_FILE = compile_lazily(r"(?:^|[/:])(?:AGENTS|CLAUDE|GEMINI|MEMORY)(?:\.local)?\.md$")
_STATUS_HEADING = compile_lazily(rf"[\W\d]*+(?:{words.STATUS})(?:\W++(?:{words.STATUS}|history))?\W*+")
_STATUS_LINE = compile_lazily(rf"(?:^\W*+|[|·] ?)(?:{words.STATUS}) ?[:：|=–—-](.*)")
_DETAILS_HEADING = compile_lazily(r"(?i)meta ?(?:data)?|summary|details|info(?:rmation)?")
# Struck text, comments, the targets of links, an unchecked box, emphasis, emoji codes.
_MARKUP = compile_lazily(r"~~.*?~~|<(del|s)>.*?</\1>|<[^<>]*>|\]\([^()]*\)|\[ \][^\[]*|\[x\]|\[!\w+\]|[*`]|:[a-z_]+:")
# The title of another record says nothing about this one.
_LINK_TEXT = compile_lazily(r"(?<=\w )\[[^\[\]]*\](?=\()")
_CLAUSE_END = compile_lazily(r"[,;(（，。→—–]|\. | - |->")
_LEAD = r"[\W\d]*+(?:(?:this|the|adr|decision|record|it|is|was|has|been|now|later|then|but|and|fully|note:) |(?!))*+"
_ACCEPTED = compile_lazily(rf"{_LEAD}(?:{words.ACCEPTED})")
_ENDED = {
    status: (compile_lazily(rf"{_LEAD}(?:{spaced})\b"), compile_lazily(unspaced))
    for status, (spaced, unspaced) in words.ENDED.items()
}
_AFTER_STATUS = compile_lazily(rf"\W*+(?:$|\d|adr|(?:{words.PREPOSITIONS})\b)")
# A field of a template that was not filled in: "Superseded by: none".
_EMPTY_FIELD = compile_lazily(rf"(?:[ -](?:{words.PREPOSITIONS})|:)\W*+(?:$|(?:n/?a|no|none|nothing|false|tbd)\b)")
_BANNER = compile_lazily(r"\W*+(?:(?:note: )?this |\w+[\W\d]*+$)")
_PARTLY = compile_lazily(words.PARTLY)
_TITLE_MARK = compile_lazily(r"\[([^\[\]]+)\]|\(([^()]+)\)$|^(\w+):")


class EndedDecision(NamedTuple):
    """Superseded, rejected or deprecated, and the line that says so."""

    status: str
    line: int


def names_decision(heading: str) -> bool:
    """Whether a heading speaks of decisions."""
    return _DECISION().search(heading.lower()) is not None


def is_record_name(name: str) -> bool:
    """Whether a file is a decision record by its folder or its name."""
    return _RECORD_NAME().search(name) is not None


def took_effect(properties: Sequence[Property], sections: Sequence[NoteSection], prose: Sequence[str]) -> bool:
    """Whether a record is or once was in force: it is neither rejected nor only proposed."""
    stated = list(_property_statuses(properties))
    for section in sections:
        if len(_owner(section.path)) <= 1:
            stated += _section_statuses(section, prose, is_top=len(section.path) <= 1)
    if ended := _judge(stated):
        return ended.status != "rejected"
    texts = [text for _, text in stated]
    return any(map(_ACCEPTED().match, texts)) or not any(re.search(words.PROPOSED, text) for text in texts)


def find_ended(
    name: str, properties: Sequence[Property], sections: Sequence[NoteSection], prose: Sequence[str]
) -> dict[tuple[Heading, ...], EndedDecision]:
    """The decisions that are not in force, by the path of their section. The empty path is the whole document.

    A document with a status of its own is one decision. Without one it is a log, with a status for each section.
    In other notes with a heading such as "Key decisions", the text outside of it states no status of a decision.
    """
    is_record = _is_record(name, properties, sections)
    if not (is_record or any(_is_about_decisions(section.path[-1:]) for section in sections)):
        return {}
    if folder := _ENDED_FOLDER().search(name):
        return {(): EndedDecision(folder[1], 1)}
    tops = [section.path for section in sections if len(section.path) == 1]
    # The first heading is the title if it stands alone, or beside the parts of one record, such as "Decision".
    titled = len(tops) == 1 or any(_DECISION().fullmatch(top[0].text.lower()) for top in tops)
    title = tops[0] if titled else ()
    stated: dict[tuple[Heading, ...], list[tuple[int, str]]] = {(): list(_property_statuses(properties))}
    for section in sections:
        owner = _owner(section.path)
        if not (is_record or _is_about_decisions(owner)):
            continue
        found = _section_statuses(section, prose, is_top=section.path in {(), title})
        stated.setdefault(() if owner == title else owner, []).extend(found)
    if _INDEX_NAME().search(name):
        stated[()] = []  # it explains the statuses that the records beside it can have
    if ended := _judge(stated[()]):
        return {(): ended}
    return {
        owner: ended
        for owner, lines in stated.items()
        # A rejected option is part of the reasons for an accepted decision.
        if (ended := _judge(lines)) and (not stated[()] or ended.status == "superseded")
    }


def _is_record(name: str, properties: Sequence[Property], sections: Sequence[NoteSection]) -> bool:
    headings = [] if _AGENT_FILE().search(name) else [section.path[-1].text for section in sections if section.path]
    kinds = (value_text(each.value).lower() for each in properties if each.name.lower() in {"type", "tags"})
    return (
        is_record_name(name)
        or any(map(_RECORD_TITLE().search, headings))
        or any(names_decision(text) and not _DECISIONS().search(text.lower()) for text in headings)
        or any(names_decision(kind) or "adr" in kind.split(", ") for kind in kinds)
    )


def _is_about_decisions(path: Sequence[Heading]) -> bool:
    return any(names_decision(heading.text) or _RECORD_TITLE().search(heading.text) for heading in path)


def _normalize(line: str) -> str:
    text = _LINK_TEXT().sub("adr]", line[:_LINE_CHARS_MAX].lower())
    return " ".join(_MARKUP().sub("", text).replace("_", " ").split())


def _owner(path: tuple[Heading, ...]) -> tuple[Heading, ...]:
    """The section that a status below these headings is about."""
    while path:
        text = _normalize(path[-1].text)
        if not (_STATUS_HEADING().fullmatch(text) or _STATUS_LINE().match(text) or _DETAILS_HEADING().fullmatch(text)):
            break
        path = path[:-1]
    return path


def _property_statuses(properties: Iterable[Property]) -> Iterator[tuple[int, str]]:
    for each in properties:
        name, value = _normalize(re.sub(r"By$", " by", each.name)), _normalize(value_text(each.value))
        if _STATUS_HEADING().fullmatch(name):
            yield each.line, value
        elif name == "title":
            yield from _title_statuses(each.line, value)
        elif _read_status(field := name if each.value is True else f"{name}: {value}"):
            yield each.line, field


def _title_statuses(line: int, title: str) -> Iterator[tuple[int, str]]:
    return ((line, mark) for mark in map("".join, _TITLE_MARK().findall(title)) if _read_status(mark))


def _section_statuses(section: NoteSection, prose: Sequence[str], *, is_top: bool) -> Iterator[tuple[int, str]]:
    heading = _normalize(section.path[-1].text) if section.path else ""
    if labelled := _STATUS_LINE().match(heading):
        yield section.line, labelled[1]
    elif is_top or _RECORD_TITLE().search(heading.upper()):
        yield from _title_statuses(section.line, heading)
    all_status = _STATUS_HEADING().fullmatch(heading) is not None
    lines = [_normalize(line) for line in blank_comments(prose[section.start : section.end])]
    # With text between its labels the section lists decisions, and the status of one does not end the others.
    runs = groupby(_STATUS_LINE().match(line) is not None for line in lines if line)
    if all_status or sum(is_label for is_label, _ in runs) <= 1:
        yield from _line_statuses(section.start + 1, lines, all_status=all_status, is_top=is_top)


def _line_statuses(first: int, lines: Sequence[str], *, all_status: bool, is_top: bool) -> Iterator[tuple[int, str]]:
    after_label = False
    for index, line in enumerate(lines):
        if not line:
            continue
        value = _column_status(lines[index : index + 4])
        if value is None and (labelled := _STATUS_LINE().search(line)):
            value = labelled[1]
        if value is None and (all_status or after_label or (is_top and _is_banner(line))):
            value = line
        after_label = _STATUS_HEADING().fullmatch(line) is not None
        if value:
            yield first + index, value


def _is_banner(line: str) -> bool:
    """Whether a line below the title states a status without a label. "Deprecated in Java 9, it has to go" does not."""
    status = None if re.match(r"\W*+\d", line) else _read_status(line)  # not a row in a list of records
    return status == "superseded" or (status is not None and _BANNER().match(line) is not None)


def blank_comments(lines: Iterable[str]) -> Iterator[str]:
    """The lines without HTML comments, in which templates list the possible statuses."""
    inside = False
    for line in lines:
        yield "" if inside else line.partition("<!--")[0]
        inside = (inside or "<!--" in line) and "-->" not in line


def _column_status(rows: Sequence[str]) -> str | None:
    """The status in a table of a header and one row. A table of more rows lists other decisions."""
    if len(rows) < 3 or "|" not in rows[1] or rows[1].strip("|:- ") or "|" in "".join(rows[3:]):
        return None
    header, cells = rows[0].split("|"), rows[2].split("|")
    if any(map(_read_status, header)):
        return None
    return next((cell for name, cell in zip(header, cells, strict=False) if _STATUS_HEADING().fullmatch(name)), None)


def _judge(lines: Sequence[tuple[int, str]]) -> EndedDecision | None:
    """What a history of statuses comes to. A rejected decision can be accepted later; a superseded one stays so."""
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
    """The ended status that a clause states. The first words of a status field count whatever follows them."""
    for status, (spaced, unspaced) in _ENDED.items():
        if unspaced().search(re.sub(r"^\W+", "", clause)):
            return status
        found = spaced().match(clause)
        if found and not _EMPTY_FIELD().match(clause, found.end()):
            return status if is_first or _AFTER_STATUS().match(clause, found.end()) else None
    return None
