"""Handlers of code queries. Each opens the tree, sets the deadline and calls the query's function."""

import time
import typing
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.answers import calls, dependencies, graph, impact, listing, overview, unused
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.questions import CodeQuestion, DescribeEdit, ShowCode
from cortex.code.answers.results import CodeAnswer
from cortex.code.context import JobContext
from cortex.code.jobs import TreeJob
from cortex.code.queries import edit_notes
from cortex.code.sessions.following import follow_target
from cortex.code.versions import recording
from cortex.code.vfs.opening import open_versions
from cortex.code.workspaces.access import OpenedTree, ask_tree
from cortex.errors import Forbidden, Invalid


def make_handler(answer: Callable[[Inquiry, Any], CodeAnswer]) -> Callable[[JobContext, Any], CodeAnswer]:
    """Build the job handler for the query function `answer`. Its `question` parameter gives the job type.

    An explicit deadline includes indexing time. The default starts after indexing, so that a first result is complete.
    """

    def handle(ctx: JobContext, job: CodeQuestion[Any]) -> CodeAnswer:
        deadline = None if job.deadline_ms is None else time.monotonic() + job.deadline_ms / 1000

        def run_query(opened: OpenedTree) -> CodeAnswer:
            if follow_target(ctx, opened.workspace, opened.view.tree):
                opened.view.catch_up(ctx.progress, deadline)
            default = time.monotonic() + ctx.settings.deadline_ms * job.get_deadline_factor() / 1000
            return answer(Inquiry(opened, deadline or default, ctx.check_cancelled), job)

        return ask_tree(ctx, job, run_query, deadline)

    handle.__annotations__["job"] = typing.get_type_hints(answer)["question"]
    return handle


def show_code(ctx: JobContext, job: ShowCode) -> CodeAnswer:
    """Show source after an access check. Only this query can quote unindexed files, such as secrets files."""

    def answer(inquiry: Inquiry, question: ShowCode) -> CodeAnswer:
        shown = listing.show_code(inquiry, question)
        for path in sorted({unit.path for unit in shown.units}):
            if not ctx.caller.may_read_secrets and is_secret_file(path, inquiry.view.read(path)):
                raise Forbidden(
                    f"cannot show {path}: it is a secrets file",
                    "over the network, reading it requires admin access to all projects",
                )
        return shown

    return make_handler(answer)(ctx, job)


def describe_edit(ctx: JobContext, job: DescribeEdit) -> CodeAnswer:
    """Handle a hook's query after an edit. The author is recorded first, because indexing may be slow."""
    _record_author(ctx, job, job.paths)

    def answer(inquiry: Inquiry, question: DescribeEdit) -> CodeAnswer:
        notes = edit_notes.describe_edit(inquiry, question)
        locks = edit_notes.describe_locks(inquiry, ctx.caller.actor, question.paths)
        return replace(notes, lines=[*locks, *notes.lines])

    return make_handler(answer)(ctx, job)


def _record_author(ctx: JobContext, job: TreeJob[Any], edited: Sequence[str]) -> None:
    """Record the caller as the author of the changes that its tool made. `edited` is empty after a shell command."""
    with open_versions(ctx, job) as opened:
        paths = []
        for name in edited:
            with suppress(Invalid):  # agents also edit files outside the tree
                paths.append(opened.locate(name, follow=True))
        if opened.row and (paths or not edited):
            recording.claim_changes(opened.store, opened.row, paths, ctx.caller.actor)


HANDLERS = (
    show_code,
    make_handler(listing.outline_code),
    make_handler(listing.list_units),
    make_handler(calls.find_callers),
    make_handler(calls.find_callees),
    make_handler(calls.find_references),
    make_handler(calls.show_hierarchy),
    make_handler(impact.assess_impact),
    make_handler(impact.find_tests),
    make_handler(dependencies.list_dependencies),
    make_handler(dependencies.find_cycles),
    make_handler(unused.find_unused),
    make_handler(graph.find_call_paths),
    make_handler(graph.draw_graph),
    make_handler(overview.draw_map),
    describe_edit,
)
