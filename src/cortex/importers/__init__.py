"""Import formats: a file becomes a stream of items to store and of entries that are skipped, each with its reason.

Nothing is stored here. A reader is `read(path, name, options)`, and gets its text from `files`, already decoded.
"""

import difflib
import pkgutil
from collections.abc import Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.errors import Invalid, Unavailable
from cortex.importers import dates, decoding, file_kinds, files
from cortex.importers.cortex4 import facts as cortex4_facts
from cortex.importers.detect import detect
from cortex.importers.items import DETECT_ALL, Entry, Item, Notice, ReadOptions, Skip
from cortex.importers.records import columns, csv_notes

__all__ = ["FORMATS", "Item", "Skip", "detect", "read"]

# By name, since a reader and its library are loaded only when a file needs them.
_READERS = {
    "jsonl": "records.jsonl:read",
    "json": "records.jsonl:read",
    "yaml": "records.yaml_notes:read",
    "csv": "records.csv_notes:read",
    "tsv": "records.csv_notes:read",
    "xlsx": "records.xlsx_notes:read",
    "markdown": "notes.markdown:read",
    "decisions": "notes.markdown:read_decisions",
    "obsidian": "notes.markdown:read_vault_note",
    "cortex-markdown": "notes.exported:read",
    "text": "text:read",
    "dialogue": "chats.dialogue:read",
    "sharegpt": "chats.dialogue:read",
    "chatgpt": "chats.chatgpt:read",
    "claude": "chats.claude:read",
    "claude-code": "chats.agent_sessions:read",
    "codex": "chats.agent_sessions:read",
    "gemini-cli": "chats.agent_sessions:read",
    "mcp-memory": "memories.mcp_memory:read",
    "mem0": "memories.mem0:read",
    "openmemory": "memories.openmemory:read",
    "mcp-memory-service": "memories.memory_service:read",
    "claude-mem": "memories.claude_mem:read",
    "cortex": "memories.cortex_file:read",
}
FORMATS = (*_READERS, "cortex4")


def check_options(options: ReadOptions) -> None:
    """Raise Invalid for an option that no file could satisfy."""
    if options.encoding is not None:
        decoding.look_up_codec(options.encoding)
    if options.separator is not None:
        csv_notes.parse_separator(options.separator)
    if options.timezone is not None:
        dates.look_up_zone(options.timezone)
    columns.parse_choices(options.columns)


def read(path: Path, format: str, *, name: str, options: ReadOptions = DETECT_ALL) -> Iterator[Entry]:  # noqa: A002
    """The entries of a file in its order, as they are read. `name` is how sources, keys and threads call the file.

    What is wrong with the call or the file as a whole is raised here; damage further in, while iterating.
    """
    if format not in FORMATS:
        near = difflib.get_close_matches(format[:64], FORMATS, n=1, cutoff=0.0)[0]
        raise Invalid(f"there is no format {format[:64]!r}", f"did you mean {near}? There are {', '.join(FORMATS)}")
    if not name.strip() or len(name) > limits.KEY_CHARS_MAX or not name.isprintable():
        raise Invalid(
            f"{name[:64]!r} cannot name a file in keys",
            f"give at most {limits.KEY_CHARS_MAX} printable characters",
        )
    files.check_size(path)
    return _read_entries(path, format, name, options)


def _read_entries(path: Path, form: str, name: str, options: ReadOptions) -> Iterator[Entry]:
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
                yield Notice(remark)
        yield from pkgutil.resolve_name(f"{__name__}.{_READERS[form]}")(path, name, options)
    except OSError as error:
        raise Unavailable(f"{str(path)!r} could not be read: {error}", "check the file and try again") from None
