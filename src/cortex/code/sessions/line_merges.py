"""Merging by lines within a time limit, to find out whether one version of a file contains the edits of another."""

from contextlib import suppress

from cortex.code.merge.deadline import limit_time
from cortex.code.merge.diff import includes_edits, is_ambiguous, merge_lines, merge_sequences, split_lines
from cortex.code.merge.versions import Three

_SECONDS_MAX = 2


def try_merge_lines(texts: Three[bytes | None]) -> bytes | None:
    """Return the merged text, or None if a version is missing, the edits conflict, or merging takes too long."""
    base, ours, theirs = texts
    if base is not None and ours is not None and theirs is not None:
        with suppress(TimeoutError), limit_time(_SECONDS_MAX):
            versions = Three(base, ours, theirs)
            merged = merge_lines(versions)
            if merged is None and is_ambiguous(versions):
                return try_git_merge(texts)
            return merged
    return None


def try_git_merge(texts: Three[bytes | None]) -> bytes | None:
    """Return git's merge of three versions, or None if one is missing or git has no single result."""
    from cortex.code.merge.git_merge import merge_with_git

    base, ours, theirs = texts
    if base is not None and ours is not None and theirs is not None:
        with suppress(OSError):
            by_git = merge_with_git(Three(base, ours, theirs))
            if by_git and len(by_git.results) == 1:
                return by_git.results[0]
    return None


def includes_lines(texts: Three[bytes], *, may_border: bool) -> bool:
    """Check whether `ours` has the edits of `theirs`. With `may_border`, they can be next to or among other edits."""
    lines = texts.map(split_lines)
    with suppress(TimeoutError), limit_time(_SECONDS_MAX):
        return merge_sequences(lines) == lines.ours or (may_border and includes_edits(*lines))
    return False
