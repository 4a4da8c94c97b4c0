"""Runs the searches that a model asks for. The model has no tools, because it reads text that nobody has reviewed."""

import posixpath
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Annotated

from msgspec import Meta, Struct

from cortex.base import token_count
from cortex.base.quoting import quote
from cortex.trust.checking.source import QUOTE_CHARS_MAX, BranchFiles

SEARCHES_MAX = 16
LISTING_TOKENS = 1_200
_READ_LINES = 120
_MATCHING_FILES_MAX = 8
_MATCHING_LINES_MAX = 24
_NAMED_FILES_MAX = 12
# A listing that is too long names fewer and fewer files of each folder.
_NAMES_PER_FOLDER = (200, 30, 10, 3, 0)
_PROSE_ENDINGS = (".md", ".rst", ".txt")
_CUT = "(cut: search more narrowly, or read on from a later line)"


class Search(Struct, frozen=True, kw_only=True):
    """A search for `text` below `path`. Without a text, it reads that file from `line`, or lists that folder."""

    text: Annotated[str, Meta(max_length=QUOTE_CHARS_MAX)] | None = None
    path: Annotated[str, Meta(max_length=1_000)] | None = None
    line: int | None = None


def run_searches(files: BranchFiles, searches: Sequence[Search], max_tokens: int) -> str:
    """Return the results. Short ones leave their share of the tokens to the others."""
    results = [_run_search(files, search) for search in searches[:SEARCHES_MAX]]
    texts = [""] * len(results)
    for done, number in enumerate(sorted(range(len(results)), key=lambda each: sum(map(len, results[each])))):
        texts[number] = _cut_lines(results[number], max_tokens // (len(results) - done))
        max_tokens -= token_count.count(texts[number]) + 1
    return "\n".join(texts)


def list_folders(paths: Iterable[str]) -> list[str]:
    """Return a line for each folder, the outermost first, with as many of its files as fit."""
    names_by_folder = defaultdict(list)
    for path in sorted(paths):
        names_by_folder[posixpath.dirname(path)].append(posixpath.basename(path))
    folders = sorted(names_by_folder, key=lambda folder: (bool(folder), folder.count("/"), folder))
    for count in _NAMES_PER_FOLDER:
        # The outermost folder has the manifests, so its files are named for longest.
        counts = [max(count, _NAMES_PER_FOLDER[1])] + [count] * len(folders)
        lines = [
            _describe_folder(folder, names_by_folder[folder], shown)
            for folder, shown in zip(folders, counts, strict=False)
        ]
        if token_count.count("\n".join(lines)) <= LISTING_TOKENS:
            break
    return _cut_lines(lines, LISTING_TOKENS).splitlines()


def _describe_folder(folder: str, names: list[str], count: int) -> str:
    rest = [f"(+{len(names) - count})"] if len(names) > count else []
    return " ".join([f"{folder or '.'}/:", *names[:count], *rest])


def _run_search(files: BranchFiles, search: Search) -> list[str]:
    path = posixpath.normpath(f"/{search.path or ''}").strip("/")
    below = [name for name in files.paths if f"{name}/".startswith(f"{path}/" if path else "")]
    if not below:
        return [f"# {quote(path)}: no such file or folder, or one that cannot be evidence"]
    if search.text:
        heading = f"# Search for {quote(search.text)}" + (f" in {path}" if path else "")
        is_valid = search.text.isprintable() and not search.text.isspace()
        return [heading, *(_find_lines(files, search.text, path, below) if is_valid else ["(give one line of text)"])]
    if path not in files.paths:
        return [f"# Folder {path or '.'}", *list_folders(below)]
    text = files.read_text(path)
    if text is None:
        return [f"# File {path}: binary, too large or secret"]
    lines = text.removesuffix("\n").split("\n")
    first = max(1, search.line or 1)
    shown = enumerate(lines[first - 1 : first - 1 + _READ_LINES], first)
    return [
        f"# File {path}, {len(lines)} lines",
        *(_format_line(number, line) for number, line in shown if line.strip()),
    ]


def _find_lines(files: BranchFiles, text: str, path: str, below: list[str]) -> list[str]:
    """List the matching lines. Code comes before prose, and outer files before inner ones."""
    wanted = text.lower()
    names = sorted(files.list_matching(text, path), key=lambda name: (name.endswith(_PROSE_ENDINGS), name.count("/")))
    # A match inside a secret must not show, or a model could guess the secret piece by piece.
    matching = (name for name in names if wanted in (files.read_text(name) or "").lower())
    names = list(islice(matching, _MATCHING_FILES_MAX + _NAMED_FILES_MAX + 1))
    shown = names[:_MATCHING_FILES_MAX]
    output = []
    if named := sorted(name for name in below if wanted in name.lower()):
        output.append(f"Paths with it: {_name_some(named)}")
    if others := names[_MATCHING_FILES_MAX:]:
        output.append(f"Also in, but not shown: {_name_some(others)}")
    count = _MATCHING_LINES_MAX // max(1, len(shown))
    for name in shown:
        lines = (files.read_text(name) or "").split("\n")
        matches = [(number, line) for number, line in enumerate(lines, 1) if wanted in line.lower()]
        if matches:
            output.append(f"{name}:" if len(matches) <= count else f"{name} ({count} of {len(matches)} matches):")
        output += (_format_line(number, line, line.lower().find(wanted)) for number, line in matches[:count])
    return output or ["(no match)"]


def _name_some(names: list[str]) -> str:
    return " ".join(names[:_NAMED_FILES_MAX]) + (" (and more)" if names[_NAMED_FILES_MAX:] else "")


def _format_line(number: int, line: str, position: int = 0) -> str:
    """Show a line of a file. Of a long one, show the part around `position`."""
    start = max(0, min(position - QUOTE_CHARS_MAX // 2, len(line) - QUOTE_CHARS_MAX))
    return f"{number}: {line[start : start + QUOTE_CHARS_MAX].strip()}"


def _cut_lines(lines: list[str], max_tokens: int) -> str:
    room = max_tokens - token_count.count(_CUT)
    for number, line in enumerate(lines):
        room -= token_count.count(line) + 1
        if room < 0:
            return "\n".join([*lines[:number], _CUT])
    return "\n".join(lines)
