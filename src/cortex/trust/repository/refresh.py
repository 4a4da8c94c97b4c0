"""Brings the cached table of removals up to date. This is the only way from a read to git."""

import time
from collections.abc import Collection
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from cortex.base.system import files
from cortex.errors import CortexError, Unavailable
from cortex.git.git_layout import GitFolders, is_partial_clone
from cortex.git.program import Git
from cortex.trust.repository import branch, documents, removals
from cortex.trust.repository.history import CommitChanges, HistoryReader
from cortex.trust.repository.removals import Removals

# The caches of this many repositories are kept.
REPOSITORIES_MAX = 200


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
        outlived = documents.list_outlived(reader, table, path)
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
