"""Notes in Markdown or another markup. Each section with text becomes a fact keyed `name#title/section`.

A re-import therefore updates it. Comments and generated text are never imported.
"""

import hashlib
import importlib
import itertools
import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote

from msgspec import Struct, structs

from cortex.base import limits, times
from cortex.base.sensitive import credentials
from cortex.documents.formats import dates, file_kinds
from cortex.documents.formats.items import (
    Entry,
    Item,
    Notice,
    Passage,
    ReadOptions,
    Skip,
    SkippedEntry,
    check_text_item,
    sanitize_label,
)
from cortex.documents.formats.notes import decision_parts, decisions, link_secrets, sections
from cortex.documents.formats.notes.decision_parts import DecisionRecord
from cortex.documents.formats.notes.front_matter import Property, format_value
from cortex.documents.formats.notes.outline import NoteOutline, parse_markdown, read_lines, read_markdown
from cortex.documents.formats.notes.properties import FACT_TYPES, NoteProperties, format_property
from cortex.documents.formats.notes.sections import Heading, NoteSection
from cortex.errors import Invalid
from cortex.ledger.fact_fields import RECORD_META_KEY

# The module in `markup` that reads each format other than Markdown. It is imported only when needed.
_MARKUP_MODULES = {
    "org": "cortex.documents.formats.markup.org",
    "rst": "cortex.documents.formats.markup.rst",
    "asciidoc": "cortex.documents.formats.markup.asciidoc",
    "html": "cortex.documents.formats.markup.web_articles",
    "html-full": "cortex.documents.formats.markup.html_pages",
    "logseq": "cortex.documents.formats.markup.logseq",
    "notion": "cortex.documents.formats.markup.notion",
}
# The formats whose facts are sections of a document.
FORMATS = frozenset({"markdown", "obsidian", "decisions", *_MARKUP_MODULES})

# A decision's fact takes in the subsections of the decision and its reasons up to this size.
_DECISION_CHARS_MAX = 8_000
# A briefing reads no further into a text with its title, so a remark that would end later comes first instead.
_REMARK_END_MAX = limits.RECALL_FACT_CHARS - 1_000
_HEADINGS_CHARS_MAX = 2_000
# The graph stores at most 64 entity names per fact, so extra links go into separate facts.
_LINKS_PER_FACT = 48
_SUFFIX_CHARS = 24
# A heading of this length says something by itself, even if only a picture follows.
_STATEMENT_WORDS_MIN = 4
_RULE_FILES = frozenset({"AGENTS", "CLAUDE", "GEMINI"})
_FILE_IMPORT = re.compile(r"@\S+\.(?:md|txt)")

LINKS_TO = "links_to"

_CODE_SPAN = re.compile(r"``[^\n]{1,500}?``|`[^`\n]*+`")
_WIKI_LINK = re.compile(r"(?<!\\)\[\[([^\[\]\n]{1,400}+)\]\](?!\()")
_FILE_LINK = re.compile(r"\]\(<?([^():<>\n#]{1,400}\.md)[#>)]")
_AFTER_TARGET = re.compile(r"\\?[|#^]")
_ATTACHMENT = re.compile(
    r"\.(?:png|jpe?g|gif|svg|webp|avif|bmp|pdf|mp[34]|m4a|wav|ogg|mov|webm|base|canvas)$", re.IGNORECASE
)
# Matches Dataview's `owner:: [[Ann]]` and `- depends_on [[Billing]]`. In basic-memory, any prefix is the predicate.
_NAMED_LINK = re.compile(r"\s*+(?:[-*+] )?(\w[\w -]{0,40}(?=::)|[a-z]{1,20}(?:_[a-z]{1,20}){1,4})(?:::)? *\[\[")
_RELATION = re.compile(r"\s*+[-*+] \"?(\w[\w -]{0,40}?)\"?:? \[\[[^\[\]]*+\]\](?: \(.*\))?\s*$")
_TAG = re.compile(r"(?<!\S)#(\w[\w/-]*+)")
_LONG_TAG = re.compile(r"(?<!\S)#\[\[([^\[\]\n]++)\]\]")
_NUMBER_OR_COLOUR = re.compile(r"[\d/-]+|(?=.*\d)(?:[0-9a-fA-F]{3}){1,2}")
# A Markdown image with a description says something, so only one without counts.
_EMBED = re.compile(r"!\[\[[^\[\]\n]{1,400}+\]\]|!\[\]\([^()\n]{1,2000}+\)")
_OBSERVATION = re.compile(r"[-*+] \[(\w[\w /-]{1,63})\] +\S")


class NoteLink(NamedTuple):
    """A link to the note named `target`."""

    predicate: str
    target: str


def _find_links(lines: Iterable[str], *, vault: bool = False, basic_memory: bool = False) -> Iterator[NoteLink]:
    """Yield the `[[links]]` outside code spans. In a vault, Markdown links to notes count too."""
    for written in lines:
        if "]" not in written:
            continue
        line = _CODE_SPAN.sub("", written)
        named = _NAMED_LINK.match(line) or (_RELATION.match(line) if basic_memory else None)
        targets = [*_WIKI_LINK.findall(line), *map(unquote, _FILE_LINK.findall(line) if vault else ())]
        for target in targets:
            name = _AFTER_TARGET.split(target)[0].rpartition("/")[2].strip().removesuffix(".md")
            if name and not _ATTACHMENT.search(name):
                yield NoteLink(named[1].strip() if named else LINKS_TO, name)


def has_only_attachments(text: str) -> bool:
    """Check whether a text only embeds files. An embedded note is a link, which the graph needs."""
    rest, count = _EMBED.subn("", text)
    return count > 0 and not rest.strip(" \t\n-*+>") and not any(_find_links([text], vault=True))


def _find_property_links(properties: Iterable[Property]) -> Iterator[NoteLink]:
    for prop in properties:
        for link in _find_links([format_value(prop.value)]):
            yield NoteLink(prop.name[: limits.TYPE_CHARS_MAX], link.target)


def _find_tags(lines: Iterable[str]) -> list[str]:
    tags = (tag for line in lines if "#" in line for tag in _find_line_tags(_CODE_SPAN.sub("", line)))
    return [tag for tag in tags if not _NUMBER_OR_COLOUR.fullmatch(tag)]


def _find_line_tags(line: str) -> list[str]:
    return [*_TAG.findall(line), *_LONG_TAG.findall(line)]


def _parse_observation_category(line: str) -> str | None:
    match = _OBSERVATION.match(line)
    return match[1].strip() if match else None


class FormerPart(NamedTuple):
    """A fact as earlier Cortex versions read it, and the numbers of its lines in the file."""

    item: Item
    lines: range
    # The text of a section without its headings.
    body: str = ""


class _Part(Struct, frozen=True):
    """The part of a section that becomes one fact. `suffix` makes its fact key unique within the section."""

    line: int
    body: str
    suffix: str = ""
    links: tuple[NoteLink, ...] = ()
    tags: tuple[str, ...] = ()
    category: str = ""
    title: str = ""


def read(
    path: Path, name: str, options: ReadOptions, form: str = "markdown", withheld: Sequence[FormerPart] = ()
) -> Iterator[Entry]:
    """Read a document in one of `FORMATS`. In an Obsidian note, the file name is the title and `#words` are tags.

    The text of the `withheld` parts is left out.
    """
    note = _Note(path, name, options, form, read_outline(path, name, options, form))
    note.withhold(withheld)
    yield from note.read_entries()


def list_unabridged(
    path: Path, name: str, options: ReadOptions, form: str, withheld: Sequence[FormerPart]
) -> list[Item]:
    """Read a document without masking its links, reducing it to its article or splitting its long sections."""
    options = structs.replace(options, allow_secret=True)
    outline = read_outline(path, name, options, "html-full" if form == "html" else form)
    note = _Note(path, name, options, form, outline)
    note.withhold(withheld)
    return [entry for entry in note.read_entries(split_long=False) if isinstance(entry, Item)]


def list_former_splits(path: Path, name: str, options: ReadOptions, form: str) -> list[Item]:
    """Read a document, and split its long sections where earlier Cortex versions did."""
    note = _Note(path, name, options, form, read_outline(path, name, options, form))
    note.splits_anywhere = True
    return [entry for entry in note.read_entries() if isinstance(entry, Item)]


def may_be_abridged(item: Item, form: str) -> bool:
    """Check whether `list_unabridged` could read an item's section differently."""
    return form == "html" or item.key != item.source or link_secrets.MASK in item.content


def list_former_sections(path: Path, name: str, options: ReadOptions, form: str) -> list[FormerPart]:
    """Read a file as plain Markdown, with its comments and with a fact for every section."""
    outline = parse_markdown(read_lines(path, options), keep_hidden=True)
    return list(_Note(path, name, options, form, outline, is_former=True).list_parts())


def read_outline(path: Path, name: str, options: ReadOptions, form: str | None = None) -> NoteOutline:
    """Parse a document. Without a format, its suffix decides."""
    form = form or file_kinds.find_document_format(path.name)
    if form not in _MARKUP_MODULES:
        return read_markdown(path, options, vault=form == "obsidian")
    outline: NoteOutline = importlib.import_module(_MARKUP_MODULES[form]).read_outline(path, name, options)
    return outline


def read_decisions(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    return filter_decisions(read(path, name, options))


def filter_decisions(entries: Iterable[Entry]) -> Iterator[Entry]:
    others = []
    for entry in entries:
        if isinstance(entry, Item) and not _is_about_decision(entry):
            others.append(entry)
        else:
            yield entry
    if others:
        keys = tuple(str(item.key) for item in others)
        yield SkippedEntry("the other sections", "their headings do not mention a decision", loss=False, keys=keys)


def _is_about_decision(item: Item) -> bool:
    return item.type == "decision" or any(map(decisions.mentions_decision, (item.meta or {}).get("path", ())))


def read_ended_status(path: Path) -> str | None:
    """Return the status of a decision record that is no longer in force, or None for any other document."""
    name = path.as_posix()
    options = ReadOptions()
    ended = _Note(path, name, options, None, read_outline(path, name, options)).ended.get(())
    return ended.status if ended else None


class _Note:
    """A parsed document."""

    def __init__(
        self,
        path: Path,
        name: str,
        options: ReadOptions,
        form: str | None,
        outline: NoteOutline,
        *,
        is_former: bool = False,
    ) -> None:
        self._name = name
        self._vault = form in {"obsidian", "logseq"}
        self._outline = outline
        self._lines = outline.lines
        self._sections = outline.sections
        self._code = outline.code
        self._front = NoteProperties(outline.properties)
        self._prose = outline.list_prose()
        # Static site generators also use permalinks, but theirs begin with a slash.
        self._basic_memory = form not in _MARKUP_MODULES and (
            self._front.get_text("permalink")[:1] not in {"", "/"}
            or any(heading.slug == "observations" for section in self._sections for heading in section.path[-1:])
        )
        self._stem = path.stem.encode(errors="replace").decode()
        named_by_file = self._stem if self._vault and self._stem not in _RULE_FILES else ""
        self._title = self._front.title or outline.title or named_by_file
        if form == "logseq":  # there, `name::` is an ordinary property
            self._title = self._front.get_text("title") or outline.title
        # The name by which other notes link to this one.
        page_name = self._title.rpartition("/")[2] if form in {"logseq", "notion"} else self._stem
        self._subject = (self._basic_memory and self._front.title) or page_name or self._stem
        self.ended = decisions.find_ended(name, self._front.safe, self._sections, self._prose)
        self._records = [] if is_former else decision_parts.take_records(name, outline, self._front.safe)
        # Inner records come later, so each section gets the nearest one.
        self._record_of = {index: record for record in self._records for index in record.members}
        self._record_parts = decision_parts.assign_parts(name, self._sections, self._records)
        # A day means the same time on every machine, so that a shared file has the same facts everywhere.
        self._dates = dates.DateReader(options, zone=UTC)
        self._date_faults: dict[str, Notice] = {}
        self._withheld_keys: set[str | None] = set()
        self._withheld_sections: set[int] = set()
        self.splits_anywhere = False

    def list_parts(self) -> Iterator[FormerPart]:
        for index, section in enumerate(self._sections):
            for part in self._collect_parts(section, split_long=False):
                end = section.end + 1 if not section.path else part.line + part.body.count("\n") + 1
                yield FormerPart(self._build_item(index, part, []), range(part.line, end), part.body)

    def withhold(self, parts: Sequence[FormerPart]) -> None:
        self._withheld_keys = {part.item.key for part in parts}
        numbers = {number for part in parts for number in part.lines}
        for index, section in enumerate(self._sections if parts else ()):
            for at in range(max(0, section.line - 1), section.end):
                if self._outline.numbers[at] in numbers:
                    self._lines[at] = ""
                    self._withheld_sections.add(index)
        if f"{self._name}#" in self._withheld_keys:  # the properties were a part of that fact
            self._withheld_sections.add(0)

    def read_entries(self, *, split_long: bool = True) -> Iterator[Entry]:
        yield from self._outline.remarks
        yield from (Passage(f"line {self._outline.locate(each.line)}") for each in self._front.empty)
        # A decision and its reasons form one fact, so the sections of a record are not split.
        parts = [
            self._collect_parts(section, split_long=split_long and index not in self._record_of)
            for index, section in enumerate(self._sections)
        ]
        parts[0] = [] if f"{self._name}#" in self._withheld_keys and len(parts[0]) == 1 else parts[0]
        absorbed = {index for record in self._records for index in self._join_decision(record, parts)}
        anchors = {sections.format_anchor(each.path) for each, some in zip(self._sections, parts, strict=True) if some}
        yield from (Passage("line 1", f"{self._name}#{each}") for each in self._outline.hidden if each not in anchors)
        for owner, group in itertools.groupby(range(len(parts)), key=self._find_ended_section):
            entries = (entry for at in group for entry in self._read_section(at, parts[at], is_absorbed=at in absorbed))
            if owner is None:
                yield from map(_check_entry, entries)
                continue
            status, line = self.ended[owner]
            # An empty key selects the whole document. This also ends the facts of sections that were removed earlier.
            keys = tuple(filter(None, map(_get_key, entries))) if owner else ("",)
            place = _describe_path(owner) if owner else "the whole record"
            where = sanitize_label(f"line {self._outline.locate(line)} ({place})")
            yield SkippedEntry(where, f"its decision is {status}", loss=False, keys=keys, end=True)
        yield from self._date_faults.values()

    def _find_ended_section(self, index: int) -> tuple[Heading, ...] | None:
        path = self._sections[index].path
        return next((path[:depth] for depth in range(len(path) + 1) if path[:depth] in self.ended), None)

    def _collect_parts(self, section: NoteSection, *, split_long: bool) -> list[_Part]:
        observations = list(self._take_observations(section)) if self._basic_memory else []
        bodies = list(sections.split_body(section, self._lines))
        if split_long:
            bodies = [
                piece for line, body in bodies for piece in sections.split(line, body, anywhere=self.splits_anywhere)
            ]
        parts = [
            self._build_part(section, line, body, "" if number == 1 else f"~{number}")
            for number, (line, body) in enumerate(bodies, start=1)
        ]
        return [*(parts if section.path else self._add_properties(parts)), *observations]

    def _join_decision(self, record: DecisionRecord, parts: list[list[_Part]]) -> Iterator[int]:
        """Move the text of a decision's reasons into its own first part. Yield the sections that it took in."""
        own = [part for part in parts[record.main][:1] if not part.suffix]
        main = own[0] if own else _Part(self._sections[record.main].line or 1, "")
        depth = len(self._sections[record.main].path)
        inside = [
            index for index in record.optional if self._sections[index].path[:depth] == self._sections[record.main].path
        ]
        optional = set(record.optional)
        for index in dict.fromkeys((*inside, *record.joined, *record.optional)):
            section = self._sections[index]
            first = [part for part in parts[index][:1] if not part.suffix]
            if self._record_of[index] is not record or self._find_ended_section(index) is not None:
                continue
            heading = "" if index in record.unlabelled else section.path[-1].text
            body = first[0].body if first else ""
            text = _join_label(heading, body) if body or index in optional else ""
            remarks = decision_parts.hash_remarks(record, index, section, text)
            chars_max = _DECISION_CHARS_MAX if index in optional else sections.IMPORT_SECTION_BYTES_MAX // 2
            chars_max = 0 if record.main in self._withheld_sections and not own else chars_max
            # A section with a secret stays apart, so that it cannot block the decision.
            if text and (len(main.body) + len(text) > chars_max or credentials.find(text)):
                continue
            is_first = remarks and len(main.body) + len(text) > _REMARK_END_MAX
            joined = f"{text}\n\n{main.body}" if is_first else f"{main.body}\n\n{text}"
            main = structs.replace(main, body=joined.strip("\n"))
            record.remarks += remarks
            if heading and text and len("".join(record.headings)) < _HEADINGS_CHARS_MAX:
                record.headings.append(f"{'#' * section.path[-1].level} {heading}")
            for part in first:
                main = structs.replace(main, links=main.links + part.links, tags=main.tags + part.tags)
            parts[index] = parts[index][len(first) :]
            yield index
        if main.body:
            parts[record.main] = [main, *parts[record.main][len(own) :]]

    def _read_section(self, index: int, parts: list[_Part], *, is_absorbed: bool) -> Iterator[Entry]:
        section = self._sections[index]
        has_children = any(len(each.path) > len(section.path) for each in self._sections[index + 1 : index + 2])
        is_import = len(parts) == 1 and all(map(_FILE_IMPORT.fullmatch, parts[0].body.split() or [""]))
        if is_import and (has_children or not section.path):
            parts = []
            is_absorbed = True
        is_absorbed = is_absorbed or index in self._withheld_sections
        is_statement = not (is_absorbed or section.details.has_include) and (not has_children or section.details.type)
        if not parts and is_statement and self._has_own_label(section.path):
            parts = [self._build_part(section, section.line or 1, "", "")]
        if not parts and (section.path or self._front.safe or is_absorbed):
            is_replaced = is_absorbed or index in self._record_of
            source = f"{self._name}#{sections.format_anchor(section.path)}" if is_replaced else None
            yield Passage(f"line {self._outline.locate(section.line)}", source)
        for part in itertools.chain.from_iterable(map(_split_links, parts)):
            tags = dict.fromkeys((*self._front.tags, *section.details.tags, *part.tags))
            fitting = [tag for tag in tags if len(tag) <= limits.TAG_CHARS_MAX and tag.isprintable()][: limits.TAGS_MAX]
            if len(fitting) < len(tags):
                yield Notice(f"a fact has at most {limits.TAGS_MAX} short tags; the others stay in its text or meta")
            item = self._build_item(index, part, fitting)
            if _is_only_attachment(section, part):
                yield SkippedEntry(item.where, "it only embeds a file", loss=False, keys=(str(item.key),), end=True)
                continue
            if link_secrets.MASK in f"{item.content} {item.meta}":
                yield Notice(link_secrets.NOTICE)
            yield item

    def _has_own_label(self, path: Sequence[Heading]) -> bool:
        """Check whether a section without text still says something. An empty page with a name does not."""
        return sections.has_text(self._build_label(path)) and bool(path or not self._outline.title)

    def _build_part(self, section: NoteSection, line: int, body: str, suffix: str) -> _Part:
        prose = [text for number, text in enumerate(body.split("\n"), line - 1) if number not in self._code]
        prose += [heading.text for heading in section.path]
        note_links = _find_links(prose, vault=self._vault, basic_memory=self._basic_memory)
        tags = _find_tags(prose) if self._vault or self._basic_memory else ()
        return _Part(line, body, suffix, tuple(note_links), tuple(tags))

    def _take_observations(self, section: NoteSection) -> Iterator[_Part]:
        """Yield a section's observations and blank their lines. Each key is a hash of the text, so it stays stable."""
        for start in range(section.start, section.end):
            category = _parse_observation_category(self._prose[start])
            if category is None:
                continue
            end = next((at for at in range(start + 1, section.end) if not self._lines[at][:1].isspace()), section.end)
            body = "\n".join(self._lines[start:end])[2:].rstrip()
            self._lines[start:end] = [""] * (end - start)
            part = self._build_part(section, start + 1, body, f"~{_hash_text(body)}")
            yield structs.replace(part, tags=(category, *part.tags), category=category.lower())

    def _add_properties(self, parts: list[_Part]) -> list[_Part]:
        """Prepend the properties to the text above the first heading, so a description stays with its subject."""
        used = self._record_of[0].used_properties if 0 in self._record_of else []
        shown = [each for each in self._front.safe if each not in used]
        text = "\n".join(self._front.format_text_lines(shown))
        has_body = any(sections.has_text(line) for line in (*self._lines, *self._prose))
        if not (text or has_body or self._front.title):
            text = "\n".join(map(format_property, self._front.safe))
        if text:
            first = parts[0] if parts else _Part(1, "")
            aliases = (NoteLink("also_called", alias) for alias in self._front.aliases)
            note_links = (*_find_property_links(self._front.safe), *aliases, *first.links)
            parts = [_Part(1, f"{text}\n\n{first.body}".rstrip(), "", note_links, first.tags), *parts[1:]]
            if not first.body and not self._title:
                tops = [each.path[0].text for each in self._sections if each.path and each.path[-1].level == 1]
                parts[0] = structs.replace(parts[0], title=tops[0] if len(tops) == 1 else self._stem)
        unsafe = enumerate(self._front.unsafe, start=1)
        return [*parts, *(_Part(each.line, format_property(each), f"~property-{number}") for number, each in unsafe)]

    def _read_date(self, written: str) -> str | None:
        """Return the time from which a fact is valid. A day that is still to come would hide the fact until then."""
        try:
            moment = self._dates.read(written) if written else None
        except Invalid as error:
            self._date_faults.setdefault(written, Notice(sanitize_label(f"a fact stays undated: {error.message}")))
            return None
        return moment if moment and moment <= times.to_stored(datetime.now(UTC)) else None

    def _build_label(self, path: Sequence[Heading], title: str = "") -> str:
        """Build the prefix of a section's text: the files that a rule applies to, the title and the headings."""
        path = [heading for heading in path if heading.is_shown]
        repeated = path and path[0].text.casefold() == self._title.casefold()
        page = "" if repeated else self._title or title
        names = (self._front.scope, self._outline.parent, page, *(heading.text for heading in path))
        return " > ".join(filter(None, names))

    def _describe_role(self, index: int, part: _Part) -> dict[str, Any]:
        """Return the `meta` value for a section of a decision record. Any status but "accepted" is in the label."""
        role: dict[str, Any] = {"part": self._record_parts.get(index)}
        record = self._record_of.get(index)
        if record is not None and record.main == index:
            role |= {"status": "accepted" if record.status and not record.caveat else "", "headings": record.headings}
            role["remarks"] = record.remarks
        if role["part"] == "outcome":
            role["label"] = decision_parts.find_outcome_label(self._sections[index], part.body)
        return {name: value for name, value in role.items() if value}

    def _choose_type(self, index: int, headings: list[str]) -> str:
        if index in self._record_parts:
            other = "knowledge" if self._front.type == "decision" else self._front.type
            return "decision" if self._record_parts[index] == "outcome" else other
        if self._stem.lower() == "readme" and "records" in "".join(headings[:1]).lower():
            headings = headings[1:]  # The title names a project that is about decision records.
        is_decision = any(map(decisions.announces_decision, headings)) and not decisions.is_index(self._name)
        return "decision" if is_decision else self._front.type

    def _build_item(self, index: int, part: _Part, tags: list[str]) -> Item:
        section = self._sections[index]
        record = self._record_of.get(index)
        headings = [heading.text for heading in section.path if heading.is_shown]
        anchor = f"{self._name}#{sections.format_anchor(section.path)}"
        key = anchor + part.suffix + ("~rest" if anchor + part.suffix in self._withheld_keys else "")
        if len(key) > limits.KEY_CHARS_MAX:
            key = f"{key[: max(limits.KEY_CHARS_MAX - _SUFFIX_CHARS, len(self._name) + 1)]}~{_hash_text(key)}"
        relations = [{"subject": self._subject, "predicate": name, "object": target} for name, target in part.links]
        properties = dict(self._front.meta)
        if section.details.properties:
            properties |= NoteProperties(section.details.properties).meta
        label = self._build_label(section.path, record.title if record and record.title else part.title)
        date = section.details.date or self._outline.date
        if record is not None:
            fields = [Property("status", record.status, 1), Property("date", record.date, 1)]
            properties = properties | NoteProperties(fields).meta
            date = record.date or date
            label = f"[{record.caveat}] {label}".strip() if record.caveat else label
        role = self._describe_role(index, part)
        optional = {"front_matter": properties, "relations": relations, "tags": tags, RECORD_META_KEY: role}
        line = self._outline.locate(part.line if part.suffix else section.line or part.line)
        meta: dict[str, Any] = {"path": headings, "line": line}
        kind = section.details.type or self._choose_type(index, headings)
        return Item(
            content=_join_label(label, part.body),
            where=sanitize_label(f"line {meta['line']} ({_describe_path(section.path)})"),
            type=part.category if part.category in FACT_TYPES else kind,
            tags=tuple(tags),
            key=key,
            source=anchor,
            valid_from=self._read_date(date),
            meta=meta | {name: value for name, value in optional.items() if value},
        )


def _is_only_attachment(section: NoteSection, part: _Part) -> bool:
    if part.links or not has_only_attachments(part.body):
        return False
    return not section.path or len(section.path[-1].text.split()) < _STATEMENT_WORDS_MIN


def _get_key(entry: Entry) -> str | None:
    if isinstance(entry, SkippedEntry):
        return entry.keys[0]
    return entry.key if isinstance(entry, Item) else entry.source if isinstance(entry, Passage) else None


def _split_links(part: _Part) -> Iterator[_Part]:
    distinct = tuple(dict.fromkeys(part.links))
    yield structs.replace(part, links=distinct[:_LINKS_PER_FACT])
    for start in range(_LINKS_PER_FACT, len(distinct), _LINKS_PER_FACT):
        some = distinct[start : start + _LINKS_PER_FACT]
        body = "links to " + ", ".join(link.target for link in some)
        yield _Part(part.line, body, f"{part.suffix}~links-{start}", some)


def _check_entry(entry: Entry) -> Entry:
    if isinstance(entry, Item) and isinstance(skip := check_text_item(entry), Skip):
        return SkippedEntry(skip.where, skip.reason, keys=(str(entry.key),))
    return entry


def _join_label(label: str, body: str) -> str:
    if not label or not body:
        return label or body
    return f"{label}:\n\n{body}" if "\n" in body else f"{label}: {body}"


def _describe_path(path: Sequence[Heading]) -> str:
    return " > ".join(f"{'#' * heading.level} {heading.text}" for heading in path) or "before the first heading"


def _hash_text(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]
