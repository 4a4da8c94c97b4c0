"""Learning from a hook who wrote the latest versions."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from cortex.code.context import JobContext
from cortex.code.jobs import TreeJob
from cortex.code.versions import recording
from cortex.code.vfs.opening import open_versions
from cortex.errors import Invalid


def record_author(ctx: JobContext, job: TreeJob[Any], edited: Sequence[str]) -> None:
    """Keep what the caller's tool changed, as the caller's work. No paths stand for a shell command."""
    with open_versions(ctx, job) as opened:
        paths = []
        for name in edited:
            with suppress(Invalid):  # agents also edit files outside the tree
                paths.append(opened.locate(name, follow=True))
        if opened.row and (paths or not edited):
            recording.claim_changes(opened.store, opened.row, paths, ctx.caller.actor)
