"""Markdown notes. Each non-empty section becomes a fact keyed `name#title/section`, so a re-import updates it.

Text that Cortex wrote between its own markers is never imported.
"""

import hashlib
import itertools
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct, structs

from cortex.base import limits
from cortex.errors import TooLarge
from cortex.importers import files
from cortex.importers.items import Entry, Item, Notice, Passage, ReadOptions, Skip, check_text_item, sanitize_label
from cortex.importers.notes import decisions, front_matter, links, sections
from cortex.importers.notes.links import NoteLink
from cortex.importers.notes.properties import FACT_TYPES, NoteProperties, format_property
from cortex.importers.notes.sections import Heading, NoteSection

IMPORT_MARKDOWN_LINES_MAX = 200_000
# The formats whose facts are sections of a document.
FORMATS = frozenset({"markdown", "obsidian", "decisions"})

# The graph stores at most 64 entity names per fact, so extra links go into separate facts.
_LINKS_PER_FACT = 48
_SUFFIX_CHARS = 24
_OWN_MARK = re.compile(r"\s*+<!--\s*+cortex: ?(begin|end)(?:\s|-->)")
# Matches the content of a `data:` URL, which is how Google Docs exports every image.
_EMBEDDED = re.compile(r"(?<=;base64,)[A-Za-z0-9+/]{1000,}+={0,2}")
_RULE_FILES = frozenset({"AGENTS", "CLAUDE", "GEMINI"})


class SkippedSection(Skip, frozen=True, kw_only=True):
    """Sections that are not imported. Facts already stored under `keys` remain current unless `end` is true."""

    keys: tuple[str, ...]
    end: bool = False


class _Part(Struct, frozen=True):
    """The part of a section that becomes one fact. `suffix` makes its fact key unique within the section."""

    line: int
    body: str
    suffix: str = ""
    links: tuple[NoteLink, ...] = ()
    tags: tuple[str, ...] = ()
    category: str = ""
    title: str = ""


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    yield from _Note(path, name, options).read_entries()


def read_vault_note(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    """Read an Obsidian note, in which the file name is the title and `#words` are tags."""
    yield from _Note(path, name, options, vault=True).read_entries()


def read_decisions(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    others = []
    for entry in read(path, name, options):
        if isinstance(entry, Item) and entry.type != "decision":
            others.append(entry)
        else:
            yield entry
    if others:
        keys = tuple(str(item.key) for item in others)
        yield SkippedSection("the other sections", "their headings do not mention a decision", loss=False, keys=keys)


def read_ended_status(path: Path) -> str | None:
    """Return the status of a decision record that is no longer in force, or None for any other document."""
    ended = _Note(path, path.as_posix(), ReadOptions()).ended.get(())
    return ended.status if ended else None


class _Note:
    """A parsed document."""

    def __init__(self, path: Path, name: str, options: ReadOptions, *, vault: bool = False) -> None:
        self._name, self._vault = name, vault
        self._lines = read_lines(path, options)
        front = front_matter.extract(self._lines)
        self._remarks: list[Entry] = [
            *front.remarks,
            *_remove_cortex_blocks(self._lines),
            *_remove_embedded_files(self._lines),
        ]
        self._front = NoteProperties(front.properties)
        self._remarks += [Passage(f"line {each.line}") for each in self._front.empty]
        self._sections, self._code = sections.find_sections(self._lines)
        self._prose = ["" if number in self._code else line for number, line in enumerate(self._lines)]
        # Static site generators also use permalinks, but theirs begin with a slash.
        self._basic_memory = self._front.get_text("permalink")[:1] not in {"", "/"} or any(
            heading.slug == "observations" for section in self._sections for heading in section.path[-1:]
        )
        self._stem = path.stem.encode(errors="replace").decode()
        self._title = self._front.title or (self._stem if vault and self._stem not in _RULE_FILES else "")
        # The name by which other notes link to this one.
        self._subject = (self._basic_memory and self._front.title) or self._stem
        self.ended = decisions.find_ended(name, self._front.safe, self._sections, self._prose)

    def read_entries(self) -> Iterator[Entry]:
        yield from self._remarks
        followed = zip(self._sections, [*(section.path for section in self._sections[1:]), ()], strict=True)
        for owner, group in itertools.groupby(followed, key=lambda pair: self._find_ended_section(pair[0].path)):
            entries = (entry for section, after in group for entry in self._read_section(section, after))
            if owner is None:
                yield from map(_check_entry, entries)
                continue
            status, line = self.ended[owner]
            # An empty key selects the whole document. This also ends the facts of sections that were removed earlier.
            keys = tuple(str(entry.key) for entry in entries if isinstance(entry, Item)) if owner else ("",)
            where = sanitize_label(f"line {line} ({_describe_path(owner) if owner else 'the whole record'})")
            yield SkippedSection(where, f"its decision is {status}", loss=False, keys=keys, end=True)

    def _find_ended_section(self, path: tuple[Heading, ...]) -> tuple[Heading, ...] | None:
        return next((path[:depth] for depth in range(len(path) + 1) if path[:depth] in self.ended), None)

    def _read_section(self, section: NoteSection, next_path: tuple[Heading, ...]) -> Iterator[Entry]:
        observations = list(self._take_observations(section)) if self._basic_memory else []
        parts = [
            self._build_part(section, line, body, "" if number == 1 else f"~{number}")
            for number, (line, body) in enumerate(sections.split_body(section, self._lines), start=1)
        ]
        if not section.path:
            parts = self._add_properties(parts)
        parts += observations
        if not parts and len(next_path) <= len(section.path) and sections.has_text(self._build_label(section.path)):
            parts = [self._build_part(section, section.line or 1, "", "")]
        if not parts and (section.path or self._front.safe):
            yield Passage(f"line {section.line or 1}")
        for part in itertools.chain.from_iterable(map(_split_links, parts)):
            tags = dict.fromkeys((*self._front.tags, *part.tags))
            fitting = [tag for tag in tags if len(tag) <= limits.TAG_CHARS_MAX and tag.isprintable()][: limits.TAGS_MAX]
            if len(fitting) < len(tags):
                yield Notice(f"a fact has at most {limits.TAGS_MAX} short tags; the others stay in its text or meta")
            yield self._build_item(section, part, fitting)

    def _build_part(self, section: NoteSection, line: int, body: str, suffix: str) -> _Part:
        prose = [text for number, text in enumerate(body.split("\n"), line - 1) if number not in self._code]
        prose += [heading.text for heading in section.path]
        note_links = links.find_links(prose, vault=self._vault, basic_memory=self._basic_memory)
        tags = links.find_tags(prose) if self._vault or self._basic_memory else ()
        return _Part(line, body, suffix, tuple(note_links), tuple(tags))

    def _take_observations(self, section: NoteSection) -> Iterator[_Part]:
        """Yield a section's observations and blank their lines. Each key is a hash of the text, so it stays stable."""
        for start in range(section.start, section.end):
            category = links.parse_observation_category(self._prose[start])
            if category is None:
                continue
            end = next((at for at in range(start + 1, section.end) if not self._lines[at][:1].isspace()), section.end)
            body = "\n".join(self._lines[start:end])[2:].rstrip()
            self._lines[start:end] = [""] * (end - start)
            part = self._build_part(section, start + 1, body, f"~{_hash_text(body)}")
            yield structs.replace(part, tags=(category, *part.tags), category=category.lower())

    def _add_properties(self, parts: list[_Part]) -> list[_Part]:
        """Prepend the properties to the text above the first heading, so a description stays with its subject."""
        text = "\n".join(self._front.format_text_lines())
        has_body = any(sections.has_text(line) for line in (*self._lines, *self._prose))
        if not (text or has_body or self._front.title):
            text = "\n".join(map(format_property, self._front.safe))
        if text:
            first = parts[0] if parts else _Part(1, "")
            aliases = (NoteLink("also_called", alias) for alias in self._front.aliases)
            note_links = (*links.find_property_links(self._front.safe), *aliases, *first.links)
            parts = [_Part(1, f"{text}\n\n{first.body}".rstrip(), "", note_links, first.tags), *parts[1:]]
            if not first.body and not self._title:
                tops = [each.path[0].text for each in self._sections if each.path and each.path[-1].level == 1]
                parts[0] = structs.replace(parts[0], title=tops[0] if len(tops) == 1 else self._stem)
        unsafe = enumerate(self._front.unsafe, start=1)
        return [*parts, *(_Part(each.line, format_property(each), f"~property-{number}") for number, each in unsafe)]

    def _build_label(self, path: Sequence[Heading], title: str = "") -> str:
        """Build the prefix of a section's text: the files that a rule applies to, the title and the headings."""
        repeated = path and path[0].text.casefold() == self._title.casefold()
        names = (self._front.scope, "" if repeated else self._title or title, *(heading.text for heading in path))
        return " > ".join(filter(None, names))

    def _build_item(self, section: NoteSection, part: _Part, tags: list[str]) -> Item:
        headings = [heading.text for heading in section.path]
        anchor = f"{self._name}#{'/'.join(heading.slug for heading in section.path)}"
        key = anchor + part.suffix
        if len(key) > limits.KEY_CHARS_MAX:
            key = f"{key[: max(limits.KEY_CHARS_MAX - _SUFFIX_CHARS, len(self._name) + 1)]}~{_hash_text(key)}"
        relations = [{"subject": self._subject, "predicate": name, "object": target} for name, target in part.links]
        optional = {"front_matter": self._front.meta, "relations": relations, "tags": tags}
        meta: dict[str, Any] = {"path": headings, "line": part.line if part.suffix else section.line or part.line}
        kind = "decision" if any(map(decisions.mentions_decision, headings)) else self._front.type
        return Item(
            content=_join_label(self._build_label(section.path, part.title), part.body),
            where=sanitize_label(f"line {meta['line']} ({_describe_path(section.path)})"),
            type=part.category if part.category in FACT_TYPES else kind,
            tags=tuple(tags),
            key=key,
            source=anchor,
            meta=meta | {name: value for name, value in optional.items() if value},
        )


def read_lines(path: Path, options: ReadOptions) -> list[str]:
    """Return the lines of a document. Raises TooLarge if it exceeds the Markdown limits."""
    text = files.read_text(path, limits.IMPORT_MARKDOWN_BYTES_MAX, options.encoding)
    count = text.count("\n") + 1
    if count > IMPORT_MARKDOWN_LINES_MAX:
        raise TooLarge(
            f"{str(path)!r} has {count} lines, and the limit for Markdown is {IMPORT_MARKDOWN_LINES_MAX}", "split it"
        )
    return text.split("\n")


def _remove_cortex_blocks(lines: list[str]) -> Iterator[Skip]:
    """Blank out the lines between the markers of `cortex install`. A block without an end marker is kept."""
    start = None
    for number, line in enumerate(lines):
        mark = _OWN_MARK.match(line)
        if mark and mark[1] == "begin":
            start = number
        elif mark and start is not None:
            lines[start : number + 1] = [*[""] * (number - start), line.partition("-->")[2]]
            yield Skip(f"lines {start + 1} to {number + 1}", "Cortex generated these lines", loss=False)
            start = None


def _remove_embedded_files(lines: list[str]) -> Iterator[Skip]:
    """Remove embedded files, which would otherwise fill several facts with Base64."""
    for number, line in enumerate(lines):
        if ";base64," in line and _EMBEDDED.search(line):
            lines[number] = _EMBEDDED.sub("…", line)
            yield Skip(f"line {number + 1}", "an embedded image or file", loss=False)


def _split_links(part: _Part) -> Iterator[_Part]:
    distinct = tuple(dict.fromkeys(part.links))
    yield structs.replace(part, links=distinct[:_LINKS_PER_FACT])
    for start in range(_LINKS_PER_FACT, len(distinct), _LINKS_PER_FACT):
        some = distinct[start : start + _LINKS_PER_FACT]
        body = "links to " + ", ".join(link.target for link in some)
        yield _Part(part.line, body, f"{part.suffix}~links-{start}", some)


def _check_entry(entry: Entry) -> Entry:
    if isinstance(entry, Item) and isinstance(skip := check_text_item(entry), Skip):
        return SkippedSection(skip.where, skip.reason, keys=(str(entry.key),))
    return entry


def _join_label(label: str, body: str) -> str:
    if not label or not body:
        return label or body
    return f"{label}:\n\n{body}" if "\n" in body else f"{label}: {body}"


def _describe_path(path: Sequence[Heading]) -> str:
    return " > ".join(f"{'#' * heading.level} {heading.text}" for heading in path) or "before the first heading"


def _hash_text(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]
