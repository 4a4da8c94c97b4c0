"""Writer and reader for the Markdown of `cortex export`: one list item per fact, with its ID in a comment.

The other fields are in a comment at the end of the file. Checksums there distinguish an edit from an outdated copy.
"""

import hashlib
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.base.formats import check_facts_format
from cortex.documents.formats import files
from cortex.documents.formats.items import Entry, Item, Passage, ReadOptions, Skip, check_item, sanitize_label
from cortex.documents.formats.notes.properties import FACT_TYPES
from cortex.errors import Invalid, describe_invalid
from cortex.ledger.fact_fields import FACT_FIELDS, list_fields_of_type
from cortex.ledger.mark_entries import PIN_EXPORT_KEY, REVIEW_EXPORT_KEY

FORMAT = "cortex-markdown"
# A file is filled up to 1 MB. Its last fact may add another 1 MB, and escaping may expand every character.
EXPORTED_BYTES_MAX = 4 * limits.IMPORT_MARKDOWN_BYTES_MAX
# The fields that are compared together, in the order of their checksums.
FIELD_GROUPS = (("content",), ("tags",), tuple(name for name in FACT_FIELDS if name not in {"content", "tags"}))

_HEADER_START = "<!-- cortex export "
_DETAILS_START = "<!-- cortex details"
_HEADER = re.compile(rf"^{_HEADER_START}(\{{.*\}}) -->[ \t]*$", re.MULTILINE)
_HELP = "<!-- Edit or add list items and keep the comments. `cortex import` of this folder applies the changes. -->"
_MARK = re.compile(r" ?<!-- id:([0-9a-f-]{36})(?: tags:([^<>]*?))? ?-->")
_BULLET = re.compile(r"[-*+](?: |$)")
# Escape characters that editors silently change (control characters, unusual line endings, trailing spaces). Also
# escape text that a viewer would render as HTML, a character reference, an image, a heading or a code fence.
_FRAGILE = re.compile(
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ufeff]|\A\s|\s\Z|[^\S\n](?=\n)|&(?=#?\w+;)|<(?=[A-Za-z/!?])"
    r"|!(?=\[)"
)
_BLOCK_START = re.compile(
    r"^((?:[ \t>]|[-*+][ \t]|\d{1,9}[.)][ \t])*)(#(?=#{0,5}(?:\s|$))|[=-](?=[=-]*[ \t]*$)|`(?=``)|~(?=~~))",
    re.MULTILINE,
)
_FRAGILE_IN_JSON = re.compile(r"[<>\x7f-\x9f\u2028\u2029\ufeff]")
_REFERENCE = re.compile(r"&#(\d{1,5});")
_UNCOMPARED = frozenset({"imported", PIN_EXPORT_KEY, REVIEW_EXPORT_KEY})
_DEFAULTS = {"type": "knowledge", "confidence": "stated"}


class ExportHeader(Struct, frozen=True):
    """The first line of an exported file: the project, the export ID and the format number."""

    project: str
    export: Annotated[str, Meta(pattern=r"^[0-9a-f]{8}-[0-9a-f]{4}-")]
    cortex_format: int = 1


class ExportedItem(Item, frozen=True, kw_only=True):
    """A list item with an ID, and the checksums of its FIELD_GROUPS at export time."""

    id: str
    checksums: tuple[str, ...]


class ExportedFile(Struct, frozen=True):
    """The current content of an exported file. `removed` maps the IDs of deleted items to their text checksums."""

    header: ExportHeader
    entries: list[Entry]
    removed: dict[str, str]


def compute_checksums(fact: object) -> tuple[str, ...]:
    """Return a checksum for each of the FIELD_GROUPS, ignoring import origin, pins and review decisions."""
    values = {name: getattr(fact, name) for name in FACT_FIELDS}
    values["meta"] = {name: value for name, value in (values["meta"] or {}).items() if name not in _UNCOMPARED}
    encoded = (msgspec.json.encode([values[name] for name in group], order="sorted") for group in FIELD_GROUPS)
    return tuple(hashlib.sha256(data).hexdigest()[:10] for data in encoded)


def format_file(header: ExportHeader, title: str, facts: Sequence[Any]) -> str:
    lines = [f"{_HEADER_START}{_to_json(header)} -->", _HELP, "", f"# {_escape(title)}"]
    for (kind, thread), group in itertools.groupby(facts, key=lambda fact: (fact.type, fact.thread)):
        lines += ["", f"## {_escape(kind)}", "", *([] if thread is None else [f"### {_escape(thread)}", ""])]
        for fact in group:
            first, *rest = _escape(fact.content).split("\n")
            tags = f" tags:{_to_json(fact.tags)}" if fact.tags else ""
            lines += [f"- {first} <!-- id:{fact.id}{tags} -->", *(f"  {line}" if line else "" for line in rest)]
    lines += ["", _DETAILS_START]
    for fact in facts:
        details = {name: value for name in FIELD_GROUPS[-1] if (value := getattr(fact, name)) != _DEFAULTS.get(name)}
        lines.append(_to_json({"id": fact.id, **details, "checksums": compute_checksums(fact)}))
    return "\n".join([*lines, "-->", ""])


def is_export(path: Path) -> bool:
    """Check whether `cortex export` wrote this file. An editor may have added front matter above the header."""
    head = files.read_head(path).replace(b"\0", b"").decode("ascii", "ignore").replace("\r", "\n")
    match = _HEADER.search(head) or re.search(rf"^- .*{_MARK.pattern}", head, re.MULTILINE)
    return match is not None and "```" not in head[: match.start()]


def read(path: Path, name: str, options: ReadOptions) -> Iterator[Entry]:
    del name
    yield from parse_file(path, options).entries


def parse_file(path: Path, options: ReadOptions) -> ExportedFile:
    """Parse an exported file. Raises Invalid if its header is missing."""
    text = files.read_text(path, EXPORTED_BYTES_MAX, options.encoding)
    match = _HEADER.search(text)
    try:
        header = msgspec.json.decode(match[1] if match else "", type=ExportHeader)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        raise Invalid(
            f"{str(path)!r} lacks the line `{_HEADER_START}…` of an exported file",
            "restore the line, or export again",
        ) from None
    check_facts_format(header.cortex_format)
    lines = _HEADER.sub("", text, count=1).split("\n")
    details, entries = _take_details(lines)
    entries += _read_blocks(list(_split_blocks(lines)), header.project, details)
    present = {mark[1] for mark in _MARK.finditer(text)}
    removed = {key: str(fields["checksums"][0]) for key, fields in details.items() if key not in present}
    return ExportedFile(header, _separate_copies(entries), removed)


def _read_blocks(
    blocks: list[tuple[int, list[str]]], project: str, details: Mapping[str, Mapping[str, Any]]
) -> Iterator[Entry]:
    """Convert blocks to entries. A type heading sets the type of new items. Other new headings are text."""
    types = FACT_TYPES | {str(fields.get("type")).strip() for fields in details.values()}
    threads = {str(fields.get("thread")).strip() for fields in details.values()}
    kind = "knowledge"
    for index, (number, block) in enumerate(blocks):
        heading = re.match(r"(#+) (.*)", block[0])
        text = _unescape(heading[2]).strip() if heading else ""
        below = blocks[index + 1][1][0] if index + 1 < len(blocks) else ""
        if heading and (index == 0 or text in types or text in threads or _MARK.search(below)):
            kind = text if heading[1] == "##" and text in types else kind
            yield Passage(f"line {number}")
        else:
            item = Item(content=text or _join_block(block), where=f"line {number}", type=kind, project=project)
            yield _read_item(item, details)


def _take_details(lines: list[str]) -> tuple[dict[str, dict[str, Any]], list[Entry]]:
    """Blank out comments and front matter. Return the fact details by ID, and a Skip for each ignored line."""
    details: dict[str, dict[str, Any]] = {}
    skips: list[Entry] = []
    if lines[0].rstrip() == "---" and "---" in lines[1:]:
        end = lines.index("---", 1) + 1
        lines[:end] = [""] * end
        skips.append(Skip(f"lines 1 to {end}", "front matter is not read in an exported file", loss=False))
    inside = False
    for number, line in enumerate(map(str.rstrip, lines)):
        if line == _DETAILS_START or (inside and line == "-->"):
            inside = line == _DETAILS_START
        elif inside and line.startswith("{"):
            try:
                fields = msgspec.json.decode(line)
                key, _ = msgspec.convert([fields.get("id"), fields.get("checksums")], tuple[str, tuple[str, str, str]])
                details[key] = fields
            except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
                skips.append(
                    Skip(f"line {number + 1}", sanitize_label(f"the details are damaged: {describe_invalid(error)}"))
                )
        elif not (line.startswith("<!-- ") and line.find("-->") == len(line) - 3 and "<!-- id:" not in line):
            continue
        elif line != _HELP:
            skips.append(Skip(f"line {number + 1}", "a comment", loss=False))
        lines[number] = ""
    return details, skips


def _split_blocks(lines: Sequence[str]) -> Iterator[tuple[int, list[str]]]:
    block: list[str] = []
    first = 0
    for number, line in enumerate(map(str.rstrip, lines), start=1):
        if block and line:
            is_paragraph = not block[-1] and not line[0].isspace()
            if is_paragraph or _BULLET.match(line) or re.match(r"#+ ", line) or re.match(r"#+ ", block[0]):
                yield first, block
                block = []
        if block or line:
            first = first if block else number
            block.append(line)
    if block:
        yield first, block


def _join_block(block: Sequence[str]) -> str:
    first = block[0][2:] if _BULLET.match(block[0]) else block[0]
    return "\n".join([first, *(line.removeprefix("  ") for line in block[1:])])


def _read_item(item: Item, details: Mapping[str, Mapping[str, Any]]) -> Item | Skip:
    marks = _MARK.findall(item.content)
    if item.content.count("<!-- id:") != len(marks) or len(marks) > 1:
        return Skip(item.where, "the list item's id comment is damaged, or it has more than one")
    content = _unescape(_MARK.sub("", item.content).strip())
    if not marks:
        return check_item(structs.replace(item, content=content))
    key, tags = marks[0]
    if key not in details:
        return Skip(
            item.where,
            "this id has no entry in the details comment at the end of the file: move the entry along with the item",
        )
    fields = dict(details[key])
    if unknown := fields.keys() - {"id", "checksums", *FIELD_GROUPS[-1]}:
        return Skip(item.where, sanitize_label(f"its details have the unknown field {min(unknown)!r}"))
    try:
        fields |= {name: times.to_stored(str(fields[name])) for name in list_fields_of_type("time") if fields.get(name)}
        fields |= {
            "content": "",
            "where": item.where,
            "project": item.project,
            "tags": msgspec.json.decode(tags or "[]"),
        }
        return check_item(structs.replace(msgspec.convert(fields, ExportedItem), content=content))
    except (msgspec.DecodeError, UnicodeError, RecursionError, Invalid) as error:
        return Skip(item.where, sanitize_label(f"its tags or details cannot be read: {describe_invalid(error)}"))


def _separate_copies(entries: list[Entry]) -> list[Entry]:
    """If an item was copied and edited, make the copy a new fact. The unedited item keeps the ID."""
    originals: dict[str, ExportedItem] = {}
    for entry in entries:
        if isinstance(entry, ExportedItem) and (
            entry.id not in originals or compute_checksums(entry) == entry.checksums
        ):
            originals[entry.id] = entry
    return [
        Item(content=entry.content, where=entry.where, type=entry.type, tags=entry.tags, project=entry.project)
        if isinstance(entry, ExportedItem) and originals[entry.id] is not entry
        else entry
        for entry in entries
    ]


def _escape(text: str) -> str:
    text = _FRAGILE.sub(lambda found: f"&#{ord(found[0])};", text)
    return _BLOCK_START.sub(lambda found: f"{found[1]}&#{ord(found[2])};", text)


def _unescape(text: str) -> str:
    return _REFERENCE.sub(lambda found: chr(int(found[1])), text)


def _to_json(value: object) -> str:
    return _FRAGILE_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", msgspec.json.encode(value).decode())
