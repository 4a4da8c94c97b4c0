"""The part of a connection's client that watches its requests: it notes heads, keeps copies and marks facts."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import cast

from msgspec import Struct

from cortex.base import times
from cortex.base.ids import shorten_id, to_hex
from cortex.base.request_base import Request, asks_for_private
from cortex.base.system.invocation import make_absolute, report_target
from cortex.client.history import checking, notices, record
from cortex.client.history.checking import HistoryClient
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.errors import Conflict, CortexError, NotFound
from cortex.memory.gate.labels import UNVERIFIED_ADVICE
from cortex.memory.model import WrittenFact
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.facts.write import ReviseFact, StoredFacts
from cortex.memory.ops.review.model import DecideReview, ReviewOutcome
from cortex.memory.recall import briefings
from cortex.memory.recall.briefings import Briefing
from cortex.ops import fields
from cortex.ops.calls import add_notes
from cortex.ops.client import recent_writes
from cortex.ops.client.recent_writes import RecentImport
from cortex.ops.consistency import is_following_suspended
from cortex.ops.operation import Operation
from cortex.settings.connections import refuse_unbound
from cortex.settings.server_folders import locate_server_folder
from cortex.trust.ops.ledger.growth import ProveGrowth

# Without hooks, no session start checks the server. A client therefore does, after this time or this many new heads.
DUE_SECONDS = 600
DUE_HEADS = 50


class CopyKeeper:
    """Keeps copies of a client's writes. That is all that `connect` needs while its projects are not bound yet."""

    def __init__(self, client: HistoryClient) -> None:
        self._client = client
        self._folder = locate_server_folder(client.settings)
        # A server on PostgreSQL sends no heads, and a proxy may remove them. No copies are kept then.
        self._has_heads = False

    def check_request(self, operation: Operation, projects: set[str]) -> None:
        """Allow any request, because `connect` uploads a project before it is bound. A `Witness` checks them."""

    def note_heads(self, header: str | None) -> None:
        self._has_heads = header is not None

    async def observe[R: Struct](self, request: Request[R], response: R) -> R:
        """Handle a server's successful response, and return it with any notes and marks."""
        try:
            if self._has_heads:
                await self._keep_copies(request, response)
        except (OSError, CortexError) as error:
            note = f"This clone could not keep a copy, so a restore of the server may lose this change: {error}"
            return add_notes(response, [note])
        return response

    async def run_call[R: Struct](
        self, operation: Operation, request: Request[R], proceed: Callable[[], Awaitable[R]]
    ) -> R:
        return await proceed()

    async def _keep_copies[R: Struct](self, request: Request[R], response: R) -> None:
        if isinstance(response, StoredFacts):
            for fact in response.facts:  # Syncing each file would make a large batch slow.
                recent_writes.keep_write(self._folder, fact, _list_replaced(fact), is_durable=False)
        elif isinstance(response, WrittenFact):
            changes_text = not isinstance(request, ReviseFact) or request.content is not None
            earlier = None if changes_text else recent_writes.read_write(self._folder, response.id)
            if changes_text or (earlier and earlier.fact.content == response.content):
                recent_writes.keep_write(self._folder, response, _list_replaced(response), is_durable=True)
        elif isinstance(request, DecideReview) and request.text and cast("ReviewOutcome", response).ok:
            edited = await self._client.send_request(ShowFact(id=request.list_fact_ids()[0]))
            recent_writes.keep_write(self._folder, edited, (), is_durable=True)


class Witness(CopyKeeper):
    """The witness of a connection's client. It also checks the server's history."""

    _is_due = False
    _waiting_heads = 0

    def check_request(self, operation: Operation, projects: set[str]) -> None:
        # Routing has chosen the server, but the pipeline's steps make requests too.
        refuse_unbound(self._client.settings, projects)
        report_target(self._client.settings, operation)

    def note_heads(self, header: str | None) -> None:
        super().note_heads(header)
        if header:
            with suppress(OSError):  # The next check cannot write either, and reports that.
                self._waiting_heads = record.note_heads(self._folder, header)

    async def observe[R: Struct](self, request: Request[R], response: R) -> R:
        if isinstance(request, ProveGrowth):
            return response
        response = await super().observe(request, response)
        history = record.read_history(self._folder)
        if (self._has_heads or history.key) and self._is_check_due(history):
            self._is_due = False
            history = await checking.check_history(self._client)
        if not history.marks_facts:
            return response
        marked = notices.mark_facts(response)
        return _rewrite_briefing(request, marked, []) if isinstance(marked, Briefing) else marked

    def _is_check_due(self, history: record.ServerHistory) -> bool:
        if self._is_due or history.attempted_at is None or (self._waiting_heads >= DUE_HEADS and not history.problem):
            return True
        return not history.attempted_at <= times.now() <= times.add_seconds(history.attempted_at, seconds=DUE_SECONDS)

    async def run_call[R: Struct](
        self, operation: Operation, request: Request[R], proceed: Callable[[], Awaitable[R]]
    ) -> R:
        """Run a call of the client's pipeline, with the notice that its caller must see."""
        if is_following_suspended():
            return await proceed()
        if operation.steps.removes == "erase":
            return await self._erase(request, proceed)
        is_briefing = operation.following == "briefing"  # it begins a session, if the client has no hooks
        self._is_due = self._is_due or is_briefing
        response = await proceed()
        if isinstance(request, ImportFiles):
            self._keep_import(request, cast("ImportReport", response))
        if operation.steps.removes and self._has_heads and recent_writes.list_write_ids(self._folder):
            await checking.check_history(self._client)  # it removes the copies of the retracted facts
        if operation.effect == "write":
            return response
        history = record.read_history(self._folder)
        notice = notices.describe_history(self._client.settings.place.name, history)
        if notice is None or not (is_briefing or history.marks_facts):
            return response
        notes = [f"Warning: {notice} {notices.FOR_USER}"]
        if history.marks_facts:
            notes.append(UNVERIFIED_ADVICE)
        if isinstance(response, Briefing):
            return _rewrite_briefing(request, response, notes)
        return add_notes(response, notes)

    async def _erase[R: Struct](self, request: Request[R], proceed: Callable[[], Awaitable[R]]) -> R:
        """Reach the copies of facts that the server has lost. The erasure itself removes those that it still has."""
        copies = recent_writes.list_write_ids(self._folder)
        if copies and not request.list_fact_ids():
            history = await checking.check_history(self._client)
            if history.awaits_acceptance and history.missing_writes:
                raise Conflict(
                    "nothing was erased: a filter would miss this clone's copies of the facts that the server has lost",
                    "run `cortex ledger accept` first, or pass the facts' ids",
                )
        try:
            return await proceed()
        except NotFound as error:
            names = {to_hex(name) for name in request.list_fact_ids()}
            if named := [each for each in copies if names & {to_hex(each), shorten_id(each)}]:
                recent_writes.remove_writes(self._folder, named)
                error.hint = "this clone's copy of it is now erased"
            raise

    def _keep_import(self, request: ImportFiles, report: ImportReport) -> None:
        """Record an import that nothing would repeat. A followed file repairs the server by itself."""
        is_shared = self._has_heads and not (request.dry_run or asks_for_private(request))
        if is_shared and not request.follow and (report.stored or report.revised):
            paths = [path if path == "-" else str(make_absolute(fields.parse_path(path))) for path in request.paths]
            with suppress(OSError):  # The next check cannot write either, and reports that.
                recent_writes.keep_import(self._folder, RecentImport(paths, times.now()))


def _list_replaced(fact: WrittenFact) -> Iterator[str]:
    yield from (old.id for old in fact.replaced)
    if fact.slot_now == fact.id and fact.slot_before not in (None, fact.id):
        yield str(fact.slot_before)


def _rewrite_briefing[R: Struct](request: Request[R], briefing: Briefing, notes: list[str]) -> R:
    facts = list(map(briefings.restore_fact, briefing.facts))
    has_query = bool((getattr(request, "query", None) or "").strip())
    return cast("R", briefings.rebuild_briefing(briefing, facts, notes, has_query=has_query))
