"""The parts of a decision record: its status and date, its decision, and the reasons that belong with the decision."""

import itertools
import re
import zlib
from collections import defaultdict
from collections.abc import Iterator, Sequence

from msgspec import Struct

from cortex.base import fences
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.documents.formats.notes import decision_languages as words
from cortex.documents.formats.notes import decisions
from cortex.documents.formats.notes.front_matter import Property, format_value
from cortex.documents.formats.notes.outline import NoteOutline
from cortex.documents.formats.notes.sections import Heading, NoteSection

_LINE_CHARS_MAX = 400
_STATUS_CHARS_MAX = 60
# A longer text below the title is an introduction rather than a remark on the record's status.
_REMARK_CHARS_MAX = 400
_REMARK_LINES_MAX = 20
_NAME = rf"(?P<status>{words.STATUS})|(?P<date>{words.DATE})"
_FIELD_NAME = compile_lazily(rf"(?i)[\W\d_]*+(?:{_NAME})(?: history)?[\W_]*+")
_FIELD = compile_lazily(rf"(?i)[\W_]*+(?:{_NAME})[*_ ]*+[:：|=–—-][*_: ]*+(?P<value>.*)")
_NEXT_FIELD = compile_lazily(rf"(?i) (?:[|·•] ?|(?=\*\*))(?=[*_]*+(?:{words.STATUS}|{words.DATE})[*_]*+ ?:)")
_DECISION = compile_lazily(
    rf"[\W\d]*+(?:the |our |final )?(?:{words.DECISION})(?: outcome| made| (?:and|&) \w++|:.*)?\W*+"
)
_REASON = compile_lazily(rf"[\W\d]*+(?:the )?(?:{words.REASON})(?:\W.{{0,40}})?")
_DETAILS = compile_lazily(r"meta ?(?:data)?|details|info(?:rmation)?|deciders|decision.makers|authors?")
_ACCEPTED = compile_lazily(rf"(?i)\W*+(?:{words.ACCEPTED})\b")
_DATE = compile_lazily(
    r"\d{4}[-/.年]\d\d?[-/.月]\d\d?日?|\d\d?[-/.]\d\d?[-/.]\d{4}|\d\d?(?:\.|st|nd|rd|th)? [^\W\d]{3,12}\.?,? \d{4}"
    r"|[^\W\d]{3,12}\.? \d\d?(?:st|nd|rd|th)?,? \d{4}"
)
# log4brains starts a file's name with the day.
_DATED_NAME = compile_lazily(r"(?:^|/)((?:19|20)\d\d-?\d\d-?\d\d)-[^/]+$")
_UNCHECKED = compile_lazily(r"[-*+] \[ \]")
_MARKUP = compile_lazily(r"~~.*?~~|[*`]|\[(?:[xX]|!\w++)\]|(?<!\w)_++|_++(?!\w)")
# Matches the end of a history such as "proposed → accepted".
_LATER_ACCEPTED = compile_lazily(rf"(?i).*(?:→|->|, then) *+((?:{words.ACCEPTED})\b.*)")
_BEFORE_DATE = compile_lazily(rf"(?i)\b(?:{words.PREPOSITIONS})\W*+$")
_TABLE_RULE = compile_lazily(r"[\s|:-]*+")


class DecisionRecord(Struct):
    """One decision. Sections are given by their index in the outline.

    The fact of the section `main` also gets the text of the `joined` sections, and that of `optional` ones if it stays
    short. `status` and `date` apply to all `members`.
    """

    main: int
    joined: list[int]
    optional: list[int]
    members: list[int]
    # The sections whose text is joined without their heading.
    unlabelled: list[int]
    # The properties that say no more than `status` and `date`.
    used_properties: list[Property]
    # The heading to put before the members' headings, if they are not nested under it.
    title: str = ""
    status: str = ""
    date: str = ""
    # The headings of the sections that `main` took in, with their marks. Its text has them without.
    headings: list[str] = []
    remarks: list[int] = []

    @property
    def caveat(self) -> str:
        """The status, unless the decision was accepted. A proposal must not read like a decision in force."""
        return "" if _ACCEPTED().match(self.status) else self.status


def take_records(name: str, outline: NoteOutline, properties: Sequence[Property]) -> list[DecisionRecord]:
    """Find a document's decisions, and blank out the lines that only give their status or date."""
    all_sections = outline.sections
    is_record = decisions.is_record(name, properties, all_sections)
    if not (is_record or any(decisions.is_about_decisions(section.path[-1:]) for section in all_sections)):
        return []
    children: defaultdict[tuple[Heading, ...], list[int]] = defaultdict(list)
    for index, section in enumerate(all_sections[1:], start=1):
        children[section.path[:-1]].append(index)
    tops = children[()]
    has_title = len(tops) == 1 and not _find_role(all_sections[tops[0]])
    records = []
    for index, section in enumerate(all_sections):
        is_whole = index == (tops[0] if has_title else 0)
        if _find_role(section) or (not index and has_title):
            continue
        if is_record or decisions.is_about_decisions(section.path):
            reader = _RecordReader(outline, index, children[section.path], is_whole=is_whole)
            if record := reader.read(properties if is_whole else ()):
                dated = _DATED_NAME().search(name) if is_whole else None
                record.date = record.date or (dated[1] if dated else "")
                records.append(record)
    return records


def assign_parts(name: str, all_sections: Sequence[NoteSection], records: Sequence[DecisionRecord]) -> dict[int, str]:
    """Map the index of each section of a record to `outcome` if it states what was decided, or else to `detail`."""
    parts: dict[int, str] = {}
    if decisions.is_template(name):
        return dict.fromkeys(range(len(all_sections)), "detail") if records or decisions.is_record_name(name) else {}
    has_title = sum(len(section.path) == 1 for section in all_sections) == 1
    if not records and has_title and decisions.is_numbered_record(name):
        named = [
            index
            for index, section in enumerate(all_sections[2:], start=2)
            if _is_decided(section) or decisions.announces_decision(section.path[-1].text)
        ]
        # A short record has its decision directly below the title.
        if outcomes := [index for index in named or [1] if all_sections[index].blocks]:
            parts = dict.fromkeys(range(len(all_sections)), "detail") | dict.fromkeys(outcomes, "outcome")
    for record in records:
        # A section with its own status, in a record that has a decision, is one of its options.
        is_option = record.main in parts and bool(record.caveat) and _find_role(all_sections[record.main]) != "decision"
        for index in record.members:
            parts[index] = "outcome" if _is_decided(all_sections[index]) else "detail"
        parts[record.main] = "detail" if is_option else "outcome"
    return parts


def find_outcome_label(section: NoteSection, body: str) -> str:
    """Return the start of the line that announces the outcome, if a record uses labels instead of headings."""
    if _find_role(section) == "decision":
        return ""
    for line, is_code in fences.mark_code(body.split("\n")):
        name, colon, _ = line[:_STATUS_CHARS_MAX].partition(":")
        if not (is_code or name.islower()) and _DECISION().fullmatch(_remove_markup(name).lower()):
            return name + (colon or "\n")
    return ""


def hash_remarks(record: DecisionRecord, index: int, section: NoteSection, text: str) -> list[int]:
    """Return `RecordPart.remarks` for a joined section. In any words, these lines may say that the decision is over."""
    if not (_find_role(section) == "status" or (index in record.unlabelled and len(text) <= _REMARK_CHARS_MAX)):
        return []
    lines = [line for line in text.split("\n") if line.strip()]
    lines[_REMARK_LINES_MAX:-_REMARK_LINES_MAX] = []
    remarks = [line for line in lines if not _DETAILS().fullmatch(_remove_markup(line).partition(":")[0].lower())]
    # Of a long list of changes, the newest is the first or the last.
    while len(remarks) > 2 and len("".join(remarks)) > _REMARK_CHARS_MAX:
        del remarks[len(remarks) // 2]
    return [zlib.crc32(line.encode(errors="replace")) for line in remarks]


def _is_decided(section: NoteSection) -> bool:
    """Check for "Decision: use X", for "Decisions", and for a section directly below the latter."""
    lists = (heading.text for heading in section.path[1:][-2:] if decisions.announces_decision(heading.text))
    return _find_role(section) == "decision" or any(map(decisions.mentions_several, lists))


def _find_role(section: NoteSection) -> str:
    heading = section.path[-1].text.lower()[:_LINE_CHARS_MAX] if section.path else ""
    if field := _FIELD_NAME().fullmatch(heading) or (re.search("[:：]", heading) and _FIELD().fullmatch(heading)):
        return "status" if field["status"] else "date"
    if _DECISION().fullmatch(heading) and not decisions.mentions_several(heading.partition(":")[0]):
        return "decision"
    return "reason" if _REASON().fullmatch(heading) else "details" if _DETAILS().fullmatch(heading) else ""


class _RecordReader:
    """Reads the section at `owner` as one decision. If it `is_whole` document, the text above it belongs to it."""

    def __init__(self, outline: NoteOutline, owner: int, children: Sequence[int], *, is_whole: bool) -> None:
        self._outline = outline
        self._owner = owner
        self._is_whole = is_whole
        self._roles = {index: _find_role(outline.sections[index]) for index in children}
        self._values = {"status": "", "date": ""}
        self._status_date = ""
        self._used_lines: set[int] = set()

    def read(self, properties: Sequence[Property]) -> DecisionRecord | None:
        all_sections = self._outline.sections
        roles = self._roles
        decided = self._select("decision")
        reasons = self._select("reason")
        own = list(dict.fromkeys((0, self._owner) if self._is_whole else (self._owner,)))
        title = ""
        if not self._owner and decided and not roles[1]:  # the title is a heading next to "Decision"
            own, title = [0, 1], all_sections[1].path[0].text
        candidates = (*properties, *(prop for index in own for prop in all_sections[index].details.properties))
        used_properties = [prop for prop in candidates if self._read_property(prop)]
        fields = self._select("status", "date", "details")
        for index in (*fields, *own):
            self._read_fields(all_sections[index], roles.get(index, ""))
        if not (decided or self._values["status"] or (self._is_whole and reasons and self._values["date"])):
            return None
        spans = {index: range(all_sections[index].start, all_sections[index].end) for index in fields}
        consumed = [index for index in fields if not self._used_lines.isdisjoint(spans[index])]
        for index in self._used_lines:
            self._outline.lines[index] = ""
        main = (decided or own[::-1])[0]
        if len(decided) > 1:  # "Decision: use X" and "Decision: drop Y" are separate decisions
            decided = []
            reasons = []
            main = own[-1]
        return DecisionRecord(
            main=main,
            joined=[index for index in (*reasons, *own, *fields) if index != main],
            optional=[inner for index in (*decided, *reasons) for inner in self._list_descendants(index)],
            members=[*own, *self._list_descendants(self._owner)],
            unlabelled=[*own, *consumed],
            used_properties=used_properties,
            title=title,
            status=self._values["status"],
            date=self._values["date"] or self._status_date,
        )

    def _read_property(self, prop: Property) -> bool:
        field = _FIELD_NAME().fullmatch(prop.name)
        return field is not None and self._set_value("status" if field["status"] else "date", format_value(prop.value))

    def _select(self, *roles: str) -> list[int]:
        return [index for index, role in self._roles.items() if role in roles]

    def _list_descendants(self, index: int) -> Iterator[int]:
        all_sections = self._outline.sections
        for inner in range(index + 1, len(all_sections)):
            if len(all_sections[inner].path) <= len(all_sections[index].path):
                return
            yield inner

    def _read_fields(self, section: NoteSection, role: str) -> None:
        lines = self._outline.lines
        filled = [at for at in range(section.start, section.end) if lines[at].strip() and at not in self._outline.code]
        if role not in self._values:
            mentions = decisions.find_prose_mentions([lines[at] for at in filled])
            filled = [at for place, at in enumerate(filled) if place not in mentions]
        labelled = [field for at in filled if (field := _FIELD().fullmatch(lines[at][:_LINE_CHARS_MAX]))]
        if role not in self._values and sum(field["status"] is not None for field in labelled) > 1:
            return  # a list of decisions, each with its own status
        # The name of the field whose value is expected in the next line.
        expected = role if role in self._values else ""
        if expected and (field := _FIELD().fullmatch(section.path[-1].text)) and field["value"]:
            self._set_value(expected, field["value"])
            expected = ""
        label: list[int] = []
        for index in filled:
            line = lines[index].strip()
            if role == "status" and _UNCHECKED().match(line):
                self._used_lines.add(index)
            if len(line) > _LINE_CHARS_MAX or index in self._used_lines or self._read_table(index, section.end):
                continue
            if (name := _FIELD_NAME().fullmatch(line)) and not expected:
                expected = "status" if name["status"] else "date"
                label = [index]
                continue
            fields = [_FIELD().fullmatch(part) for part in _NEXT_FIELD().split(line)]
            pairs = [("status" if each["status"] else "date", each["value"]) for each in fields if each]
            is_history = role == "status" and _ACCEPTED().match(_remove_markup(line))
            pairs = pairs or ([(expected or role, line)] if expected or is_history else [])
            if sum(self._set_value(*pair) for pair in pairs) == len(fields):
                self._used_lines.update((*label, index))
            expected = ""
            label = []
        self._remove_emptied_table(filled)

    def _read_table(self, index: int, end: int) -> bool:
        """Read a table that starts at this line, if it has a single row below a header that names the fields."""
        rows = [line.strip().strip("|") for line in self._outline.lines[index : min(index + 4, end)]]
        if len(rows) < 3 or "|" not in rows[1] or not _TABLE_RULE().fullmatch(rows[1]) or "|" in "".join(rows[3:]):
            return False
        cells = list(zip(rows[0].split("|"), rows[2].split("|"), strict=False))
        names = [_FIELD_NAME().fullmatch(name) for name, _ in cells]
        if not any(names) or (len(cells) == 2 and _FIELD_NAME().fullmatch(cells[0][1])):
            return False
        others = [
            f"{name.strip()}: {value.strip()}"
            for field, (name, value) in zip(names, cells, strict=True)
            if not (field and self._set_value("status" if field["status"] else "date", value))
        ]
        if self._values["status"]:
            self._outline.lines[index : index + 3] = ["; ".join(others), "", ""]
        return True

    def _remove_emptied_table(self, filled: Sequence[int]) -> None:
        """Remove the header of a table whose rows were all fields."""
        lines = self._outline.lines
        for _, group in itertools.groupby(
            enumerate(filled), key=lambda pair: (pair[1] - pair[0], "|" in lines[pair[1]])
        ):
            rows = [index for _, index in group]
            if len(rows) > 2 and _TABLE_RULE().fullmatch(lines[rows[1]]) and self._used_lines.issuperset(rows[2:]):
                self._used_lines.update(rows[:2])

    def _set_value(self, name: str, written: str) -> bool:
        """Record a field, and return whether the recorded value says all that the text does."""
        text = _remove_markup(written)
        later = _LATER_ACCEPTED().fullmatch(text)
        text = later[1] if later else text
        date = _DATE().search(text)
        rest = _BEFORE_DATE().sub("", text[: date.start()]) + text[date.end() :] if date else text
        rest = re.sub(r"^\W+|\W+$", "", rest)
        known = self._values[name]
        if known and not (name == "status" and _ACCEPTED().match(rest) and not _ACCEPTED().match(known)):
            return known.lower() == (text if name == "date" else rest).lower()
        if name == "date":
            self._values[name] = date[0] if date else text
            return date is not None and not re.search(r"[^\W\d]{4}", re.sub(r"\w+day", "", rest))  # a weekday or zone
        self._status_date = date[0] if date else ""
        is_plain = len(rest.split()) <= 2 and "](" not in rest and len(rest) <= _STATUS_CHARS_MAX
        first_clause = re.split(r"\]\(|[,;(]|\. ", rest)[0].replace("[", "")[:_STATUS_CHARS_MAX].strip()
        self._values[name] = rest if is_plain else first_clause
        return is_plain and not (known or later)


def _remove_markup(text: str) -> str:
    return " ".join(_MARKUP().sub("", text[:_LINE_CHARS_MAX]).split()).strip("|>- .")
