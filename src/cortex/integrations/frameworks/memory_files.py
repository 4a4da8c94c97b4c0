"""The commands of Anthropic's memory tool. A file is a fact, and a folder exists while it contains a file.

The model is trained on the results and errors in Anthropic's documentation, so these keep that wording.
"""

import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import unquote

from cortex.errors import Conflict, Invalid, NotFound
from cortex.integrations.frameworks.connection import ATTEMPTS_MAX, AdapterConnection, make_contention_error
from cortex.memory.facts.application_data import FILE_TYPE
from cortex.memory.items import names
from cortex.memory.model import Fact
from cortex.requests import ListFacts, RetractFact, ReviseFact, StoreFact

ROOT = "/memories"
PATH_CHARS_MAX = 1_024
FILE_LINES_MAX = 999_999
# The tool's description tells the model that longer views are truncated.
VIEW_CHARS_MAX = 16_000
LISTED_PATHS_MAX = 1_000
LISTED_DEPTH = 2
MATCHES_SHOWN_MAX = 100
SNIPPET_CONTEXT_LINES = 2
# A fact cannot be blank. A blank file has this content, and its text is in `meta`.
BLANK_CONTENT = "(empty file)"

_NOT_IN_PATHS = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
_VALID_PATH_HINT = ". Please provide a valid path."

# The names in a path below ROOT.
Parts = tuple[str, ...]


class MemoryFiles:
    """One user's memory files. Each command returns its result for the model, or raises a CortexError."""

    def __init__(self, connection: AdapterConnection, project: str) -> None:
        self._connection = connection
        self._project = project

    async def view(self, path: str, view_range: list[int] | None) -> str:
        parts = _parse_path(path)
        if (fact := await self._find(parts)) is not None:
            return _format_file(path, _read_text(fact), view_range)
        files = _select_below(await self._list_files(), parts)
        if parts and not files:
            raise NotFound(f"The path {path} does not exist{_VALID_PATH_HINT}")
        return _format_folder(path, parts, files)

    async def create(self, path: str, text: str) -> str:
        parts = _parse_path(path)
        exists_error = Conflict(f"Error: File {path} already exists")
        _check_free(await self._list_files(), parts, exists_error)
        fact = await self._connection.call(
            StoreFact(
                project=self._project,
                type=FILE_TYPE,
                compare=False,
                allow_secret=self._connection.allow_secret,
                **_encode_file(parts, _check_text("file_text", text)),
            )
        )
        if fact.duplicate:
            raise exists_error
        if fact.slot_before is not None:  # another process created the file first
            with suppress(Conflict, NotFound):  # unlike an erasure, this makes the first file current again
                await self._connection.call(RetractFact(id=fact.id))
            raise exists_error
        return f"File created successfully at: {path}"

    async def replace(self, path: str, old: str, new: str | None) -> str:
        new_text = "" if new is None else _check_text("new_str", new)
        if not _check_text("old_str", old):
            raise Invalid("Error: `old_str` is empty. Use `insert` to add text")
        before, after = await self._edit(path, lambda text: _replace_once(path, text, old, new_text), _VALID_PATH_HINT)
        line = before.count("\n", 0, before.index(old)) + 1
        last = line + new_text.count("\n") + SNIPPET_CONTEXT_LINES
        snippet = _number_lines(_split_lines(after), max(1, line - SNIPPET_CONTEXT_LINES), last)
        return "\n".join(["The memory file has been edited.", *snippet])

    async def insert(self, path: str, line: int, new: str) -> str:
        _check_text("insert_text", new)
        await self._edit(path, lambda text: _insert_lines(text, line, new))
        return f"The file {path} has been edited."

    async def delete(self, path: str) -> str:
        if not (parts := _parse_path(path)):
            raise Invalid(f"Error: The {ROOT} directory itself cannot be deleted")
        if not _select_below(dict(await self._list_facts(removable=self._connection.erase)), parts):
            raise NotFound(f"Error: The path {path} does not exist")
        await self._remove_below(parts)
        return f"Successfully deleted {path}"

    async def rename(self, old_path: str, new_path: str) -> str:
        """Move a file, or each file of a folder. If this is interrupted, every file is at one of its two paths."""
        old = _parse_path(old_path)
        new = _parse_path(new_path)
        if not old:
            raise Invalid(f"Error: The {ROOT} directory itself cannot be renamed")
        files = await self._list_files()
        if not (moved := _select_below(files, old)):
            raise NotFound(f"Error: The path {old_path} does not exist")
        _check_free(files, new, Conflict(f"Error: The destination {new_path} already exists"))
        if new[: len(old)] == old:
            raise Invalid(f"Error: The directory {old_path} cannot be moved into itself")
        targets = {_parse_path(_join_path(new + parts[len(old) :])): fact for parts, fact in moved.items()}
        for target, fact in targets.items():
            await self._move(fact, target)
        return f"Successfully renamed {old_path} to {new_path}"

    async def clear(self) -> str:
        await self._remove_below(())
        return "All memory cleared"

    async def _find(self, parts: Parts) -> Fact | None:
        if not parts:
            return None
        return await self._connection.find_current(self._project, names.make_fact_key(parts), FILE_TYPE)

    async def _list_facts(self, *, removable: bool) -> list[tuple[Parts, Fact]]:
        list_facts = self._connection.list_removable if removable else self._connection.list_all
        facts = await list_facts(ListFacts(project=self._project, types=[FILE_TYPE]))
        paths = ((fact, (fact.meta or {}).get("file", fact.key)) for fact in facts)
        return [(names.decode_path(path), fact) for fact, path in paths if path and isinstance(path, str)]

    async def _list_files(self) -> dict[Parts, Fact]:
        return dict(await self._list_facts(removable=False))

    async def _remove_below(self, folder: Parts) -> None:
        facts = await self._list_facts(removable=True)
        await self._connection.remove([fact for parts, fact in facts if parts[: len(folder)] == folder])

    async def _edit(self, path: str, change: Callable[[str], str], missing_hint: str = "") -> tuple[str, str]:
        """Change a file's text without losing a concurrent edit. Return the text before and after."""
        parts = _parse_path(path)
        for _ in range(ATTEMPTS_MAX):
            if (fact := await self._find(parts)) is None:
                raise NotFound(f"Error: The path {path} does not exist{missing_hint}")
            before = _read_text(fact)
            after = change(before)
            request = ReviseFact(
                id=fact.id,
                type=fact.type,  # It tells the screen for a server that the text may have ids.
                if_revision=fact.revision,
                allow_secret=self._connection.allow_secret,
                **_encode_file(parts, after),
            )
            with suppress(Conflict, NotFound):  # another process changed or deleted it
                await self._connection.call(request)
                return before, after
        raise make_contention_error(path)

    async def _move(self, fact: Fact, target: Parts) -> None:
        fields = _encode_file(target, _read_text(fact))
        # After a sync, an older fact with the old key would take the file's place. An ended fact with the new key
        # would hide the file.
        for key in (fact.key, fields["key"]):
            for other in await self._connection.list_all(ListFacts(project=self._project, key=key, every=True)):
                if other.id != fact.id and (key == fact.key or other.valid_until is not None):
                    await self._connection.call(RetractFact(id=other.id))
        await self._connection.call(ReviseFact(id=fact.id, key=fields["key"], meta=fields["meta"]))


def _parse_path(path: str) -> Parts:
    if len(_check_text("path", path)) > PATH_CHARS_MAX:
        raise Invalid(f"Error: The path is longer than {PATH_CHARS_MAX} characters")
    if _NOT_IN_PATHS.search(path):
        raise Invalid(f"Error: The path {path!a} contains an invalid character")
    if not f"{path}/".startswith(f"{ROOT}/") or ".." in re.split(r"[/\\]", unquote(path)):
        raise Invalid(f"Error: The path {path} is not allowed. A path must be inside {ROOT}, without `..`")
    return tuple(name for name in path.removeprefix(ROOT).split("/") if name not in {"", "."})


def _join_path(parts: Parts) -> str:
    return "/".join((ROOT, *parts))


def _check_text(name: str, text: object) -> str:
    """Check a parameter, because the SDK passes on the model's input without validation."""
    if not isinstance(text, str):
        raise Invalid(f"Error: The parameter `{name}` must be a string")
    return text


def _select_below(files: dict[Parts, Fact], folder: Parts) -> dict[Parts, Fact]:
    return {parts: fact for parts, fact in files.items() if parts[: len(folder)] == folder}


def _check_free(files: dict[Parts, Fact], parts: Parts, exists_error: Conflict) -> None:
    if not parts or _select_below(files, parts):
        raise exists_error
    for depth in range(1, len(parts)):
        if parts[:depth] in files:
            raise Conflict(f"Error: The path {_join_path(parts[:depth])} is a file, not a directory")


def _encode_file(parts: Parts, text: str) -> dict[str, Any]:
    is_blank = not any(char.isprintable() and not char.isspace() for char in text)
    return {
        "content": BLANK_CONTENT if is_blank else text,
        "key": names.make_fact_key(parts),
        "meta": {"file": names.encode_path(parts)} | ({"blank": text} if is_blank else {}),
    }


def _read_text(fact: Fact) -> str:
    return str((fact.meta or {}).get("blank", fact.content)) if fact.content == BLANK_CONTENT else fact.content


def _split_lines(text: str) -> list[str]:
    return text.removesuffix("\n").split("\n") if text else []


def _replace_once(path: str, text: str, old: str, new: str) -> str:
    starts: list[int] = []
    while len(starts) < MATCHES_SHOWN_MAX and (start := text.find(old, starts[-1] + 1 if starts else 0)) >= 0:
        starts.append(start)
    if not starts:
        raise Invalid(f"No replacement was performed, old_str `{old}` did not appear verbatim in {path}.")
    if len(starts) > 1:
        lines = ", ".join(str(text.count("\n", 0, start) + 1) for start in starts)
        raise Invalid(
            f"No replacement was performed. Multiple occurrences of old_str `{old}` in lines: {lines}. "
            "Please ensure it is unique"
        )
    return text.replace(old, new)


def _insert_lines(text: str, line: int, new: str) -> str:
    lines = _split_lines(text)
    if not isinstance(line, int) or not 0 <= line <= len(lines):
        raise Invalid(
            f"Error: Invalid `insert_line` parameter: {line}. "
            f"It should be within the range of lines of the file: [0, {len(lines)}]"
        )
    return "\n".join([*lines[:line], new.removesuffix("\n"), *lines[line:], ""])


def _number_lines(lines: list[str], first: int, last: int) -> list[str]:
    """Number a range of lines. The first line is never truncated, or the model could not read all of it."""
    shown: list[str] = []
    chars = 0
    for number, line in enumerate(lines[first - 1 : last], first):
        chars += len(line) + 1
        if shown and chars > VIEW_CHARS_MAX:
            return [*shown, f"[Truncated. Use `view_range` to read lines {number} to {len(lines)}.]"]
        shown.append(f"{number:6}\t{line}")
    return shown


def _format_file(path: str, text: str, view_range: list[int] | None) -> str:
    lines = _split_lines(text)
    if len(lines) > FILE_LINES_MAX:
        raise Invalid(f"File {path} exceeds maximum line limit of {FILE_LINES_MAX:,} lines.")
    match view_range or [1, -1]:
        case [int(first), int(last)] if first <= max(1, len(lines)) and (last == -1 or last >= max(1, first)):
            numbered = _number_lines(lines, max(1, first), len(lines) if last == -1 else last)
            return "\n".join([f"Here's the content of {path} with line numbers:", *numbered])
    raise Invalid(
        f"Error: Invalid `view_range` parameter: {view_range}. "
        f"It should be a first and a last line within the range of lines of the file: [1, {len(lines)}]"
    )


def _format_folder(path: str, folder: Parts, files: dict[Parts, Fact]) -> str:
    sizes: Counter[Parts] = Counter({folder: 0})
    for parts, fact in files.items():
        size = len(_read_text(fact).encode())
        sizes[folder] += size
        for depth, name in enumerate(parts[len(folder) :][:LISTED_DEPTH], len(folder) + 1):
            if name.startswith(".") or name == "node_modules":
                break
            sizes[parts[:depth]] += size
    scope = f"up to {LISTED_DEPTH} levels deep in {path}, excluding hidden items and node_modules"
    lines = [f"Here're the files and directories {scope}:"]
    # If the listing is too long, leave out the deeper level first.
    for parts in sorted(sorted(sizes, key=lambda parts: (len(parts), parts))[:LISTED_PATHS_MAX]):
        ending = "" if parts in files or parts == folder else "/"
        lines.append(f"{_format_size(sizes[parts])}\t{_join_path(parts)}{ending}")
    if len(sizes) > LISTED_PATHS_MAX:
        lines.append(f"[Truncated. {len(sizes) - LISTED_PATHS_MAX} more paths are not shown.]")
    return "\n".join(lines)


def _format_size(size_bytes: int) -> str:
    if size_bytes < 1 << 10:
        return f"{size_bytes}B"
    return f"{size_bytes / (1 << 10):.1f}K" if size_bytes < 1 << 20 else f"{size_bytes / (1 << 20):.1f}M"
