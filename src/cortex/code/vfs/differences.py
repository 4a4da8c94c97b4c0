"""Unified diffs between versions, times and trees."""

import difflib
import io
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from cortex.code.context import JobContext
from cortex.code.trees.model import FileEntry, quote_path
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion
from cortex.code.versions.secret_files import is_secret_file
from cortex.code.versions.store import VirtualTree
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions
from cortex.code.vfs.reading import decode_text
from cortex.errors import NotFound, TooLarge

DIFF_CHARACTERS_MAX = 8 << 20

_CONTEXT_LINES = 3
# Matching takes quadratic time at worst. A changed stretch that is longer is shown as replaced whole.
_MATCHED_LINES_MAX = 10_000


class PatchSide(NamedTuple):
    """A file before or after a change. `read_text` gives None for a binary one, or raises NotFound or TooLarge."""

    path: str
    entry: FileEntry | None
    read_text: Callable[[], str | None]


def diff_files(ctx: JobContext, job: jobs.DiffFiles) -> results.FileDifferences:
    """A version whose content is not kept is named with the reason, in place of its lines."""
    with open_versions(ctx, job, job.path) as opened:
        path = opened.locate(job.path)
        new = opened.select(path, job.to_version, job.until)
        source, old = _choose_old_side(opened, path, job, new)
        if path and not (old or new or opened.list_history(path)):
            raise NotFound(f"no version of {path} was seen", "ignored files are left out")
        names = old.keys() | new.keys()
        if source.tree.kind == "commit" and not (job.to_version or job.until):  # discounts git's conversions
            names &= {change.path for change in opened.workspace.changes(opened.tree, source.tree)}
        pairs = [(old.get(name, FileVersion(name, 0)), new.get(name, FileVersion(name, 0))) for name in sorted(names)]
        pairs = [(before, after) for before, after in pairs if before.entry != after.entry]
        files, size = [], 0
        for before, after in pairs[: job.limit]:
            ctx.check_cancelled()
            files.append(_compare_versions(source, before, opened, after))
            if (size := size + len(files[-1].diff)) > DIFF_CHARACTERS_MAX:
                break
        return results.FileDifferences(tree=opened.info, files=files, total=len(pairs))


def format_patch(old: PatchSide, new: PatchSide) -> str:
    """The change of one file in git's format."""
    old_name, new_name = quote_path(f"a/{old.path}"), quote_path(f"b/{new.path}")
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
        before, after = old.read_text(), new.read_text()
    except (NotFound, TooLarge) as error:
        return f"{text}{error.message}\n"
    if before is None or after is None:
        text += f"Binary files {old_name} and {new_name} differ\n" if old_file.blob != new_file.blob else ""
    elif before != after:
        text += f"--- {old_name if old.entry else '/dev/null'}\n+++ {new_name if new.entry else '/dev/null'}\n"
        text += "".join(format_hunks(before, after))
    return text


def format_hunks(old_text: str, new_text: str) -> Iterator[str]:
    """The hunks of a unified diff, line by line with their line ends."""
    old, new = (io.StringIO(text, newline="\n").readlines() for text in (old_text, new_text))
    for group in _LineMatcher(old, new).get_grouped_opcodes(_CONTEXT_LINES):
        first, last = group[0], group[-1]
        yield f"@@ -{_format_range(first[1], last[2])} +{_format_range(first[3], last[4])} @@\n"
        for tag, old_start, old_end, new_start, new_end in group:
            lines = [(" " if tag == "equal" else "-") + line for line in old[old_start:old_end]]
            lines += [f"+{line}" for line in new[new_start:new_end] if tag != "equal"]
            yield from (line if line.endswith("\n") else f"{line}\n\\ No newline at end of file\n" for line in lines)


class _LineMatcher(difflib.SequenceMatcher[str]):
    """Matches only what lies between the common start and the common end."""

    def __init__(self, old: list[str], new: list[str]) -> None:
        super().__init__()
        self._old, self._new = old, new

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


def _choose_old_side(
    opened: VersionedTree, path: str, job: jobs.DiffFiles, new: dict[str, FileVersion]
) -> tuple[VersionedTree, dict[str, FileVersion]]:
    if job.source or job.version or job.at:
        source = opened.open_other(job.source)
        return source, source.select(path, job.version, job.at)
    if new.keys() <= {path} and (history := opened.list_history(path)):
        number = job.to_version or new.get(path, history[0]).version
        earlier = next((each for each in history if each.version < number or each.cause == "base"), None)
        return opened, {path: earlier} if earlier else {}
    tree, workspace = opened.tree, opened.workspace
    if isinstance(tree, VirtualTree):
        base = opened.store.open_base(tree.row)
    elif tree.kind == "folder" and opened.row:
        return opened, opened.select(path, at=opened.row.complete_since)
    else:
        base = workspace.trees.open_commit(tree.head.commit)
    source = VersionedTree(opened.ctx, workspace, base)
    return source, source.select(path)


def _compare_versions(
    source: VersionedTree, old: FileVersion, opened: VersionedTree, new: FileVersion
) -> results.FileDifference:
    opened.check_reads([new.path])
    text = format_patch(
        PatchSide(old.path, old.entry, partial(_read_text, source, old)),
        PatchSide(new.path, new.entry, partial(_read_text, opened, new)),
    )
    return results.FileDifference(
        new.path, "deleted" if not new.blob else "changed" if old.blob else "added", old.version, new.version, text
    )


def _read_text(opened: VersionedTree, version: FileVersion) -> str | None:
    if version.omitted == "secret":
        raise NotFound(OMISSION_TEXTS["secret"])
    if opened.is_withheld(version):
        raise NotFound("ignored files are left out")
    return decode_text(opened.load(version)[1]) if version.blob else ""
