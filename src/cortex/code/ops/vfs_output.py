"""Text output for files and their versions."""

import base64
from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from cortex.base.anchors import format_changes
from cortex.base.plurals import format_count
from cortex.base.quoting import format_label
from cortex.code.trees.model import name_some, quote_path
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.vfs import results
from cortex.ops.operation import Output

_LISTED_MAX = 30
_CAUSES = {"base": "initial version", "found": "existed at first scan", "seen": "author unknown"}


def _name_tree(answer: Any) -> list[str]:
    return [f"tree: {answer.tree.describe()}"]


def _describe_content(file: results.FileContent) -> list[str]:
    facts = [f"version {file.version}", format_count(file.size, "byte"), file.language]
    facts += ["binary (base64 as text)"] if file.encoding == "base64" else []
    facts += [f"continues at offset {file.next_offset}"] if file.next_offset is not None else []
    return [f"{quote_path(file.path)} in {file.tree.describe()}: {', '.join(filter(None, facts))}"]


def _decode_content(file: results.FileContent) -> bytes:
    return base64.b64decode(file.content) if file.encoding == "base64" else file.content.encode()


def _shorten_content(file: results.FileContent, fits: Callable[[Any], bool]) -> results.FileContent:
    """Truncate the content after a full line or base64 group. Set the offset at which the next read continues."""
    while file.content and not fits(file):
        part = file.content[: len(file.content) // 6 * 4]
        file = replace(file, content=part[: part.rfind("\n") + 1] or part)
        file = replace(file, next_offset=file.offset + len(_decode_content(file)))
    return file


def _format_state(version: FileVersion) -> str:
    state = (
        "deleted" if not version.blob else "unchanged" if version.size is None else format_count(version.size, "byte")
    )
    return state + (f" (not stored: {OMISSION_TEXTS[version.omitted]})" if version.omitted else "")


def _format_written(version: FileVersion) -> str:
    return f"{quote_path(version.path)}: version {version.version}, {_format_state(version)}"


def _truncate_lines(lines: list[str]) -> list[str]:
    return lines[:_LISTED_MAX] + ([f"and {len(lines) - _LISTED_MAX:,} more"] if len(lines) > _LISTED_MAX else [])


def _format_listing(listing: results.FolderItems) -> Iterator[str]:
    width = max((len(item.path) for item in listing.items), default=0) + 1
    for item in listing.items:
        if item.kind == "folder":
            yield f"{quote_path(item.path + '/'):<{width}}  {format_count(item.files or 0, 'file')}"
        else:
            size = "" if item.size is None else format_count(item.size, "byte")
            kind = "link" if item.kind == "link" else item.language or ""
            yield f"{quote_path(item.path):<{width}}  v{item.version}  {size}  {kind}".rstrip()
    if len(listing.items) < listing.total or not listing.items:
        yield f"{len(listing.items):,} of {format_count(listing.total, 'item')}"


def _format_author(version: FileVersion) -> str:
    if version.author is None:
        return _CAUSES.get(version.cause, version.cause)
    author = format_label(version.author)
    return {"hook": author, "shell": f"probably {author} (shell)"}.get(version.cause, f"{author} ({version.cause})")


def _format_history(history: results.FileHistory) -> Iterator[str]:
    for each in history.versions:
        place = "" if each.tree in {history.tree.root, history.tree.name} else f"  in {quote_path(each.tree)}"
        name = f"{quote_path(each.path)}  v{each.version}"
        yield f"{each.at}  {name}  {_format_state(each)}  {_format_author(each)}{place}"
    if not history.versions:
        yield "No changes were recorded."
    if history.more:
        yield "There are older versions."
    for root in history.removed_worktrees:
        yield f"removed worktree, restorable as `source`: {quote_path(root)}"
    yield from format_changes(history.changes)
    yield from history.notes


def _describe_differences(differences: results.FileDifferences) -> list[str]:
    shown = f"; the first {len(differences.files):,} are shown" if len(differences.files) < differences.total else ""
    return [f"{format_count(differences.total, 'changed file')} in {differences.tree.describe()}{shown}"]


def _format_restored(restored: results.RestoredFiles) -> Iterator[str]:
    restore, delete = ("would restore", "would delete") if restored.dry_run else ("restored", "deleted")
    lines = []
    for file in restored.files:
        path = quote_path(f"{restored.folder}/{file.path}" if restored.folder else file.path)
        line = f"{delete} {path}" if file.deleted else f"{restore} {path} from version {file.from_version}"
        lines.append(
            line + (f"; the previous content is version {file.replaced_version}" if file.replaced_version else "")
        )
    yield from _truncate_lines(lines)
    yield from _truncate_lines([f"skipped: {quote_path(reason)}" for reason in restored.skipped.values()])
    yield from restored.notes
    if not restored.files:
        yield "Nothing was changed." + (
            " Choose a path and `version`, or a time with `at`." if restored.history else ""
        )
    if restored.history:
        yield from _format_history(restored.history)


def _format_copy(copy: results.CopiedTree) -> Iterator[str]:
    yield (
        f"Created {copy.tree.describe()}: {format_count(copy.tree.files, 'file')}. Pass its name as `tree` or `source`."
    )
    if copy.left_out:
        yield f"Left out (secrets files, or too large): {name_some(copy.left_out)}"


def _format_forgotten(forgotten: results.ForgottenVersions) -> Iterator[str]:
    paths = f" of {name_some(forgotten.paths)}" if forgotten.paths else ""
    yield (
        f"{'Would erase' if forgotten.dry_run else 'Erased'} "
        f"{format_count(forgotten.contents, 'stored version')}{paths}."
    )
    yield from _truncate_lines([f"still on disk: {quote_path(path)}" for path in forgotten.remaining])
    yield "Git's commits and earlier backups are not changed."


def _format_status(status: results.VersionsStatus) -> Iterator[str]:
    yield f"workspace  {status.workspace}"
    if status.delay_seconds is None:
        yield "watching   no: changes are detected only by hooks and queries"
    else:
        until = "until `cortex vfs watch --stop`" if status.always_watched else "while in use"
        yield f"watching   {format_count(status.watched_worktrees, 'worktree')} {until}, delay {status.delay_seconds} s"
    yield from (f"failure    {failure}" for failure in status.failures)
    space = f"{status.used_bytes / 1e6:,.1f} of {status.budget_bytes / 1e6:,.0f} MB"
    yield f"stored     {format_count(status.versions, 'version')}, {space} (code.versions_mb)"
    if status.pruned_at:
        yield f"pruned     {format_count(status.pruned_contents, 'version')}, last at {status.pruned_at}"
    yield from _truncate_lines([f"left out   {quote_path(path)}: {reason}" for path, reason in status.left_out.items()])
    yield from _truncate_lines([f"{tree.kind:<10} {quote_path(tree.name)}  {tree.created_at}" for tree in status.trees])
    yield from _truncate_lines([f"removed    {quote_path(root)}" for root in status.removed_worktrees])


CONTENT = Output(lambda file: [file.content], _describe_content, shorten=_shorten_content, raw=_decode_content)
WRITTEN = Output(lambda version: [_format_written(version)], _name_tree)
CHANGED = Output(lambda changed: _truncate_lines(list(map(_format_written, changed.files))), _name_tree)
LISTING = Output(_format_listing, _name_tree)
HISTORY = Output(_format_history, _name_tree)
DIFFERENCES = Output(
    lambda result: [file.diff.removesuffix("\n") for file in result.files],
    _describe_differences,
    raw=lambda result: "".join(file.diff for file in result.files).encode(),
)
RESTORED = Output(_format_restored, _name_tree)
COPY = Output(_format_copy)
DROPPED = Output(lambda dropped: [f"Dropped {dropped.name}."])
FORGOTTEN = Output(_format_forgotten)
STATUS = Output(_format_status)
