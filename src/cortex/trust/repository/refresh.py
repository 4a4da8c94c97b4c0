"""Brings the cached table of removals up to date. This is the only way from a read to git."""

import os
import posixpath
import time
from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from cortex.base.system import files
from cortex.errors import CortexError, Unavailable
from cortex.git.git_layout import GitFolders, is_partial_clone
from cortex.git.program import Git
from cortex.trust.repository import branch, removals
from cortex.trust.repository.history import CommitChanges, HistoryReader
from cortex.trust.repository.mentions import find_mentions
from cortex.trust.repository.removals import Removals

# The caches of this many repositories are kept.
REPOSITORIES_MAX = 200

# An edited line keeps its date if it has this share of its words in common with the line that it replaces.
_SAME_LINE_SHARE = 0.5
_LOG_OPTIONS = (
    "--first-parent", "-m", "--root", "--patch", "--unified=0", "--format=%x00%H %ct", "--no-color",
    "--no-ext-diff", "--no-textconv", "--no-show-signature",
)  # fmt: skip


def refresh_removals(known: Removals, git_dir: Path, cache: Path, paths: Collection[str], seconds: float) -> Removals:
    """Update the table and date the documents at `paths`. If that fails, return what is known with a `problem`.

    The commits that were read within `seconds` are cached, so the next call continues with the others.
    """
    root = git_dir.parent if git_dir.name == ".git" else git_dir
    result = msgspec.structs.replace(known, problem="")
    with closing(Git(root, GitFolders(git_dir, git_dir))) as git:
        reader = HistoryReader(git, {}, time.monotonic() + seconds)
        try:
            result = _read_table(reader, cache.with_suffix(".commits"))
            # Hooks use the dates from earlier commits until the new ones are ready.
            result.documents = dict(known.documents)
            if (result.tips, result.table) == (known.tips, known.table):
                result.dated = set(known.dated)
            elif paths:  # A briefing may be waiting for the table.
                _write_cache(cache, result)
            for path in paths:
                if result.table and removals.hash_document(path) not in result.dated:
                    reader.check_deadline()
                    _date_document(reader, result, path)
        except CortexError as error:
            result.problem = error.message
        except OSError as error:
            result.problem = str(error)
    _write_cache(cache, msgspec.structs.replace(result, problem=""))
    return result


def _read_table(reader: HistoryReader, commits_cache: Path) -> Removals:
    refs, stamps = branch.find_refs(reader.git.folders.common)
    tips = branch.find_tips(reader.git, refs)
    if not tips:
        return Removals(stamps=stamps)
    if data := removals.read_cache(commits_cache):
        reader.changes = msgspec.msgpack.decode(data, type=dict[str, CommitChanges])
    try:
        return msgspec.structs.replace(removals.build_removals(reader.list_names(tips, refs)), stamps=stamps, tips=tips)
    finally:
        _write_cache(commits_cache, reader.changes)


def _date_document(reader: HistoryReader, table: Removals, path: str) -> None:
    try:
        outlived = _list_outlived(reader, table, path)
    except Unavailable:
        if not is_partial_clone(reader.git.folders.common):
            raise
        outlived = None  # The clone lacks the earlier versions, so the time of the import counts.
    key = removals.hash_document(path)
    table.dated.add(key)
    table.documents.pop(key, None)
    if outlived is not None:
        table.documents[key] = outlived


def _write_cache(path: Path, value: object) -> None:
    """Write a cache file. If the disk is full or read-only, the next read asks git again."""
    data = msgspec.msgpack.encode(value)
    with suppress(OSError):
        path.parent.mkdir(mode=0o700, exist_ok=True)
        if not path.exists():
            others = sorted(path.parent.glob(f"*{path.suffix}"), key=lambda other: other.stat().st_mtime)
            for oldest in others[: 1 - REPOSITORIES_MAX]:
                files.remove_file(oldest)
        files.replace_atomically(path, removals.compute_checksum(data) + data)


def _list_outlived(reader: HistoryReader, removals: Removals, path: str) -> list[str] | None:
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
