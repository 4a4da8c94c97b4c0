"""Pages and journals of a Logseq graph, in Markdown or Org. A page is named by its file."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from urllib.parse import unquote

from cortex.base import fences
from cortex.documents.formats.items import Notice, ReadOptions
from cortex.documents.formats.markup import org
from cortex.documents.formats.markup.expansion import ExpansionBudget
from cortex.documents.formats.notes import front_matter, hidden_text, sections, spaces
from cortex.documents.formats.notes.outline import NoteOutline, read_lines

# A referenced block may itself refer to another block.
_REFERENCE_DEPTH_MAX = 4
_REFERENCE_CHARS_MAX = 1_000
_ID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_REFERENCE = re.compile(rf"(`[^`]*+`)|\{{\{{embed \(\(({_ID})\)\) *\}}\}}|(?<=\])\(\(\({_ID}\)\)\)|\(\(({_ID})\)\)")
_BLOCK_ID = re.compile(rf"\s*+(?:id::|:id:|:custom_id:) ++({_ID})\s*+", re.IGNORECASE)
_BLOCK_START = re.compile(r"\s*+-(?: |$)|\*++ |#{1,6} ")
_PROPERTY = re.compile(r"(\s*+(?:- )?)([^\s:`]{1,64}+)::(?: ++(.*))?")
# Logseq writes these properties for its own use.
_INTERNAL = re.compile(
    r"id|collapsed|heading|background-color|created-at|updated-at|ls-type|filters|public|icon|template.*"
    r"|exclude-from-graph-view|(?:logseq\.|query-|card-|hl-).*"
)
_HEADING = re.compile(r"(?:- )?(#{1,6}) ++(\S.*)")
_ORG_DELIMITER = re.compile(r"\s*+(?:- )?#\+(?:BEGIN|END)_(?:SRC|EXAMPLE)")
_HIDDEN = re.compile(r"\s*+(?:- )?(?::LOGBOOK:|#\+BEGIN_(QUERY|COMMENT))\s*+", re.IGNORECASE)
_MACRO = re.compile(
    r"\{\{(?:query|renderer|function|cards) [^{}]*+\}\}|\{:(?:height|width) [^{}]*+\}|#\+(?:BEGIN|END)_\w++"
)
_PAGE_EMBED = re.compile(r"\{\{embed (\[\[[^\[\]]++\]\]) *\}\}")
_JOURNAL = re.compile(r"(\d{4})[-_.]?(\d\d)[-_.]?(\d\d)")
_UNRESOLVED = "(a block of another page)"


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    written = [spaces.normalize(line, spaces.LINE_START) for line in read_lines(path, options)]
    lines = resolve_references(written, find_blocks(written), fallback=_UNRESOLVED)
    is_org = path.suffix.lower() == ".org"
    outline = org.parse(lines, all_keywords=True) if is_org else _parse_markdown(lines)
    outline.properties = [each for each in outline.properties if not _INTERNAL.fullmatch(each.name.lower())]
    if any(_UNRESOLVED in line for line in outline.lines):
        outline.remarks.append(Notice("it refers to blocks that are not in this import; import the graph's folder"))
    outline.title = unquote(path.stem.encode(errors="replace").decode().replace("___", "/"))
    if day := _JOURNAL.fullmatch(path.stem):
        outline.title = outline.date = "-".join(day.groups())
    elif "journals" in name.split("/")[:-1]:
        outline.date = path.stem.replace("_", "-")
    outline.hidden = [""]  # read as plain Markdown, the whole page is one section without a heading
    return outline


def find_blocks(lines: Sequence[str]) -> dict[str, str]:
    """Map the id of each block that has one to the block's first line."""
    blocks = {}
    text = ""
    for line in lines:
        if start := _BLOCK_START.match(line):
            text = line[start.end() :].lstrip("# ").rstrip()
        elif block_id := _BLOCK_ID.fullmatch(line):
            blocks[block_id[1].lower()] = text
        elif not text:
            text = line.strip()
    return blocks


def resolve_references(lines: Sequence[str], blocks: Mapping[str, str], *, fallback: str | None = None) -> list[str]:
    """Replace each `((id))` with the text of its block. An unknown id becomes `fallback`, or stays if that is None."""
    budget = ExpansionBudget()

    def resolve(reference: re.Match[str], depth: int = 0) -> str:
        block_id = reference[2] or reference[3]
        if block_id is None:
            return reference[1] or ""
        if block_id not in blocks or depth == _REFERENCE_DEPTH_MAX:
            return fallback or reference[0]
        text = _REFERENCE.sub(
            lambda inner: resolve(inner, depth + 1), budget.charge(blocks[block_id][:_REFERENCE_CHARS_MAX])
        )
        return text if len(text) < _REFERENCE_CHARS_MAX else f"{text[:_REFERENCE_CHARS_MAX]}…"

    return [_REFERENCE.sub(resolve, line) if "((" in line else line for line in lines]


def _parse_markdown(written: list[str]) -> NoteOutline:
    outline = NoteOutline()
    front = front_matter.extract(written)
    outline.properties, outline.remarks = front.properties, [*front.remarks]
    _clear_hidden_blocks(written)
    lines, numbers, skips = hidden_text.remove_hidden(written, set(_find_code(written)))
    outline.remarks += skips
    code = set(_find_code(lines))
    is_top = True
    indent = ""
    for index, (number, line) in enumerate(zip(numbers, lines, strict=True)):
        prop = _PROPERTY.fullmatch(line)
        indent = "" if line.startswith("-") else indent
        if index in code:
            outline.add_text(number, line.removeprefix(indent).expandtabs(2))
            outline.code.add(len(outline.lines) - 1)
        elif prop and is_top:
            outline.add_property(prop[2], prop[3] or "")
        elif heading := _HEADING.fullmatch(line):
            outline.add_heading(number, len(heading[1]), sections.strip_markup(heading[2]))
            outline.add_text(number, heading[2] if "](" in line else "")
            indent = "\t"
        elif not (prop and _INTERNAL.fullmatch(prop[2].lower())):
            text = _PAGE_EMBED.sub(r"\1", _MACRO.sub("", line))
            if text.strip() not in {"-", ""}:
                outline.add_text(number, text.removeprefix(indent).expandtabs(2))
        is_top = is_top and (prop is not None or not line.strip())
    _remove_single_bullets(outline.finish())
    return outline


def _clear_hidden_blocks(lines: list[str]) -> None:
    """Blank out time logs, queries and comments."""
    code = set(_find_code(lines))
    start = 0
    closer = ""
    for index, line in enumerate(lines):
        if index not in code and (hidden := _HIDDEN.fullmatch(line)):
            start = index
            closer = f"#+END_{hidden[1].upper()}" if hidden[1] else ":END:"
        elif closer and line.strip().upper() == closer:
            lines[start : index + 1] = [""] * (index + 1 - start)
            closer = ""


def _remove_single_bullets(outline: NoteOutline) -> None:
    """Remove the bullet from each section with a single block, which is a statement rather than a list."""
    for section in outline.sections:
        filled = [index for index in range(section.start, section.end) if outline.lines[index]]
        if len(filled) == 1:
            outline.lines[filled[0]] = outline.lines[filled[0]].strip().removeprefix("- ")


def _find_code(lines: Sequence[str]) -> Iterator[int]:
    in_org_block = False
    for index, (line, is_fenced) in enumerate(fences.mark_code(lines)):
        is_delimiter = not is_fenced and _ORG_DELIMITER.match(line) is not None
        if is_fenced or in_org_block or is_delimiter:
            yield index
        in_org_block ^= is_delimiter
