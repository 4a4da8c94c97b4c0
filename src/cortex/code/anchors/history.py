"""Tracing a symbol through the commits that renamed or moved it.

Within a single commit, a symbol changes little and there are few other candidates, so matching is reliable.
"""

from bisect import bisect_left
from typing import NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from cortex.base.anchors import AnchorRecord
from cortex.code.anchors.reader import UnitReader
from cortex.code.anchors.successors import SuccessorSearch
from cortex.code.workspaces.workspace import Workspace
from cortex.git.program import Git

MOVES_MAX = 8
# Tracing parses every file that a commit changed. It stops at a commit with more changed files than this.
CHANGED_FILES_MAX = 200
_CACHED_TRACES_MAX = 5_000


class UnitTrace(NamedTuple):
    """The last committed version of a symbol, and whether a commit deleted the symbol instead of moving it."""

    last: AnchorRecord
    is_deleted: bool = False


# Traces by record and commit. Unlike a tree's memo, this cache survives edits.
_traces: WeakKeyDictionary[Workspace, dict[tuple[AnchorRecord, str], UnitTrace]] = WeakKeyDictionary()


def trace_unit(reader: UnitReader, record: AnchorRecord) -> UnitTrace:
    git = reader.workspace.trees.git
    head = reader.tree.head.commit
    if not (git and head and record.name and record.commit != head and reader.has_commit(record.commit)):
        return UnitTrace(record)
    traces = _traces.setdefault(reader.workspace, {})
    if (record, head) not in traces:
        if len(traces) >= _CACHED_TRACES_MAX:
            del traces[next(iter(traces))]
        traces[record, head] = _follow_moves(reader, git, record, head)
    return traces[record, head]


def _follow_moves(reader: UnitReader, git: Git, record: AnchorRecord, head: str) -> UnitTrace:
    for _ in range(MOVES_MAX):
        if present := _cite_at(reader, git, record, head):
            return UnitTrace(present)
        removal = _find_removal(reader, git, record, head)
        parent = removal and git.find_commit(f"{removal}^")
        if not (removal and parent and (last := _cite_at(reader, git, record, parent))):
            break
        after = reader.open_commit(removal)
        search = SuccessorSearch(after, last, reader.read_cited_body(last), is_indexed=False)
        if len(search.changed_paths) > CHANGED_FILES_MAX:
            return UnitTrace(last)
        if not (successor := search.find()):
            return UnitTrace(last, is_deleted=True)
        record = after.cite(successor)
    return UnitTrace(record)


def _find_removal(reader: UnitReader, git: Git, record: AnchorRecord, head: str) -> str | None:
    span = f"{record.commit}..{head}"
    path = f":(literal){record.path}"
    commits = git.run("rev-list", "--first-parent", "--reverse", span, "--", path).split()
    position = bisect_left(commits, x=True, key=lambda commit: _cite_at(reader, git, record, commit) is None)
    return commits[position] if position < len(commits) else None


def _cite_at(reader: UnitReader, git: Git, record: AnchorRecord, commit: str) -> AnchorRecord | None:
    blob = git.run("rev-parse", "--verify", "--quiet", f"{commit}:{record.path}").strip()
    units = reader.list_former_units(record.path, blob) if blob else []
    hashes = [unit.body_hash for unit in units if unit.qualified_name == record.name]
    if not hashes:
        return None
    return replace(
        record, blob=blob, commit=commit, body_hash=record.body_hash if record.body_hash in hashes else hashes[-1]
    )
