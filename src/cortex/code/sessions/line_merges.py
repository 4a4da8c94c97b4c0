"""Merging by lines within a time limit, to find out whether one version of a file contains the edits of another."""

from contextlib import suppress

from cortex.code.merge.deadline import limit_time
from cortex.code.merge.diff import merge_lines
from cortex.code.merge.versions import Three

_SECONDS_MAX = 2


def try_merge_lines(texts: Three[bytes | None]) -> bytes | None:
    """Return the merged text, or None if a version is missing, the edits conflict, or merging takes too long."""
    base, ours, theirs = texts
    if base is not None and ours is not None and theirs is not None:
        with suppress(TimeoutError), limit_time(_SECONDS_MAX):
            return merge_lines(Three(base, ours, theirs))
    return None
