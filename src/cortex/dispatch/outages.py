"""Reads that answer from this machine while the server is away or rejects the API key."""

from typing import cast

from msgspec import Struct, structs

from cortex.base.request_base import Request
from cortex.dispatch.local_backend import run_on_database
from cortex.dispatch.pipeline import check_repository, hand_over
from cortex.errors import CortexError
from cortex.memory.ops.export.export import ExportFacts
from cortex.memory.ops.facts.read import FactPage, ListFacts
from cortex.memory.ops.private import exporting, listing
from cortex.memory.ops.search.recall import Recall
from cortex.memory.recall import briefings
from cortex.ops.calls import Backend, OperationCall, PipelineStep, add_notes
from cortex.ops.operation import Operation


async def read_locally[R: Struct](
    backend: Backend, operation: Operation, request: Request[R], outage: CortexError
) -> R:
    """Run a read without the server. Raises `outage` if this machine has no part of the result."""
    if not backend.has_private():
        raise outage
    if isinstance(request, ExportFacts) and not request.includes_private():
        outage.hint += "; with --include-private, your private facts are exported without the server"
        raise outage
    steps: list[PipelineStep] = [_read_private]
    if operation.steps.repository in ("facts", "briefing"):  # the other checks scan the server's facts
        steps.insert(0, check_repository)
    return await OperationCall(backend, operation, [hand_over, *steps]).proceed(request)


async def _read_private[R: Struct](call: OperationCall, request: Request[R]) -> R:
    private = await call.backend.open_private()
    response: Struct
    match request:
        case ExportFacts():
            response = await exporting.export_private(private, request)
        case ListFacts():
            shared_cursor, _, cursor = (request.cursor or "").partition(listing.SEPARATOR)
            if cursor == listing.DONE:
                return cast("R", FactPage(facts=[], next=None))
            page = await run_on_database(private, call.operation, structs.replace(request, cursor=cursor or None))
            # The server's position is kept, so the next page has its facts if it is back.
            response = structs.replace(page, next=page.next and f"{shared_cursor}{listing.SEPARATOR}{page.next}")
        case _:
            response = await run_on_database(private, call.operation, request)
    return cast("R", response)


def describe_outage(outage: CortexError) -> str:
    return f"this result is incomplete, and has no facts from the server: {outage}"


def mark_incomplete[R: Struct](operation: Operation, request: Struct, response: R, outage: CortexError) -> R:
    assert operation.remote.outage_flag is not None, "only such operations answer in an outage"
    notes = [describe_outage(outage)]
    marked: Struct = add_notes(response, notes)
    if isinstance(request, Recall) and isinstance(response, briefings.Briefing):
        facts = [briefings.restore_fact(fact) for fact in response.facts]
        # This note comes first, because a small budget cuts off the last ones.
        noted = structs.replace(response, notes=[*notes, *response.notes])
        marked = briefings.rebuild_briefing(noted, facts, (), has_query=bool((request.query or "").strip()))
    return cast("R", structs.replace(marked, **{str(operation.remote.outage_flag): True}))
