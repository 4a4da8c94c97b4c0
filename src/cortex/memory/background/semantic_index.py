"""Semantic search for an open database: the embedder, the vectors in memory, and the indexing thread."""

import asyncio
import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.progress import Progress, ignore_progress
from cortex.base.system import files
from cortex.base.system.file_lock import try_optional_lock
from cortex.db.connect import Tx, query_integer
from cortex.db.database import Database
from cortex.errors import CortexError, Unavailable
from cortex.memory.background import backlog
from cortex.memory.background.bounded_call import call_with_timeout
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.background.link_schedule import LINK_BEFORE_READ_SECONDS, LINK_SHARE, LinkThread, run_before_close
from cortex.memory.background.linker import Linker
from cortex.memory.background.worker import Worker, has_few_cores
from cortex.memory.embed import choose, model_files
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.index import hnsw, vector_store
from cortex.memory.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.memory.search.reranking import ScoreTexts
from cortex.memory.updates import progress as link_progress
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.index.vector_index import VectorIndex

EXTRACT_BEFORE_READ_SECONDS = 5
# A round costs as much as a store, so the indexing thread rests after it has caught up. Without an embedder it can rest
# longer, because a graph query extracts pending entities itself.
EMBED_REST_SECONDS = 0.05
EXTRACT_REST_SECONDS = 0.5
# On a busy server, a long rest could collect enough work to delay requests. It aims at this many commits for a round.
BUSY_ROUND_COMMITS = 20
BUSY_REST_SECONDS_MIN = 0.1
REFUSED_MAX = 1_000
EMBED_BEFORE_SEARCH_BYTES = 64 << 10
# A search stops waiting for the embedder this long after its time for pending texts has run out.
EMBED_GRACE_SECONDS = 1
# The round size while requests have priority. A local model on a machine with few cores always uses it.
WORKER_SMALL_ROUND = 8
# While a caller waits for the backlog, rounds grow up to this many texts if they finish within ROUND_SECONDS.
ROUND_MAX = 512
ROUND_SECONDS = 0.5
# The backlog is recounted for progress reports after 1/RECOUNT_ONE_IN of it is done, or after RECOUNT_SECONDS.
RECOUNT_ONE_IN = 8
RECOUNT_SECONDS = 1
# Background work yields to many cached searches, but a client that only polls must not hold it up.
CACHE_HITS_PER_REQUEST = 10

EMBED_LOCK_WAIT_SECONDS = 30
EMBED_ROUND_WAIT_SECONDS = 2

_FILE = "notices.txt"
_BYTES_MAX = 4 << 10

# The pause after a build. Forgetting a fact deletes the graphs, so without a pause rebuilds could be constant.
SIDECAR_PAUSE_SECONDS = 600


class SemanticIndex:
    """The semantic index of one database. `open_app` creates it, and `close` shuts it down.

    With `background`, threads process pending work after commits and searches. HNSW graphs are built in sidecar files
    once there are `sidecar_from` vectors (0: never).
    """

    def __init__(
        self, database: Database, embedder: EmbedderHandle, home: Path, *, background: bool, sidecar_from: int = 0
    ) -> None:
        self.embedder = embedder
        self._database = database
        self.commits = 0
        self._background = background
        # Returns True while resources are too low for indexing. Pending work then waits, and searches continue.
        self.hindered: Callable[[], bool] = lambda: False
        self.count_cache_hits: Callable[[], int] = lambda: 0
        self._worker = Worker(
            self._round_in_background,
            self.record_error,
            lambda: embedder.paused or self.hindered(),
            self._count_own_requests,
        )
        self.linker = Linker(database, embedder, self._open_index)
        self.linking = LinkThread(
            self.linker, self.record_error, self._count_requests, lambda: bool(self._foreground) or self.hindered()
        )
        # If true, a search links newly stored facts itself. A shared server only wakes the linking thread early.
        self.links_before_reads = True
        self.linking.saves_memory = lambda: self.links_before_reads  # many MCP servers may run, so save memory
        self._shared: SemanticIndex | None = None
        self.private: SemanticIndex | None = None
        self._sidecar_from = sidecar_from
        self._graph_builder = HnswBuilder(database, self._open_index, sidecar_from, self.record_error)
        self._foreground: set[object] = set()
        self._embed_lock = EmbedLock(database.path)
        # Entered for each background round without an embedder, to wait for another process's round.
        self.take_extraction_turn: Callable[[], AbstractContextManager[object]] = nullcontext
        self._index: VectorIndex | None = None
        self._index_lock = threading.Lock()
        # The revisions that the embedder rejected. `cortex embed` and the next process try them again.
        self._refused: OrderedDict[int, None] = OrderedDict()
        self.trouble: str | None = None
        self._home = home
        self._shown_notices: set[str] = set()
        self._has_embedded = False
        # Whether the indexing thread had an embedder in its last round.
        self._has_embedder = True
        # The time and the number of commits at the start of the last round without an embedder.
        self._last_extraction = time.monotonic(), 0
        # Looking for gaps reads every segment, so it is done only at the start and after packing or deleting some.
        self._may_have_gaps = True
        # The database version at which nothing was left to embed.
        self._idle_version: int | None = None
        self._reranker: ScoreTexts | None = None
        self._loading_reranker = threading.Lock()

    def on_commit(self) -> None:
        self.commits += 1
        self.linking.record_commit()
        if self._background:
            self._wake_threads()

    def on_pending_work(self) -> None:
        """Wake the indexing thread. A caller noticed pending work, which another process may have left."""
        if self._background and self._database.writable:
            self._wake_threads()

    def is_embedding(self) -> bool:
        """Check whether any process is embedding this database's facts."""
        return self._embed_lock.is_taken()

    def link_across(self, shared: SemanticIndex) -> None:
        """Make the private database's index also link its facts to facts in the shared database."""
        self._shared, self.linker.shared, shared.private = shared, shared.linker, self
        self.links_before_reads = shared.links_before_reads

    def resume(self) -> None:
        """Start linking facts that a short-lived process left unlinked, so a new session's hooks find the links."""
        if self._background and any(self._database.try_read_now(link_progress.count_waiting) or ()):
            self.on_pending_work()

    def may_link_before_read(self) -> bool:
        """Check whether `link_before_read` may have work to do. If not, a read can skip it."""
        return self.links_before_reads or self._shared is not None or not self.linking.let_read_pass()

    async def link_before_read(self, *, embeds: bool) -> None:
        """Spend a short time linking newly stored facts. With `embeds`, this may load the local model."""
        if self._shared is not None:
            await self._shared.link_before_read(embeds=embeds)
        if not self.links_before_reads:
            await self.linking.hurry()
        if not self.links_before_reads or self.hindered() or not await self.linker.has_work(large=False):
            return
        try:
            embeds = embeds and not self.embedder.absent and model_files.find_embedder(self.embedder.name) is not None
            if embeds and await self._database.read(backlog.has_few_pending):
                await self.try_embed_pending(for_ms=round(1000 * LINK_BEFORE_READ_SECONDS))
            elif self._database.writable:
                await self.linker.run(large=False, seconds=LINK_BEFORE_READ_SECONDS)
        except CortexError as error:
            self.record_error(error)

    async def link_backlog(self, *, seconds: float = math.inf) -> None:
        """Link all waiting facts that have vectors, in the caller's task, for up to about `seconds`."""
        if self._database.writable:
            await self.linker.run(large=True, seconds=seconds)

    def _count_own_requests(self) -> int:
        return self.commits + self.embedder.questions + self.count_cache_hits() // CACHE_HITS_PER_REQUEST

    def _count_requests(self) -> int:
        return self._count_own_requests() + (self._shared.commits if self._shared else 0)

    def on_forget(self) -> None:
        """Clear cached queries, which may quote the forgotten fact."""
        self.embedder.forget_queries()

    def drop_sidecars(self) -> bool:
        """Delete the HNSW graphs, which may hold traces of a forgotten fact. They are rebuilt later.

        Return False if they cannot be deleted. Call this off the event loop.
        """
        return hnsw.delete(self._database.path)

    def purge(self, tx: Tx) -> None:
        """Sync the in-memory vectors with the snapshot of `tx`. This drops the deleted vectors."""
        if self._index is not None and self._index.is_loaded:
            self._index.catch_up(tx)

    async def prepare_search(self, query: str, *, alike: bool) -> VectorSearch:
        """Return a function that searches for vectors near `query`. Raises a CortexError if embedding fails.

        With `alike`, the function omits hits below the model's similarity threshold, if the model has one.
        """
        reason = self.embedder.explain_unavailable()
        if reason is not None:
            raise Unavailable(reason, reason="no_embedder" if self.embedder.absent else None)
        vector = await self.embedder.embed_query(query)
        if not self._has_embedded:
            # The embedder works. Reset the notices, so that they are shown again if it goes missing.
            self._has_embedded = True
            await asyncio.to_thread(_forget_notice, self._home)
        index = self._open_index()
        model = model_files.find_embedder(self.embedder.name)
        cosine_min = model.alike_from if alike and model else -math.inf

        def search_vectors(
            tx: Tx,
            kind: int,
            depth: int,
            narrow: VectorFilter,
            /,
            among: Sequence[int] | None = None,
            *,
            each_passage: bool = False,
        ) -> list[VectorHit]:
            if among is not None:
                hits = index.find_nearest_among(tx, vector, kind, depth, narrow, among, each_passage=each_passage)
            else:
                was_loaded = index.is_loaded
                hits = index.find_nearest(tx, vector, kind, depth, narrow)
                if self._background and not was_loaded and 0 < self._sidecar_from <= len(index):
                    self._graph_builder.begin()
            return [one for one in hits if narrow.keeps_far or one.cosine >= cosine_min]

        return search_vectors

    async def open_reranker(self, settings: Settings) -> ScoreTexts:
        """Return the cross-encoder, loading it on first use. Raises a CortexError if it is unavailable."""

        def load() -> ScoreTexts:
            with self._loading_reranker:
                self._reranker = self._reranker or choose.open_reranker(settings).score
                return self._reranker

        return self._reranker or await call_with_timeout(load)

    async def filter_fallback_note(self, note: str) -> list[str]:
        """Return the notes for a search that fell back to full-text. A missing model is reported only once."""
        if self.embedder.unwanted:
            return []
        if not self.embedder.absent:
            return [note]
        if note in self._shown_notices:
            return []
        self._shown_notices.add(note)
        return [note] if await asyncio.to_thread(_claim_notice, self._home, note) else []

    def find_foreign_embedder(self, tx: Tx) -> str | None:
        name = self.embedder.name
        return None if name is None else backlog.find_other_embedder(tx, name, self.embedder.dimension)

    async def embed_pending(self, progress: Progress = ignore_progress, *, for_ms: int | None = None) -> int:
        """Process pending work in the caller's task for up to about `for_ms`, and return how many facts remain.

        Raises a CortexError if the embedder fails. Entities are extracted even without an embedder.
        """
        if for_ms is None:
            await self._embed_lock.wait_until_free()
        # The lock keeps other processes from the same texts. The caller goes on even if it gets no turn.
        with self._pause_worker(), self._embed_lock.take_turn():
            started = time.monotonic()
            await self._process_backlog(progress, math.inf if for_ms is None else started + for_ms / 1000)
            await self.linker.run(large=False, seconds=math.inf if for_ms is None else LINK_BEFORE_READ_SECONDS)
            if for_ms is None:
                await self.link_backlog(seconds=LINK_SHARE * (time.monotonic() - started))
                await self._build_graphs(progress)
            return await self._database.read(backlog.count_pending)

    @contextmanager
    def _pause_worker(self) -> Iterator[None]:
        """Keep the indexing thread from starting a round while a caller does its work."""
        self._foreground.add(caller := object())
        try:
            yield
        finally:
            self._foreground.remove(caller)
            if self._background:
                self._wake_threads()

    async def _process_backlog(self, progress: Progress, until: float) -> None:
        total = remaining = await self._database.read(backlog.count_pending)
        # With a deadline, skip large texts. They would be started on every call and never finished.
        bytes_max = None if until == math.inf else EMBED_BEFORE_SEARCH_BYTES
        size = limits.EMBED_BATCH
        uncounted = 0
        started = counted_at = time.monotonic()
        while started <= until and await self._run_round(lambda: time.monotonic() > until, bytes_max, size):
            now = time.monotonic()
            uncounted = uncounted + size
            # Counting reads the entire backlog, so counting after each round would take quadratic time.
            if uncounted * RECOUNT_ONE_IN >= remaining or now - counted_at > RECOUNT_SECONDS:
                remaining = await self._database.read(backlog.count_pending)
                uncounted = 0
                counted_at = now
                total = max(total, remaining)
                progress(total - remaining, total, "embedding")
            # Large rounds save commits, but with a slow embedder an interruption would lose too much work.
            quick = now - started < ROUND_SECONDS and total > ROUND_MAX
            size = min(2 * size, ROUND_MAX) if quick else max(size // 2, limits.EMBED_BATCH)
            started = now

    async def try_embed_pending(self, progress: Progress = ignore_progress, *, for_ms: int | None = None) -> None:
        """Run `embed_pending` if the database is writable. Errors are only recorded, so the caller continues."""
        if not self._database.writable:
            return
        version = self._database.version()
        is_idle = version is not None and version == self._idle_version and not (self._index and self._index.damaged)
        try:
            if is_idle and not await self.linker.has_work(large=False):
                return
            remaining = await self.embed_pending(progress, for_ms=for_ms)
            self._idle_version = None if remaining else version
        except CortexError as error:
            self.record_error(error)

    async def embed_revisions(self, list_pending: Callable[[Tx], list[int]], *, for_ms: int) -> None:
        """Embed some revisions ahead of the backlog, for about `for_ms`. Errors are only recorded."""
        if self._database.try_read_now(backlog.has_pending) is False:
            return
        if self.embedder.name is None or not self._database.writable or self.hindered():
            return

        def choose_tasks(tx: Tx) -> list[backlog.EmbedTask]:
            if self.find_foreign_embedder(tx) is not None:
                return []
            pending = [row_id for row_id in list_pending(tx) if row_id not in self._refused]
            return backlog.read_tasks(tx, pending, EMBED_BEFORE_SEARCH_BYTES, limits.EMBED_BATCH)

        until = time.monotonic() + for_ms / 1000
        try:
            units = await self._database.read(choose_tasks)
            if not units:
                return
            # A search does not wait for its turn. It takes the lock to keep other processes from the same texts.
            with self._pause_worker(), self._embed_lock.take_turn():
                while units and (seconds := until - time.monotonic()) > 0:
                    embed = partial(backlog.embed_tasks, units, self.embedder, lambda: time.monotonic() > until)
                    await self._store_round(None, await call_with_timeout(embed, seconds + EMBED_GRACE_SECONDS))
                    units = await self._database.read(choose_tasks) if len(units) == limits.EMBED_BATCH else []
        except CortexError as error:
            self.record_error(error)

    async def _build_graphs(self, progress: Progress) -> None:
        try:
            await self._graph_builder.run(lambda: False, progress)
        except CortexError as error:
            self.record_error(error)  # search still works without graphs, because it can scan the quantised vectors

    async def extract(self, reach: ProjectAccess = EVERYWHERE) -> int:
        """Extract pending entities for up to a few seconds. Return how many accessible revisions remain."""
        until = time.monotonic() + EXTRACT_BEFORE_READ_SECONDS
        while time.monotonic() < until and await backlog.extract_entities(self._database):
            pass
        return await self._database.read(lambda tx: backlog.count_unextracted(tx, reach))

    async def adopt(self, *, delete_all: bool = False) -> None:
        """Switch the database to the current embedder by deleting other embedders' vectors, or all vectors.

        Raises a CortexError if the embedder is unavailable.
        """
        await self.embedder.embed_in_thread(["is there an embedder?"])
        retained_name = "" if delete_all else self.embedder.name or ""

        def write(tx: Tx) -> None:
            backlog.delete_other_vectors(tx, retained_name, self.embedder.dimension)
            vector_store.delete_segments(tx, vector_store.find_damaged_segments(tx))  # rebuilt by later rounds

        await self._database.write(write)
        self._refused = OrderedDict()
        self._may_have_gaps = True

    def count_pending(self, tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
        return backlog.count_pending(tx, reach)

    def close(self) -> None:
        """Stop the threads and link the facts that this process stored most recently."""
        self._worker.stop()
        self.linking.stop()
        commits = self.commits
        self.commits = 0
        if (commits or (self._shared and self._shared.commits)) and not self.hindered():
            run_before_close(lambda: self._link_last_stores(commits), self.record_error)
        self._graph_builder.close()
        if self._index is not None:
            self._index.close()

    async def _link_last_stores(self, commits: int) -> None:
        """Link by vectors if the model is already loaded, and otherwise by words. Hooks never load a model."""
        if self.embedder.loaded and model_files.find_embedder(self.embedder.name) is not None:
            await self.link_before_read(embeds=True)
        if await self.linker.has_work(large=False):
            await self.linker.link_provisionally(max(1, commits))

    def _open_index(self) -> VectorIndex:
        with self._index_lock:
            name = self.embedder.name
            assert name is not None, "a working embedder has a name"
            if self._index is None:
                from cortex.memory.index.vector_index import VectorIndex  # it loads NumPy

                graphs = hnsw.Sidecars(self._database.path, self._sidecar_from)
                self._index = VectorIndex(name, graphs)
            return self._index

    def _wake_threads(self) -> None:
        self._worker.wake()
        if not self._has_embedder:
            self._wake_linking()  # there are no vectors to wait for

    def _wake_linking(self) -> None:
        for index in filter(None, (self, self.private)):
            index.linking.wake()

    async def _round_in_background(self) -> bool:
        had_embedder = self._has_embedder
        self._has_embedder = not self.embedder.absent
        if not self._has_embedder:
            if had_embedder:
                self._wake_linking()
            self._worker.rest_seconds = self._choose_extraction_rest()
            with self.take_extraction_turn():
                return await self._run_round()
        self._worker.rest_seconds = EMBED_REST_SECONDS
        with self._embed_lock.take_turn() as has_turn:
            if not has_turn:
                self._worker.wake()  # try again after a rest
                return False
            has_more = await self._run_round()
        if not has_more:
            self._wake_linking()
        return has_more

    def _choose_extraction_rest(self) -> float:
        started, commits = self._last_extraction
        now = time.monotonic()
        self._last_extraction = now, self.commits
        if not self.linking.is_busy:
            return EXTRACT_REST_SECONDS
        seconds_per_commit = (now - started) / max(1, self.commits - commits)
        return min(max(BUSY_ROUND_COMMITS * seconds_per_commit, BUSY_REST_SECONDS_MIN), EXTRACT_REST_SECONDS)

    async def _run_round(
        self, stopped: Callable[[], bool] | None = None, bytes_max: int | None = None, size: int = limits.EMBED_BATCH
    ) -> bool:
        """Process one batch of pending work in one commit. Return False if nothing more can be done now.

        The indexing thread passes no `stopped`. It is woken again for work that arrives during the round.
        """
        if stopped is None and (self._foreground or self.hindered()):
            return False  # a caller does the work, and wakes the thread afterwards
        name = self.embedder.name if self.embedder.explain_unavailable() is None else None
        small = stopped is None and self._worker.crowded
        # A local model occupies a core, so a request that arrives during a round has to wait for it to end.
        heavy = stopped is None and model_files.find_embedder(name) is not None and has_few_cores()
        limit = WORKER_SMALL_ROUND if small or heavy else size

        def read(tx: Tx) -> tuple[backlog.ExtractedBatch, list[backlog.EmbedTask], bool]:
            extracted = backlog.extract_batch(tx, WORKER_SMALL_ROUND if small else limits.EXTRACT_BATCH)
            units = self._choose_tasks(tx, bytes_max, limit) if name else []
            return extracted, units, bool(units) and backlog.count_tasks_up_to(tx, len(units) + 1) > len(units)

        extracted, units, has_more_tasks = await self._database.read(read)
        result = backlog.EmbedResult([], [])
        try:
            if units and stopped is None:
                # blocking is fine on the indexing thread
                result = backlog.embed_tasks(units, self.embedder, lambda: self._worker.stopped)
            elif units and stopped is not None:
                result = await call_with_timeout(lambda: backlog.embed_tasks(units, self.embedder, stopped))
        finally:
            await self._store_round(extracted, result)  # the entities do not depend on the embedder
        if units and (stopped or has_more_tasks or len(result.done) < len(units)):
            return bool(result.done or (result.refused and len(self._refused) < REFUSED_MAX))
        if name and await self._pack_segments():
            return True
        # A build loads all vectors. A process that only searches single users needs neither those nor a graph.
        if name and stopped is None and self._index is not None and self._index.is_loaded:
            self._graph_builder.begin()
        return extracted.has_more

    async def _store_round(self, extracted: backlog.ExtractedBatch | None, result: backlog.EmbedResult) -> None:
        def write(tx: Tx) -> None:
            if extracted:
                extracted.store(tx)
            if result.done:
                backlog.store_vectors(tx, self.embedder.name or "", result.done)

        if result.done or result.refused:
            self._note_refused(result)
        if result.done or (extracted and extracted.row_ids):
            await self._database.write(write)
        self.linker.bulk_facts += len(result.done)

    def _note_refused(self, result: backlog.EmbedResult) -> None:
        if not self._refused:
            self.trouble = None
        for unit, error in result.refused:
            self._refused[unit.revision_id] = None
            self.trouble = f"cannot embed {format_count(len(self._refused), 'text')}; the last error was: {error}"
        while len(self._refused) > REFUSED_MAX:
            self._refused.popitem(last=False)

    def _choose_tasks(self, tx: Tx, bytes_max: int | None, limit: int) -> list[backlog.EmbedTask]:
        """Return the next tasks to embed, or none if the stored vectors come from another embedder."""
        other = self.find_foreign_embedder(tx)
        if other is not None:
            self.trouble = f"the stored vectors come from another embedder, {other}: run `cortex embed` to rebuild them"
            return []
        return backlog.choose_batch(tx, self._refused, bytes_max=bytes_max, limit=limit)

    async def _pack_segments(self) -> int:
        name = self.embedder.name
        if name is None:
            return 0
        damaged = tuple(self._index.damaged) if self._index is not None else ()
        find_range = partial(vector_store.find_next_range_to_pack, finds_gaps=self._may_have_gaps)
        due = await self._database.read(find_range) or damaged
        self._may_have_gaps = bool(due)
        if not due:
            return 0
        from cortex.memory.index.vector_segments import pack_segment  # it loads NumPy

        packed = await self._database.write(lambda tx: pack_segment(tx, name, damaged))
        if self._index is not None:
            del self._index.damaged[: len(damaged)]
        return packed

    def record_error(self, error: Exception) -> None:
        self.trouble = str(error) if isinstance(error, CortexError) else f"indexing stopped: {error!r}"


# A file lock with which the processes on one database take turns at embedding. It only saves work: rounds may safely
# overlap. No process depends on it for long, since its holder may be stuck.


class EmbedLock:
    """The lock of one database."""

    def __init__(self, database: Path) -> None:
        self._path = f"{database}.embed-lock"
        self._refused_since: float | None = None

    @contextmanager
    def take_turn(self) -> Iterator[bool]:
        """Hold the lock if it is free. Yield False if the caller should leave the work to its holder for now."""
        with try_optional_lock(self._path) as is_free:
            now = time.monotonic()
            since = self._refused_since or now
            self._refused_since = None if is_free else since
            yield is_free or now - since >= EMBED_LOCK_WAIT_SECONDS

    def is_taken(self) -> bool:
        with try_optional_lock(self._path) as is_free:
            return not is_free

    async def wait_until_free(self) -> None:
        """Let the holder finish its round. A background thread then rests, so the caller can take the lock."""
        deadline = time.monotonic() + EMBED_ROUND_WAIT_SECONDS
        while self.is_taken() and time.monotonic() < deadline:  # noqa: ASYNC110 - another process holds it
            await asyncio.sleep(0.005)


# Notices about missing components. Each is shown once rather than with every response.


def _claim_notice(home: Path, notice: str) -> bool:
    """Record a notice as shown. Return True if no process with this home folder has shown it before.

    If the record cannot be written, the notice is shown again next time.
    """
    path = home / _FILE
    try:
        known = path.read_text(encoding="utf-8").splitlines() if path.stat().st_size <= _BYTES_MAX else []
    except OSError, UnicodeDecodeError:
        known = []
    line = " ".join(notice.split())
    if line in known:
        return False
    try:
        home.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace_atomically(path, "".join(f"{one}\n" for one in [*known, line]).encode())
    except OSError:
        pass
    return True


def _forget_notice(home: Path) -> None:
    try:
        (home / _FILE).unlink(missing_ok=True)
    except OSError:
        pass  # the only effect is that a notice is not repeated


# A thread that builds HNSW graphs for large databases and saves them in sidecar files. A build takes minutes.


class HnswBuilder:
    """The graph builder of one database. It needs at least `vectors_min` vectors. A value of 0 disables it."""

    def __init__(
        self,
        database: Database,
        index: Callable[[], VectorIndex],
        vectors_min: int,
        on_error: Callable[[Exception], None],
    ) -> None:
        self._database = database
        self._index = index
        self._vectors_min = vectors_min
        self._worker = Worker(self._run_round, on_error, lambda: False)
        self._is_building = False
        self._paused_until = 0.0

    def begin(self) -> None:
        if self._vectors_min and time.monotonic() >= self._paused_until:
            self._worker.wake()

    async def run(self, stopped: Callable[[], bool], progress: Progress = ignore_progress) -> int:
        """Build any graphs that are due, and return how many were built. This runs in the caller's task.

        Raises Unavailable if a graph cannot be written.
        """
        if self._is_building or not await self._may_need_graphs():
            return 0
        self._is_building = True
        try:
            built = [await self._build_graph(kind, stopped, progress) for kind in hnsw.KINDS]
        finally:
            self._is_building = False
        return sum(built)

    def close(self) -> None:
        self._worker.stop()

    async def _run_round(self) -> bool:
        if await self.run(lambda: self._worker.stopped):
            self._paused_until = time.monotonic() + SIDECAR_PAUSE_SECONDS
        return False

    async def _may_need_graphs(self) -> bool:
        """Check cheaply whether the database ever had enough vectors for a graph, and whether one can be built."""
        if not self._vectors_min or not self._database.writable or not hnsw.is_installed():
            return False
        return await self._database.read(_read_max_vector_id) >= self._vectors_min

    async def _build_graph(self, kind: int, stopped: Callable[[], bool], progress: Progress) -> bool:
        index = self._index()
        source = await self._database.read(lambda tx: index.prepare_graph_input(tx, kind))
        if source is None:
            return False
        build = await asyncio.to_thread(hnsw.GraphBuild, self._database.path, source)
        try:
            while not stopped() and await asyncio.to_thread(build.step):
                progress(build.done, len(source.ids), "linking vectors")
            complete = await asyncio.to_thread(build.save)
            return complete and await self._database.write(build.publish)
        finally:
            build.end()


def _read_max_vector_id(tx: Tx) -> int:
    return query_integer(tx, "SELECT coalesce(max(id), 0) FROM vector")
