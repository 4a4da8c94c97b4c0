"""Dates the lines of a tracked document by its history, because the time of its import says nothing about them."""

import os
import posixpath
from collections.abc import Iterator

from cortex.errors import Unavailable
from cortex.trust.repository import branch
from cortex.trust.repository.history import HistoryReader
from cortex.trust.repository.mentions import find_mentions
from cortex.trust.repository.removals import Removals

# An edited line keeps its date if it has this share of its words in common with the line that it replaces.
_SAME_LINE_SHARE = 0.5
_LOG_OPTIONS = (
    "--first-parent", "-m", "--root", "--patch", "--unified=0", "--format=%x00%H %ct", "--no-color",
    "--no-ext-diff", "--no-textconv", "--no-show-signature",
)  # fmt: skip


def list_outlived(reader: HistoryReader, removals: Removals, path: str) -> list[str] | None:
    """Return the removed names that a document mentioned while they existed, or None if git does not track it.

    If the document has dropped a name since, its last version with the name counts. A fact may be from that version.
    """
    edits = list(_list_edits(reader, removals.tips[-1], path))
    if not edits:
        return None
    folder = posixpath.dirname(path)
    # For each name, the lines that mention it, and whether it existed when they were written.
    lines: dict[str, dict[str, bool]] = {}
    outlived: dict[str, bool] = {}
    for seconds, removed, added in edits:
        for line in added:
            for mention in find_mentions(line, removals.clues):
                matches = [match for match in removals.list_matches(mention, folder, line) if match.is_gone]
                if not matches:
                    continue
                known = lines.setdefault(mention.name, {})
                is_old = any(known[old] and _are_alike(old, line) for old in removed & known.keys())
                known[line] = is_old or any(match.existed_during(seconds, seconds) for match in matches)
        for name, known in lines.items():
            for line in (removed & known.keys()) - added:
                del known[line]
            if known:
                outlived[name] = any(known.values())
    return sorted(name for name, is_outlived in outlived.items() if is_outlived)


def _list_edits(reader: HistoryReader, tip: str, path: str) -> Iterator[tuple[float, set[str], set[str]]]:
    """Yield the time and the removed and added lines of each commit that changed a file, oldest first."""
    if len(reader.arrivals) >= branch.COMMITS_MAX:  # Older lines get the date of the oldest commit that is examined.
        oldest = next(iter(reader.arrivals))
        tip = f"{oldest}..{tip}"
        if entry := reader.git.run("--literal-pathspecs", "ls-tree", oldest, "--", path):
            text = os.fsdecode(reader.read_blob(entry.split()[2]) or b"")
            yield reader.arrivals[oldest], set(), set(text.split("\n"))
    try:
        log = reader.git.run("--literal-pathspecs", "log", "--follow", *_LOG_OPTIONS, tip, "--", path)
    except Unavailable:  # Finding a former name reads unrelated files, which a clone without large blobs lacks.
        log = reader.git.run("--literal-pathspecs", "log", "--no-follow", *_LOG_OPTIONS, tip, "--", path)
    for entry in reversed(f"\n{log}".split("\n\0")[1:]):
        lines = entry.partition("\n@@")[2].split("\n")
        removed = {line[1:] for line in lines if line.startswith("-")}
        added = {line[1:] for line in lines if line.startswith("+")}
        commit, seconds = entry.partition("\n")[0].split()
        yield reader.arrivals.get(commit, int(seconds)), removed, added


def _are_alike(one: str, other: str) -> bool:
    words = set(one.split())
    others = set(other.split())
    return len(words & others) >= _SAME_LINE_SHARE * len(words | others)
