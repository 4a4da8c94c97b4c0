"""Split a memory file of Claude Code or Codex into notes, each of which becomes one fact."""

import re
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from cortex.base import fences, ids
from cortex.base.quoting import abridge
from cortex.base.sensitive.secret_text import remove_sensitive
from cortex.base.system import files
from cortex.documents.formats import decoding
from cortex.documents.formats.notes import front_matter
from cortex.documents.formats.private_text import list_words
from cortex.errors import TooLarge

MEMORY_FILE_BYTES_MAX = 1 << 20
NOTE_CHARS_MAX = 2_000
FILE_NOTES_MAX = 2_000

# Claude Code's types of notes about the user and about how to work.
_PREFERENCE_TYPES = frozenset({"user", "feedback"})
_HEADING = re.compile(r"(#{1,6}) +(.*)")
_BULLET = re.compile(r"(?:[-*+]|\d+[.)]) +")
# A line of Claude Code's index, which points to a note in another file.
_POINTER = re.compile(r"(?:\*\*)?\[[^\]]*\]\([^):]*\.md\)|(?:See )?`?[\w./-]+\.md`?(?: *[-–—:]| for |$)")
# Codex sections that only point to other files.
_ROUTING = re.compile(r"(?i)task \d+\b|rollout_summary_files|keywords$|what.s in memory")
_CODEX_HEADER = re.compile(r"v\d+$|scope:|applies_to:")
_TASK_GROUP = "Task Group:"
_TASK_REFERENCE = re.compile(r" *\[Task \d+\]")
_CWD = re.compile(r"cwd=([^;\n]*?)(?:;|, \w+=|\)?$)", re.MULTILINE)
_PATH = re.compile(r"(?:^|(?<=[\s`\"'(]))(?:~|[A-Za-z]:)?[/\\][^\s`\"',;)*]*")


class MemoryNote(Struct, frozen=True):
    """A note and the id of its fact. `folders` are a Codex note's projects, or None if it names none."""

    id: str
    text: str
    type: str
    folders: tuple[str, ...] | None = None


def name_whole_file(path: Path) -> str:
    return ids.uuid8(f"memory\n{str(path)!a}")


def read_notes(client: str, path: Path) -> list[MemoryNote]:
    """Return the notes of a file, without secrets and private text. Raises OSError, Invalid or TooLarge."""
    content = files.read_start(path, MEMORY_FILE_BYTES_MAX + 1)
    if len(content) > MEMORY_FILE_BYTES_MAX:
        raise TooLarge(f"it has more than {MEMORY_FILE_BYTES_MAX} bytes", "split it")
    text = content.decode(decoding.find_encoding(path).codec, "replace").removeprefix("\ufeff")
    if "<" in text and "private" in text.lower():
        from cortex.documents import privacy  # it is slow to import, and few notes have the tag

        text = privacy.remove_marked_text(text, gap=" ")
    lines = remove_sensitive(text).splitlines() or [""]
    properties = {one.name: one.value for one in front_matter.extract(lines).properties}
    if properties and path.name != "MEMORY.md":
        return _read_whole_file(path, properties, "\n".join(lines).strip())
    notes = [note for group in _split_groups(lines) for note in _read_group(client, path, group)]
    if len(notes) > FILE_NOTES_MAX:
        raise TooLarge(f"it has more than {FILE_NOTES_MAX} notes", "split it")
    if len(notes) == 1 and path.name not in {"MEMORY.md", "memory_summary.md"}:
        return [MemoryNote(name_whole_file(path), notes[0].text, notes[0].type, notes[0].folders)]
    return notes


def _read_whole_file(path: Path, properties: dict[str, front_matter.Value], body: str) -> list[MemoryNote]:
    nested = properties.get("metadata")
    kind = properties.get("type") or (nested.get("type", "") if isinstance(nested, dict) else "")
    description = front_matter.format_value(properties.get("description", ""))
    words = list_words(description)
    # The description often names a subject that the body leaves out.
    text = f"{description.rstrip('.')}.\n{body}" if 2 * len(words & list_words(body)) < len(words) else body
    is_preference = front_matter.format_value(kind) in _PREFERENCE_TYPES
    folders = (front_matter.format_value(properties["cwd"]),) if "cwd" in properties else None
    note = MemoryNote(name_whole_file(path), _tidy(text), "preference" if is_preference else "knowledge", folders)
    return [note] if list_words(note.text) else []


def _split_groups(lines: list[str]) -> Iterator[list[str]]:
    """Split Codex's MEMORY.md into its task groups, each of which names a folder. Any other file is one group."""
    starts = [number for number, line in enumerate(lines) if line.startswith(f"# {_TASK_GROUP}")]
    for start, end in zip([0, *starts], [*starts, len(lines)], strict=True):
        yield lines[start:end]


def _read_group(client: str, path: Path, lines: list[str]) -> Iterator[MemoryNote]:
    whole = "\n".join(lines)
    if "source=external_agent_import" in whole and "rollout_summaries/" not in whole:
        return  # Codex's copy of another client's notes
    folders = _find_folders(whole) if client == "codex" else None
    for headings, item in _split_items(lines):
        if client == "codex" and (_CODEX_HEADER.match(item) or any(map(_ROUTING.match, headings))):
            continue
        if path.name == "MEMORY.md" and _POINTER.match(item):
            continue
        heading = headings[-1] if headings else ""
        # Codex uses the same few headings everywhere, while Claude Code's headings name the subject.
        text = _tidy(f"{heading}: {item}" if heading and client != "codex" else _TASK_REFERENCE.sub("", item))
        if list_words(item):
            fact_id = ids.uuid8(f"memory\n{(str(path), _TASK_REFERENCE.sub('', item), folders)!a}")
            yield MemoryNote(fact_id, text, "preference" if "preference" in heading.lower() else "knowledge", folders)


def _find_folders(group: str) -> tuple[str, ...] | None:
    """Return the folders that a group applies to. If it names no paths, use the folders of its source sessions."""
    values = [value.strip(" `\"'") for value in _CWD.findall(group)]
    for value in values:
        if paths := _PATH.findall(value):
            return tuple(dict.fromkeys((value, *paths) if value.startswith(paths[0]) else paths))
    return () if values or group.startswith(f"# {_TASK_GROUP}") else None


def _split_items(lines: list[str]) -> Iterator[tuple[list[str], str]]:
    headings: dict[int, str] = {}
    item: list[str] = []
    is_after_blank = False
    for line, in_code in fences.mark_code([*lines, "# end"]):
        heading = None if in_code else _HEADING.fullmatch(line)
        # A line that ends with a colon introduces the list below it.
        continues = in_code or line[:1].isspace() or bool(item and item[0].endswith(":") and not is_after_blank)
        if item and (heading or (line and not continues and (is_after_blank or _BULLET.match(line)))):
            yield list(headings.values()), "\n".join(item)
            item = []
        is_after_blank = not line.strip()
        if heading:
            level = len(heading[1])
            headings = {above: text for above, text in headings.items() if above < level} | {level: heading[2].strip()}
        elif line.strip():
            bullet = None if item else _BULLET.match(line)
            item.append(line[bullet.end() if bullet else 0 :].rstrip())
    if item[:-1]:  # an unclosed code block
        yield list(headings.values()), "\n".join(item[:-1])


def _tidy(text: str) -> str:
    # Remove secrets after each step, because joining and truncating may create text that looks like a secret.
    return remove_sensitive(
        abridge(remove_sensitive(re.sub(r"\n\s*\n", "\n", text.replace("**", "")).strip()), NOTE_CHARS_MAX)
    )
