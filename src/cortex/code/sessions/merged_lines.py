"""The lines that Cortex merged into a tree where git would have stopped. They are reported until they are delivered."""

from collections.abc import Iterable

from cortex.code.merge.diff import find_edits, split_lines
from cortex.code.merge.results import AutoResolution, LineSpan
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.merge.worktree.renames import find_renames
from cortex.code.model import CodeSession
from cortex.code.sessions import sides
from cortex.code.sessions.flush_marks import FlushMark, FlushMarks, MergedLines, ResolvedEntry
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.git.model import FileEntry, compare_files

# The marks of updates belong to the session's base snapshot, so they are deleted when a merge replaces it.
_UPDATE_TARGET = "update"


def save_updated_lines(
    workspace: Workspace, session: CodeSession, tree: Tree, resolutions: Iterable[AutoResolution]
) -> None:
    """Store the resolved lines of a session's files, in the transaction that has saved its new base."""
    marks = {
        one.path: FlushMark(ResolvedEntry(entry.blob, entry.mode, MergedLines(entry.blob, one.lines)), None)
        for one in resolutions
        if (entry := tree.files.get(one.path))
    }
    _get_update_marks(workspace, session).save(workspace.work_db, marks)


def add_updated_lines(
    workspace: Workspace, session: CodeSession, result: Tree, target: Tree, resolutions: Iterable[AutoResolution]
) -> list[AutoResolution]:
    """Add the lines that a session's updates resolved, for the files in which `result` differs from the target."""
    lines = {one.path: one.lines for one in resolutions}
    stored = _get_update_marks(workspace, session).read_merged_lines(workspace.work_db)
    earlier = Tree("", "", "virtual", workspace.trees.read_blob)
    renames = {}
    if any(path not in result.files for path in stored):
        unchanged = {path: entry for path, entry in result.files.items() if entry == target.files.get(path)}
        earlier.replace_files(unchanged | {path: FileEntry(merged.blob) for path, merged in stored.items()})
        renames = find_renames(earlier, result, compare_files(earlier.files, result.files))
    for original, merged in stored.items():
        path = renames.get(original, original)
        if result.files.get(path) != target.files.get(path) and (content := read_available(result, path)):
            lines[path] = join_spans(lines.get(path, ()) + locate_merged_lines(earlier, merged, content))
    return [AutoResolution(path, spans) for path, spans in lines.items()]


def locate_merged_lines(tree: Tree, merged: MergedLines, content: bytes) -> tuple[LineSpan, ...]:
    """Find the merged lines in a later version of their file. Return all lines if the merged version was pruned."""
    original = tree.read_blob(merged.blob)
    if original is None:
        return (LineSpan(1, len(content.splitlines())),)
    edits = list(find_edits(split_lines(original), split_lines(content)))
    return join_spans(_move_span(span, edits) for span in merged.lines)


def join_spans(spans: Iterable[LineSpan]) -> tuple[LineSpan, ...]:
    """Sort the spans, and join those that touch."""
    joined: list[LineSpan] = []
    for span in sorted(spans, key=lambda span: span.start):
        if joined and span.start <= joined[-1].start + joined[-1].count:
            last = joined.pop()
            joined.append(LineSpan(last.start, max(last.count, span.start + span.count - last.start)))
        else:
            joined.append(span)
    return tuple(joined)


def _get_update_marks(workspace: Workspace, session: CodeSession) -> FlushMarks:
    return FlushMarks(sides.get_base_row(workspace, session).id, _UPDATE_TARGET)


def _move_span(span: LineSpan, edits: list[tuple[slice, slice]]) -> LineSpan:
    """Shift a span by the edits above it, and extend it over those that overlap it."""
    start = old_start = span.start - 1
    end = old_end = old_start + span.count
    for old, new in edits:
        if old.stop <= old_start:
            start = new.stop + old_start - old.stop
        elif old.start <= old_start:
            start = new.start
        if old.start < old_end:
            end = new.stop + max(0, old_end - old.stop)
    return LineSpan(start + 1, max(0, end - start))
