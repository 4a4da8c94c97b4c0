"""Checking whether an anchored symbol was changed, moved or deleted in a tree."""

import difflib
import time
from bisect import bisect_left
from typing import NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from cortex.base.anchors import Anchor, AnchorRecord, CheckedAnchor, make_unchecked_anchor
from cortex.base.progress import ignore_progress
from cortex.base.quoting import abridge
from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import redact
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.anchors.comparing import CodeComparer
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.anchors.successors import SCORE_AFTER_DELETION, SuccessorSearch, measure_similarity, pair_tokens
from cortex.code.context import JobContext
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import NotFound, TimedOut, TooLarge, Unavailable
from cortex.git.program import Git

DIFF_LINES_MAX = 40
_DIFF_LINE_CHARS_MAX = 200
# Comparing takes quadratic time in the worst case.
_COMPARED_LINES_MAX = 5_000

MOVES_MAX = 8
# Tracing parses every file that a commit changed. It stops at a commit with more changed files than this.
CHANGED_FILES_MAX = 200
_CACHED_TRACES_MAX = 5_000


class AnchorChecker:
    """Checks anchor records against a tree.

    Unless `wait` is set, the search for moved symbols stops after `code.deadline_ms`.
    """

    def __init__(self, ctx: JobContext, reader: UnitReader, *, wait: bool = False) -> None:
        self._ctx = ctx
        self._reader = reader
        self.comparer = CodeComparer(reader)
        self._deadline = None if wait else time.monotonic() + ctx.settings.deadline_ms / 1000

    def is_about_tree(self, record: AnchorRecord) -> bool:
        """Check whether a record was created in this repository. Its name may differ between machines."""
        reader = self._reader
        return (
            record.workspace == reader.workspace.record.name
            or reader.has_commit(record.commit)
            or any(unit.body_hash == record.body_hash for unit in reader.list_units(record.path))
        )

    def check(self, record: AnchorRecord, *, renew: bool = False) -> CheckedAnchor:
        """Return a record's state, cached until the tree changes. With `renew`, include an updated record."""
        self._ctx.check_cancelled()
        memo = self._reader.view.memo
        tree = self._reader.tree
        if record not in memo:
            try:
                memo[record] = self._compute_state(record)
            except (NotFound, TimedOut, TooLarge) as error:
                return CheckedAnchor(record, make_unchecked_anchor(record, error.message))
        anchor, placed = memo[record]
        renewed = self.comparer.cite(placed, inferred=record.inferred) if placed and renew else None
        return CheckedAnchor(
            record, replace(anchor, workspace=self._reader.workspace.record.name, tree=tree.name), renewed
        )

    def _compute_state(self, record: AnchorRecord) -> tuple[Anchor, PlacedUnit | None]:
        reader = self._reader
        units = reader.list_units(record.path)
        same_name = self._list_same_name_units(record)
        match = next((placed for placed in same_name if placed.unit.body_hash == record.body_hash), None)
        for placed in [match] if match else same_name:
            if self.comparer.matches_record(record, placed):
                return self._describe(record, placed, None), placed
        body = reader.read_cited_body(record)
        match = match or (self._choose_overload(same_name, body or "") if same_name else self._search(record, body))
        if match:
            return self._describe(record, match, body), match
        if units and (record.path in reader.view.syntax_errors or record.path not in reader.view.sources):
            return make_unchecked_anchor(record, "its file cannot be parsed"), None
        return Anchor(path=record.path, name=record.name, state="gone"), None

    def _choose_overload(self, overloads: list[PlacedUnit], body: str) -> PlacedUnit:
        if len(overloads) == 1:
            return overloads[0]
        cited = pair_tokens(body, "")
        return max(overloads, key=lambda one: measure_similarity(cited, pair_tokens(self._reader.read_body(one), "")))

    def _search(self, record: AnchorRecord, body: str | None) -> PlacedUnit | None:
        progress = self._ctx.progress if self._deadline is None else ignore_progress
        is_overdue = self._deadline is not None and time.monotonic() > self._deadline
        if is_overdue or not self._reader.complete_index(progress, self._deadline):
            raise TimedOut("the symbol is missing from its file, and the search for it has not finished")
        search = SuccessorSearch(self._reader, record, body)
        return search.find_moved() or self._search_history(record, search)

    def _search_history(self, record: AnchorRecord, direct: SuccessorSearch) -> PlacedUnit | None:
        """Find a moved symbol from its last committed version. `direct`, the fallback, uses the cited version."""
        try:
            last, is_deleted = _trace_unit(self._reader, record)
        except NotFound, TooLarge, Unavailable:  # a shallow or partial clone lacks commits or their files
            return direct.find()
        if is_deleted:
            return direct.find(SCORE_AFTER_DELETION)
        if last == record:
            return direct.find()
        body = self._reader.read_cited_body(last)
        if same_name := self._list_same_name_units(last):
            return self._choose_overload(same_name, body or "")
        return SuccessorSearch(self._reader, last, body).find() or direct.find()

    def _list_same_name_units(self, record: AnchorRecord) -> list[PlacedUnit]:
        units = self._reader.list_units(record.path)
        return [PlacedUnit(record.path, unit) for unit in units if unit.qualified_name == record.name]

    def _describe(self, record: AnchorRecord, placed: PlacedUnit, body: str | None) -> Anchor:
        path, unit = placed
        anchor = Anchor(path=path, name=unit.qualified_name, state="fresh", line=unit.line, end_line=unit.end_line)
        if anchor.address != record.address:
            anchor = replace(anchor, state="moved", moved_from=record.address)
        if self.comparer.matches_record(record, placed):
            return anchor
        if is_secret_file(record.path, (body or "").encode()) or self._reader.is_secret(path):
            return replace(anchor, state="stale", reason="changes to a secrets file are not shown")
        if body is None:
            return replace(anchor, state="stale", reason="the cited text is not on this machine")
        diff = _format_diff(body, self._reader.read_body(placed))
        return replace(anchor, state="stale", diff=diff, reason=None if diff else "the difference cannot be shown")


def _format_diff(old: str, new: str) -> str | None:
    """Return the start of a unified diff. Credentials are redacted, because agents are shown it automatically."""
    if any("\0" in text or text.count("\n") > _COMPARED_LINES_MAX for text in (old, new)):
        return None
    before, after = (redact(text, credentials.find(text)).split("\n") for text in (old, new))
    lines = list(difflib.unified_diff(before, after, n=1, lineterm=""))[2:]
    if len(lines) > DIFF_LINES_MAX:
        lines[DIFF_LINES_MAX:] = [f"… and {len(lines) - DIFF_LINES_MAX:,} more"]
    return "\n".join(abridge(line, _DIFF_LINE_CHARS_MAX) for line in lines) or None


# Tracing a symbol through the commits that renamed or moved it. Within a single commit, a symbol changes little and
# there are few other candidates, so matching is reliable.


class UnitTrace(NamedTuple):
    """The last committed version of a symbol, and whether a commit deleted the symbol instead of moving it."""

    last: AnchorRecord
    is_deleted: bool = False


# Traces by record and commit. Unlike a tree's memo, this cache survives edits.
_traces: WeakKeyDictionary[Workspace, dict[tuple[AnchorRecord, str], UnitTrace]] = WeakKeyDictionary()


def _trace_unit(reader: UnitReader, record: AnchorRecord) -> UnitTrace:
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
