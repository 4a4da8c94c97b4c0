"""An open PostgreSQL database, which runs the requests of users' views."""

import asyncio
import contextvars
import re
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

from anyio import to_thread
from msgspec import Struct, json, structs

from cortex.admin.database_file import ReadStatus
from cortex.admin.doctor import Diagnose, check_learning
from cortex.app import get_default_actor
from cortex.base import limits, metrics, times, tracing
from cortex.base.plurals import format_count
from cortex.base.progress import Progress, ignore_progress
from cortex.base.request_base import Cutoff, Request, encode_custom
from cortex.base.system import blocking
from cortex.base.system.thread_pool import ThreadPool
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_name_start
from cortex.db.connect import query_integer, query_value
from cortex.dispatch.idempotency import build_claim
from cortex.dispatch.invoke import permit, require_operation, validate
from cortex.dispatch.local_backend import run_on_database
from cortex.documents.imports.import_files import note_pending
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.errors import Corrupt, CortexError, Invalid, TooLarge, Unavailable, make_closed_error
from cortex.memory.background.embedder_handle import QUERY_REMEMBERED_CHARS_MAX, EmbedderHandle
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgottenFacts
from cortex.memory.ops.erasure.retention import ExpiredMessages, ExpireMessages, ForgetMessages
from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.users.listing import ListUsers, UserPage, UserSummary
from cortex.memory.ops.users.requests import (
    BuildLearningPrompt,
    ExportUserLedger,
    GetUserCheckpoint,
    NarrowedRequest,
    VerifyUser,
)
from cortex.memory.runtime.answer_cache import AnswerCache
from cortex.memory.runtime.store_pace import StorePace
from cortex.memory.search.period_ranking import choose_words
from cortex.memory.search.time_phrases import find_time_phrase
from cortex.ops.context import Caller, Context
from cortex.ops.journal import LocalJournal
from cortex.ops.operation import Operation
from cortex.ops.permissions import ACTING_KEY
from cortex.postgres import api_keys, chains, operations, overview, saved_responses, schema, signing
from cortex.postgres.connections import POSTGRES_CONNECTIONS_MAX, Connections, translate_errors
from cortex.postgres.indexing import Indexer
from cortex.postgres.loading import ALL_PARTS
from cortex.postgres.tables import ChainRow
from cortex.postgres.transactions import UserTransactions
from cortex.postgres.vectors import StoredVectors, UserSemanticIndex
from cortex.postgres.working_copy import WorkingCopy
from cortex.sessions.learned.queue import LearningQueue, Rows
from cortex.settings import Settings
from cortex.trust.ops.people.api_keys import CreateKey, ReadKeyInfo, describe_permissions
from cortex.trust.votes.keys.keyring import Keyring

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder

# A user whose working copy has reached this size can still be read and erased.
USER_BYTES_MAX = 1 << 30
_QUICK_WRITE_BYTES_MAX = 1 << 20
# The journal must not sign checkpoints, because each transaction ends with one.
_NEVER = 10**12

# Retention stops after this many users were unavailable, because the database itself may be.
_UNAVAILABLE_USERS_MAX = 5


class PostgresStore:
    """The users' memory in the database at `settings.postgres_url`. Threads and event loops may share it."""

    def __init__(self, settings: Settings, embedder: Embedder | None = None) -> None:
        assert settings.postgres_url is not None, "the store needs a URL"
        self.settings = structs.replace(settings, checkpoint_leaves=_NEVER, checkpoint_seconds=_NEVER)
        self.caller = Caller(actor=get_default_actor(settings), face="python", project="")
        self.embedder = EmbedderHandle(settings, embedder)
        self._store_pace = StorePace()
        self._is_closed = False
        seed = signing.load_seed(settings)
        with ExitStack() as cleanup:
            self.connections = cleanup.enter_context(closing(Connections(settings.postgres_url)))
            with translate_errors(), closing(self.connections.connect()) as connection:
                info = schema.prepare_schema(connection, signing.compute_public_key(seed))
            self.learning = LearningQueue(self._run_queue_statement, settings, may_rest=True)
            self.vectors = StoredVectors(self.connections, info, self.embedder)
            self.transactions = UserTransactions(self.connections, info.id, seed)
            cleanup.callback(self.transactions.copies.close)
            self.indexer = cleanup.enter_context(closing(Indexer(self.transactions, self.vectors)))
            # Requests also wait for the embedder and for each other, so there are more threads than connections.
            self._threads = cleanup.enter_context(ThreadPool(4 * POSTGRES_CONNECTIONS_MAX, "cortex-postgres"))
            # An admin must be able to revoke the API key whose requests take all of those threads.
            self._key_threads = cleanup.enter_context(ThreadPool(2, "cortex-postgres-keys"))
            self._cleanup = cleanup.pop_all()

    def abort_requests(self) -> None:
        """Make the unfinished requests fail, so that `close` does not wait for PostgreSQL."""
        self.indexer.close()
        self.connections.disconnect()

    def close(self) -> None:
        self._is_closed = True
        self._cleanup.close()

    async def call[R: Struct](
        self,
        request: Request[R],
        caller: Caller | None = None,
        *,
        decoded: bool = False,
        idempotency_key: str | None = None,
        progress: Progress = ignore_progress,
    ) -> R:
        """Check and run a request. A caller whose project is a user's is confined to that user.

        A write to a user that repeats an `idempotency_key` returns the original response.
        """
        operation = require_operation(request)
        caller = caller or self.caller
        result = "internal"
        try:
            caller = admit_caller(caller, operation)
            with tracing.start_span(operation.name):
                checked = validate(operation, request, decoded=decoded)
                if operation.access.for_user:
                    caller = _confine(caller, checked.choose_default_project(caller.project))
                threads = self._key_threads if operation.request in operations.KEY_REQUESTS else None
                work = partial(self._run, caller, checked, idempotency_key)
                if isinstance(checked, ImportFiles):
                    work = partial(self._import_users, caller, checked, progress)
                response = await self.run_blocking(work, threads)
            result = "ok"
            return cast("R", response)
        except CortexError as error:
            result = error.kind
            raise
        finally:
            if operation.effect != "read":
                self.learning.wake()
            metrics.OPERATIONS.labels(operation.name, caller.face, result).inc()

    async def run_blocking[T](self, work: Callable[[], Awaitable[T]], threads: ThreadPool | None = None) -> T:
        """Run work that blocks its thread. Once it has started, it finishes even if an async caller is cancelled."""
        if blocking.is_blocking_call():
            return await work()
        try:
            future: Future[T] = (threads or self._threads).submit(
                contextvars.copy_context().run, _run_in_new_loop, work
            )
        except RuntimeError:
            if not self._is_closed:
                raise
            raise make_closed_error() from None
        return await asyncio.wrap_future(future)

    async def _run_queue_statement(self, statement: str, values: dict[str, Any]) -> Rows:
        query = re.sub(r":(\w+)", r"%(\1)s", statement.replace("@", "cortex."))
        return await to_thread.run_sync(self.connections.fetch, query, values, abandon_on_cancel=True)

    async def _run(self, caller: Caller, request: Request[Any], idempotency_key: str | None = None) -> Any:
        match request:
            case NarrowedRequest():
                return await self._run(caller, request.to_general(), idempotency_key)
            case BuildLearningPrompt():  # Its searches must wait for the index, and embed without the user's lock.
                from cortex.sessions.learning.message_prompts import build_prompt  # slow to import

                return await build_prompt(partial(self._run, caller), request)
            case ListUsers():
                return list_users(self.connections, caller.grant.reach, request)
            case ExpireMessages():
                return await self._expire_messages(caller, request, idempotency_key)
            case ReadStatus():
                learning = await self.learning.read_status()
                return structs.replace(overview.read_status(self.connections), message_learning=learning)
            case Diagnose():
                checks = await check_learning(self.learning)
                return overview.diagnose(self.connections, self.settings, self.embedder, checks)
            case GetUserCheckpoint():
                return await chains.read_checkpoint(self.transactions, caller.project)
            case ExportUserLedger():
                return await chains.export_chain(self.transactions, caller.project)
            case VerifyUser():
                return await chains.verify_chain(self.transactions, caller.project, request.checkpoint)
        operation = require_operation(request)
        if operation.request in operations.KEY_REQUESTS:
            return await self._manage_keys(caller, operation, request)
        is_preview = isinstance(request, ForgetFacts) and not request.yes  # a write would record an erasure
        if operation.effect == "read" or is_preview:
            return await self._read(caller, operation, request)
        return await self._write(caller, operation, request, idempotency_key)

    async def _expire_messages(self, caller: Caller, request: ExpireMessages, key: str | None) -> ExpiredMessages:
        if key is not None:  # A retry finishes the first attempt's work, but must not erase newer messages.
            claim = build_claim(caller, request, require_operation(request).name, key, times.now())
            before = saved_responses.keep_first_value(self.connections, claim, str(request.before))
            request = structs.replace(request, before=Cutoff(before))
        return await expire_messages(
            self.connections,
            caller.grant.reach,
            request,
            lambda project, own: self._run(_confine(caller, project), own),
        )

    async def _import_users(self, caller: Caller, request: ImportFiles, progress: Progress) -> ImportReport:
        """Import each user in one transaction, and then embed their texts without the lock."""
        request = structs.replace(request, user_prefix=request.user_prefix or DEFAULT_PREFIX)
        request.check()
        pending: dict[str, int] = {}

        async def count_pending(copy: WorkingCopy) -> int:
            return query_integer(copy.tx, "SELECT count(DISTINCT revision_id) FROM pending")

        async def run_for_user[T](project: str, work: Callable[[Context], Awaitable[T]]) -> T:
            async def run(copy: WorkingCopy) -> T:
                _check_size(copy)
                self.transactions.start_chain(copy, caller.actor)
                return await work(self._create_context(_confine(caller, project), copy))

            if self._is_closed:
                raise Unavailable("the import was interrupted", "run it again")
            result = await self.transactions.write(project, run, ALL_PARTS, is_slow=True)
            if not request.dry_run:
                await self.indexer.index_user(project, lambda: self._is_closed)
                pending[project] = await self.transactions.read(project, count_pending)
            return result

        with closing(WorkingCopy()) as empty:
            empty.row = ChainRow()
            ctx = self._create_context(replace(caller, project=str(request.user_prefix)), empty)
            ctx = replace(ctx, progress=progress, run_for_user=run_for_user)
            report = await run_on_database(ctx, require_operation(request), request)
        cause = None
        if any(pending.values()) and not self.embedder.unwanted:
            cause = self.embedder.explain_unavailable() or "a host embeds them after their user's next request"
        return note_pending(report, sum(pending.values()), cause)

    async def _manage_keys(self, caller: Caller, operation: Operation, request: Request[Any]) -> Any:
        if isinstance(request, ReadKeyInfo):  # any key may ask for this, so it must not take the lock
            return describe_permissions(caller.grant)
        if isinstance(request, CreateKey) and request.read_projects:
            raise Invalid("an API key on PostgreSQL cannot have read-only projects", "create a separate `read` key")
        with api_keys.edit_keys(self.connections) as copy:
            return await operation.run(self._create_context(caller, copy), request)

    async def _read[R: Struct](self, caller: Caller, operation: Operation, request: Request[R]) -> R:
        """Run a read. A search that finds its copy unprepared starts again after the missing steps."""
        parts = operations.PARTS_BY_REQUEST[operation.request]
        uses_index = isinstance(request, SearchFacts | Recall | ShowFact)
        run = partial(self._run_on_copy, caller, operation, request)

        query = request.query if isinstance(request, SearchFacts | Recall) and request.mode != "text" else None
        if query:
            await self._embed_ahead(query)

        async def run_if_prepared(copy: WorkingCopy) -> R | None:
            if uses_index and self.indexer.has_unindexed(copy):
                return None
            if isinstance(request, SearchFacts) and request.related and _lacks_near_duplicates(copy):
                return None
            return await run(copy)

        if (response := await self.transactions.read(caller.project, run_if_prepared, parts)) is not None:
            return response
        await self.indexer.index_before_read(caller.project, embeds=bool(query))
        return await self.transactions.read(caller.project, run, (*parts, "likeness"))

    async def _embed_ahead(self, query: str) -> None:
        """Cache a query's vector from an embedder that may be slow, so that the user's other requests need not wait."""
        embedder = self.embedder
        if embedder.local_model or len(query) > QUERY_REMEMBERED_CHARS_MAX or embedder.explain_unavailable():
            return
        with suppress(CortexError):  # the search reports it
            await embedder.embed_query(choose_words(query, find_time_phrase(query, times.now())))

    async def _write[R: Struct](self, caller: Caller, operation: Operation, request: Request[R], key: str | None) -> R:
        claim = None if key is None else build_claim(caller, request, operation.name, key, times.now())

        async def run(copy: WorkingCopy) -> R:
            if operation.serving.growing:
                _check_size(copy)
            api_keys.add_key_name(copy.tx, caller.grant)
            response = await self._run_on_copy(caller, operation, request, copy)
            if operation.request in operations.ERASING_REQUESTS:
                assert copy.row is not None, "the copy is loaded"
                copy.row = structs.replace(copy.row, has_erasure=True)
            return response

        async def run_once(copy: WorkingCopy) -> R:
            self.transactions.start_chain(copy, caller.actor)
            return await saved_responses.write_once(copy, operation, claim, partial(run, copy))

        parts = operations.PARTS_BY_REQUEST[operation.request]
        is_slow = operation.serving.slow or len(json.encode(request, enc_hook=encode_custom)) > _QUICK_WRITE_BYTES_MAX
        return await self.transactions.write(caller.project, run_once, parts, is_slow=is_slow)

    async def _run_on_copy[R: Struct](
        self, caller: Caller, operation: Operation, request: Request[R], copy: WorkingCopy
    ) -> R:
        acting = ACTING_KEY.set(caller.grant.key)
        try:
            response = await run_on_database(self._create_context(caller, copy), operation, request)
        finally:
            ACTING_KEY.reset(acting)
        if self.indexer.has_work(copy):
            self.indexer.schedule(copy.project)
        return response

    def _create_context(self, caller: Caller, copy: WorkingCopy) -> Context:
        assert copy.row is not None, "the copy is loaded"
        key = signing.make_user_key(self.transactions.seed, copy.row.hash_secret)
        return Context(
            database=copy,
            journal=LocalJournal(copy, self.settings, key),
            settings=self.settings,
            node_key=key,
            semantic_index=UserSemanticIndex(self.vectors, copy),
            answers=AnswerCache(copy, 0, 0),
            keyring=Keyring(self.settings.home),
            caller=caller,
            invoke_request=_invoke_on_copy,
            store_pace=self._store_pace,
        )


def admit_caller(caller: Caller, operation: Operation) -> Caller:
    """Confine a user's view to its user, and check that PostgreSQL and the caller's API key allow the operation."""
    if is_user_project(caller.project):
        caller = _confine(caller, caller.project)
    # A server accepts no uploads, and must never read the paths in a request.
    if not (operation.request is ImportFiles and caller.grant.is_owner):
        operations.check_supported(operation, is_user_view=caller.grant.is_user_view)
    permit(caller.grant, operation)
    return caller


def _confine(caller: Caller, project: str) -> Caller:
    # No other caller uses the working copy, so an erasure need not pause for them.
    return replace(caller, project=project, grant=caller.grant.confine_to(project), folder=None, alone=True)


def _check_size(copy: WorkingCopy) -> None:
    if copy.measure_bytes() >= USER_BYTES_MAX:
        raise TooLarge(f"this user's memory has reached {USER_BYTES_MAX >> 20} MiB", "erase some of their old messages")


def _lacks_near_duplicates(copy: WorkingCopy) -> bool:
    """Check whether a search needs minhashes that are not loaded. Only hits outside a thread list near duplicates."""
    return "likeness" not in copy.parts and bool(query_value(copy.tx, "SELECT 1 FROM revision WHERE thread IS NULL"))


async def _invoke_on_copy(ctx: Context, request: Request[Struct], *, decoded: bool = False) -> Struct:
    """Run a request that another operation sends, in the same transaction."""
    operation = require_operation(request)
    permit(ctx.caller.grant, operation)
    return await run_on_database(ctx, operation, validate(operation, request, decoded=decoded))


def _run_in_new_loop[T](work: Callable[[], Awaitable[T]]) -> T:
    with closing(blocking.BlockingLoop()) as loop:
        return loop.run(work)


# Two requests that cross users: listing them, and retention. Both read just the table `chain`.


def list_users(connections: Connections, reach: ProjectAccess, request: ListUsers) -> UserPage:
    users = _iter_users(connections, reach, request.prefix, "changed_at IS NOT NULL", after=request.cursor or "")
    return request.build_page(list(islice(users, request.limit + 1)))


async def expire_messages(
    connections: Connections,
    reach: ProjectAccess,
    request: ExpireMessages,
    erase: Callable[[str, ForgetMessages], Awaitable[ForgottenFacts]],
) -> ExpiredMessages:
    oldest = "oldest_message_at" if request.keep_learned else "least(oldest_message_at, oldest_learned_at)"
    own = ForgetMessages(before=request.before, keep_learned=request.keep_learned)
    users = 0
    facts = 0
    failures: dict[str, CortexError] = {}
    for user in _iter_users(connections, reach, request.prefix, f"{oldest} < %s", str(request.before)):
        try:
            erased = await erase(user.project, own)
        except (Corrupt, Unavailable) as error:  # Otherwise no run would ever reach the later users.
            failures[user.project] = error
            if sum(isinstance(each, Unavailable) for each in failures.values()) == _UNAVAILABLE_USERS_MAX:
                break
            continue
        users += bool(erased.facts)
        facts += erased.facts
    if failures:
        raise _summarize_failures(failures, users)
    return ExpiredMessages(users=users, facts=facts, unconfirmed=[], unscrubbed=facts)


def _summarize_failures(failures: dict[str, CortexError], users: int) -> CortexError:
    project, error = failures.popitem()
    others = f" and {len(failures)} more" if failures else ""
    error.message = (
        f"expired the messages of only {format_count(users, 'user')}; {project}{others} failed: {error.message}"
    )
    return error


def _iter_users(
    connections: Connections, reach: ProjectAccess, prefix: str, condition: str, *parameters: str, after: str = ""
) -> Iterator[UserSummary]:
    start = make_name_start(prefix)
    query = (
        f"SELECT project, changed_at FROM cortex.chain WHERE project > %s AND project < %s AND {condition}"
        f" ORDER BY project LIMIT {limits.PAGE_MAX + 1}"
    )
    past = start + after
    while rows := connections.fetch(query, (past, f"{start}g", *parameters)):
        yield from (UserSummary(project=project, changed_at=at) for project, at in rows if reach.includes(project))
        past = rows[-1][0]
