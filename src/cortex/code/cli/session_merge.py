"""`cortex session merge`, which prints its warnings before it writes anything."""

from collections.abc import Callable
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.run import MERGE_SESSION
from cortex.code.ops.session_output import format_warnings
from cortex.code.sessions.jobs import MergeSession
from cortex.code.sessions.results import SessionMerge
from cortex.ops.operation import Request


@MERGE_SESSION.fill
def merge_after_warnings(send: Callable[[Request[Any]], Struct], request: Request[Any], options: Globals) -> Struct:
    """Send the merge. If it has warnings, print them first, and only then send the request that writes."""
    job = cast("MergeSession", request)
    if job.preview or job.stop_at_warnings:
        return send(job)
    first = cast("SessionMerge", send(replace(job, stop_at_warnings=True)))
    if first.merged or first.open_conflicts or not first.warnings:
        return first
    lines = [terminal.printable(line) for line in format_warnings(first.warnings)]
    (terminal.note if options.json else terminal.say)(lines)
    merge = cast("SessionMerge", send(replace(job, session=first.session.name)))
    if options.json:
        return merge
    return replace(
        merge,
        warnings=[warning for warning in merge.warnings if warning not in first.warnings],
        collisions=[one for one in merge.collisions if one not in first.collisions],
        notes=[note for note in merge.notes if note not in first.warnings],
    )
