"""Formatting the change of a file as a patch in git's format."""

import difflib
import io
from collections.abc import Callable, Iterator
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.trees.model import quote_path
from cortex.code.versions.model import OMISSION_TEXTS
from cortex.errors import NotFound, TooLarge
from cortex.git.model import FileEntry

DIFF_CHARACTERS_MAX = 8 << 20
_CONTEXT_LINES = 3
# Matching takes quadratic time at worst, so a longer changed range is shown as entirely replaced.
_MATCHED_LINES_MAX = 10_000


class PatchSide(NamedTuple):
    """A file before or after a change. `read_text` returns None if it is binary, and may raise NotFound or TooLarge."""

    path: str
    entry: FileEntry | None
    read_text: Callable[[], str | None]


def format_patch(old: PatchSide, new: PatchSide) -> str:
    old_name = quote_path(f"a/{old.path}")
    new_name = quote_path(f"b/{new.path}")
    old_file, new_file = (side.entry or FileEntry("", 0) for side in (old, new))
    text = f"diff --git {old_name} {new_name}\n"
    if not (old.entry and new.entry):
        text += f"{'new' if new.entry else 'deleted'} file mode {old_file.mode or new_file.mode:o}\n"
    elif old_file.mode != new_file.mode:
        text += f"old mode {old_file.mode:o}\nnew mode {new_file.mode:o}\n"
    if old.path != new.path:
        text += f"rename from {quote_path(old.path)}\nrename to {quote_path(new.path)}\n"
    if old_file.blob != new_file.blob and (is_secret_file(old.path) or is_secret_file(new.path)):
        return f"{text}{OMISSION_TEXTS['secret']}\n"
    try:
        before = old.read_text()
        after = new.read_text()
    except (NotFound, TooLarge) as error:
        return f"{text}{error.message}\n"
    if before is None or after is None:
        text += f"Binary files {old_name} and {new_name} differ\n" if old_file.blob != new_file.blob else ""
    elif before != after:
        text += f"--- {old_name if old.entry else '/dev/null'}\n+++ {new_name if new.entry else '/dev/null'}\n"
        text += "".join(format_hunks(before, after))
    return text


def format_hunks(old_text: str, new_text: str) -> Iterator[str]:
    old, new = (io.StringIO(text, newline="\n").readlines() for text in (old_text, new_text))
    for group in _LineMatcher(old, new).get_grouped_opcodes(_CONTEXT_LINES):
        first = group[0]
        last = group[-1]
        yield f"@@ -{_format_range(first[1], last[2])} +{_format_range(first[3], last[4])} @@\n"
        for tag, old_start, old_end, new_start, new_end in group:
            lines = [(" " if tag == "equal" else "-") + line for line in old[old_start:old_end]]
            lines += [f"+{line}" for line in new[new_start:new_end] if tag != "equal"]
            yield from (line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n" for line in lines)


class _LineMatcher(difflib.SequenceMatcher[str]):
    """A matcher that skips the common leading and trailing lines."""

    def __init__(self, old: list[str], new: list[str]) -> None:
        super().__init__()
        self._old = old
        self._new = new

    def get_matching_blocks(self) -> list[difflib.Match]:
        head = _count_equal(self._old, self._new)
        tail = _count_equal(self._old[head:][::-1], self._new[head:][::-1])
        old, new = (lines[head : len(lines) - tail] for lines in (self._old, self._new))
        is_long = min(len(old), len(new)) > _MATCHED_LINES_MAX
        inner = [] if is_long else difflib.SequenceMatcher(None, old, new).get_matching_blocks()[:-1]
        return [
            difflib.Match(0, 0, head),
            *(difflib.Match(head + match.a, head + match.b, match.size) for match in inner),
            difflib.Match(head + len(old), head + len(new), tail),
        ]


def _count_equal(old: list[str], new: list[str]) -> int:
    differing = (place for place, (one, other) in enumerate(zip(old, new, strict=False)) if one != other)
    return next(differing, min(len(old), len(new)))


def _format_range(start: int, end: int) -> str:
    return f"{start + (end > start)},{end - start}"
