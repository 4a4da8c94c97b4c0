"""The table of file formats, and the function that reads a file in any of them."""

import difflib
import pkgutil
from collections.abc import Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.documents.formats import conflict_markers, dates, decoding, file_kinds, files
from cortex.documents.formats.cortex4 import facts as cortex4_facts
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import DETECT_ALL, Entry, Notice, ReadOptions
from cortex.documents.formats.records import columns, csv_notes
from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings

AGENT_SESSION_FORMATS = ("claude-code", "codex", "gemini-cli")
_READ_NOTE = "cortex.documents.formats.notes.markdown:read"
# Readers are listed by name so that each one, with its dependencies, is imported only when needed.
_READERS = {
    "jsonl": "cortex.documents.formats.records.jsonl:read",
    "json": "cortex.documents.formats.records.jsonl:read",
    "yaml": "cortex.documents.formats.records.yaml_notes:read",
    "csv": "cortex.documents.formats.records.csv_notes:read",
    "tsv": "cortex.documents.formats.records.csv_notes:read",
    "xlsx": "cortex.documents.formats.records.xlsx_notes:read",
    "markdown": _READ_NOTE,
    "decisions": "cortex.documents.formats.notes.markdown:read_decisions",
    **dict.fromkeys(("obsidian", "org", "rst", "asciidoc", "html", "html-full", "logseq", "notion"), _READ_NOTE),
    "cortex-markdown": "cortex.documents.formats.notes.exported:read",
    "text": "cortex.documents.formats.text:read",
    "dialogue": "cortex.documents.formats.chats.dialogue:read",
    "sharegpt": "cortex.documents.formats.chats.dialogue:read",
    "chatgpt": "cortex.documents.formats.chats.chatgpt:read",
    "claude": "cortex.documents.formats.chats.claude:read",
    "slack": "cortex.documents.formats.chats.slack:read",
    **dict.fromkeys(AGENT_SESSION_FORMATS, "cortex.sessions.importing:read"),
    "mcp-memory": "cortex.documents.formats.memories.mcp_memory:read",
    "mem0": "cortex.documents.formats.memories.mem0:read",
    "openmemory": "cortex.documents.formats.memories.openmemory:read",
    "mcp-memory-service": "cortex.documents.formats.memories.memory_service:read",
    "claude-mem": "cortex.documents.formats.memories.claude_mem:read",
    "cortex": "cortex.documents.formats.memories.cortex_file:read",
}
FORMATS = (*_READERS, "cortex4")


def check_options(options: ReadOptions) -> None:
    if options.encoding is not None:
        decoding.look_up_codec(options.encoding)
    if options.separator is not None:
        csv_notes.parse_separator(options.separator)
    if options.timezone is not None:
        dates.look_up_zone(options.timezone)
    columns.parse_choices(options.columns)


def read(
    path: Path,
    format: str,  # noqa: A002
    *,
    name: str,
    options: ReadOptions = DETECT_ALL,
    settings: Settings | None = None,
) -> Iterator[Entry]:
    """Stream the entries of a file in order. `name` identifies the file in sources, fact keys and threads.

    Bad arguments and missing or oversized files raise immediately. Damaged content raises during iteration.
    `settings` name the memory whose withdrawals apply to an agent session, by default that of the current folder.
    """
    if format not in FORMATS:
        near = difflib.get_close_matches(format[:64], FORMATS, n=1, cutoff=0.0)[0]
        raise Invalid(f"unknown format {format[:64]!r}", f"did you mean {near}? The formats are {', '.join(FORMATS)}")
    if not name.strip() or len(name) > limits.KEY_CHARS_MAX or not name.isprintable():
        raise Invalid(
            f"the file name {name[:64]!r} cannot be used in fact keys",
            f"use at most {limits.KEY_CHARS_MAX} printable characters",
        )
    files.check_size(path)
    return _read_entries(path, format, name, options, settings)


def _read_entries(path: Path, form: str, name: str, options: ReadOptions, settings: Settings | None) -> Iterator[Entry]:
    try:
        if form == "cortex4":
            yield from cortex4_facts.read(path, name)
            return
        if files.read_head(path).startswith((files.SQLITE_MAGIC, *file_kinds.ZIP_MAGIC)):
            if form != "cortex" and (actual := detect(path)) != form:
                raise Invalid(f"{str(path)!r} is in the format {actual}, not {form}", "leave out --format")
        else:
            codec, remark = decoding.find_encoding(path, options.encoding)
            options = structs.replace(options, encoding=codec)
            if remark:
                yield Notice(remark, guessed_codec=codec)
            if _READERS[form] != _READ_NOTE and form != "decisions":  # documents are checked when they are parsed
                _refuse_conflict(path, codec, is_table=form in {"csv", "tsv"})
        reader = pkgutil.resolve_name(_READERS[form])
        if form in AGENT_SESSION_FORMATS:
            yield from reader(path, name, options, settings)
        elif _READERS[form] == _READ_NOTE:
            yield from reader(path, name, options, form)
        else:
            yield from reader(path, name, options)
    except OSError as error:
        raise Unavailable(f"cannot read {str(path)!r}: {error}", "check the file and try again") from None


def _refuse_conflict(path: Path, codec: str, *, is_table: bool) -> None:
    if files.contains_bytes(path, conflict_markers.START.encode(codec)):
        conflict_markers.refuse(path, files.read_text_lines(path, codec), is_table=is_table)
