"""What an open file needs to be searched by meaning: one embedder, the vectors in memory, and the deriving thread."""

import asyncio
import importlib
import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.base.progress import Progress, silent
from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.errors import CortexError, Unavailable
from cortex.memory.background import backlog, embed_batch, one_time_notices
from cortex.memory.background.bounded_call import call_with_timeout
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.background.hnsw_build import HnswBuilder
from cortex.memory.background.link_schedule import LINK_BEFORE_READ_SECONDS, LINK_SHARE, LinkThread, run_before_close
from cortex.memory.background.linker import Linker
from cortex.memory.background.worker import Worker, few_cores
from cortex.memory.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.search.reranking import ScoreTexts
from cortex.memory.updates import progress as link_progress
from cortex.retrieval.embed import choose, model_files
from cortex.retrieval.index import hnsw, vector_store
from cortex.retrieval.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.retrieval.index.vector_index import VectorIndex

EXTRACT_BEFORE_READ_SECONDS = 5
REFUSED_MAX = 1_000
EMBED_BEFORE_SEARCH_BYTES = 64 << 10
# The most that one round takes while requests go first. Where the local model needs one of few cores, it never takes
# more.
WORKER_SMALL_ROUND = 8
# A caller who waits for the backlog gets rounds of up to this many texts, as long as one takes less than this.
ROUND_MAX = 512
ROUND_SECONDS = 0.5
# Progress is counted anew after this share of what was left, or after this time.
RECOUNT_ONE_IN = 8
RECOUNT_SECONDS = 1


class SemanticIndex:
    """Made by `open_app`, ended by `close`.

    `background` lets threads do what is pending after commits and searches. `sidecar_from` is how many vectors a file
    must have to get graphs beside it, 0 for never.
    """

    def __init__(
        self, database: Database, embedder: EmbedderHandle, home: Path, *, background: bool, sidecar_from: int = 0
    ) -> None:
        self.embedder = embedder
        self._database = database
        self.commits = 0
        self._background = background
        # Whether there is no room for it now. What is pending waits, and searches go on.
        self.hindered: Callable[[], bool] = lambda: False
        self._worker = Worker(
            self._round_in_background,
            self.note,
            lambda: embedder.paused or self.hindered(),
            lambda: self.commits + embedder.questions,
        )
        self.linker = Linker(database, embedder, self._opened)
        self.linking = LinkThread(
            self.linker, self.note, self._count_requests, lambda: bool(self._foreground) or self.hindered()
        )
        # Whether a search links what was just stored. On a node, which serves many, it only hurries the thread.
        self.links_before_reads = True
        self.linking.saves_memory = lambda: self.links_before_reads  # each agent has a server, but few have a node
        self._shared: SemanticIndex | None = None
        self.private: SemanticIndex | None = None
        self._sidecar_from = sidecar_from
        self._building = HnswBuilder(database, self._opened, sidecar_from, self.note)
        self._foreground = 0
        self._index: VectorIndex | None = None
        self._indexing = threading.Lock()
        # Tasks and revisions whose texts the embedder did not take: tried again by the next process.
        self._refused: OrderedDict[tuple[int, int], None] = OrderedDict()
        self.trouble: str | None = None
        self._home = home
        self._noticed: set[str] = set()
        self._answered = False
        # The version of the file in which nothing was left to embed.
        self._idle_version: int | None = None
        self._reranker: ScoreTexts | None = None
        self._loading_reranker = threading.Lock()

    def committed(self) -> None:
        """Facts changed here: there may be something to derive."""
        self.commits += 1
        if self._background:
            self._worker.wake()

    def left_pending(self) -> None:
        """Somebody saw that there is something to derive; perhaps another process left it."""
        if self._background and self._database.writable:
            self._worker.wake()

    def link_across(self, shared: "SemanticIndex") -> None:
        """Let this index, of the private file, also link its facts with those of the shared file."""
        self._shared, self.linker.shared, shared.private = shared, shared.linker, self
        self.links_before_reads = shared.links_before_reads

    @property
    def shared_database(self) -> Database | None:
        """Of the private file: the shared one, if it is open in this process."""
        return self._shared.linker.database if self._shared else None

    def resume(self) -> None:
        """Start on what a short process left unlinked, so that the hooks of a session that begins find the links."""
        if self._background and any(self._database.try_read_now(link_progress.count_waiting) or ()):
            self.left_pending()

    async def link_before_read(self, *, embeds: bool) -> None:
        """Link what was just stored, for a short time. With `embeds` the local model may be loaded for that."""
        if self._shared is not None:
            await self._shared.link_before_read(embeds=embeds)
        if not self.links_before_reads:
            await self.linking.hurry()
        if not self.links_before_reads or self.hindered() or not await self.linker.has_work(large=False):
            return
        try:
            embeds = embeds and not self.embedder.absent and model_files.find_embedder(self.embedder.name) is not None
            if embeds and await self._database.read(backlog.has_few_pending):
                await self.settle_if_possible(for_ms=round(1000 * LINK_BEFORE_READ_SECONDS))
            elif self._database.writable:
                await self.linker.run(large=False, seconds=LINK_BEFORE_READ_SECONDS, loads_model=False)
        except CortexError as error:
            self.note(error)

    async def link_backlog(self, *, seconds: float = math.inf) -> None:
        """Link all that waits and has its vectors, now and here, for at most about `seconds`."""
        if self._database.writable:
            await self.linker.run(large=True, seconds=seconds)

    def _count_requests(self) -> int:
        return self.commits + self.embedder.questions + (self._shared.commits if self._shared else 0)

    def forgotten(self) -> None:
        """A fact was forgotten: let go of what memory holds of it."""
        self.embedder.forget_queries()

    def drop_sidecars(self) -> bool:
        """Delete the graphs beside the file, which may hold something of what was forgotten; they are made anew.

        False where they cannot be deleted. To be called off the event loop.
        """
        return hnsw.delete(self._database.path)

    def purge(self, tx: Tx) -> None:
        """Bring the vectors in memory to the snapshot of `tx`: what was removed from the file goes."""
        if self._index is not None:
            self._index.catch_up(tx)

    async def nearest(self, query: str, *, alike: bool) -> VectorSearch:
        """What finds by the meaning of `query`; with `alike` only what has to do with it, as far as that is known.

        Raises a CortexError where it cannot be embedded.
        """
        why = self.embedder.unavailable_reason()
        if why is not None:
            raise Unavailable(why)
        vector = await self.embedder.query(query)
        if not self._answered:
            # Should it go again one day, that is told again.
            self._answered = True
            await asyncio.to_thread(one_time_notices.forget, self._home)
        index = self._opened()
        model = model_files.find_embedder(self.embedder.name)
        least = model.alike_from if alike and model else -math.inf

        def near(
            tx: Tx, kind: int, depth: int, narrow: VectorFilter, /, among: Sequence[int] | None = None
        ) -> list[VectorHit]:
            if among is not None:
                found = index.among(tx, vector, kind, depth, narrow, among)
            else:
                found = index.nearest(tx, vector, kind, depth, narrow)
            return [one for one in found if one.cosine >= least]

        return near

    async def open_reranker(self, settings: Settings) -> ScoreTexts:
        """The cross-encoder, loaded when it is first needed. Raises a CortexError where it cannot be had."""

        def load() -> ScoreTexts:
            with self._loading_reranker:
                self._reranker = self._reranker or choose.open_reranker(settings).score
                return self._reranker

        return self._reranker or await call_with_timeout(load)

    async def notes(self, note: str) -> list[str]:
        """What to tell of a search that went by words: what lasts, such as a missing model, is told once."""
        if self.embedder.unwanted:
            return []
        if not self.embedder.absent:
            return [note]
        if note in self._noticed:
            return []
        self._noticed.add(note)
        return [note] if await asyncio.to_thread(one_time_notices.first_time, self._home, note) else []

    def made_by_another(self, tx: Tx) -> str | None:
        """The embedder of the file's vectors, where it is another than the one in use."""
        name = self.embedder.name
        return None if name is None else backlog.other_embedder(tx, name, self.embedder.dimension)

    async def embed_pending(self, progress: Progress = silent, *, for_ms: int | None = None) -> int:
        """Do what is pending, now and here, for at most about `for_ms`. Returns how much is pending still.

        Raises a CortexError where the embedder fails; without an embedder entities are found all the same.
        """
        self._foreground += 1
        try:
            begun = time.monotonic()
            await self._work_off(progress, math.inf if for_ms is None else begun + for_ms / 1000)
            await self.linker.run(large=False, seconds=math.inf if for_ms is None else LINK_BEFORE_READ_SECONDS)
            if for_ms is None:
                await self.link_backlog(seconds=LINK_SHARE * (time.monotonic() - begun))
                await self._build(progress)
            return await self._database.read(backlog.count_pending)
        finally:
            self._foreground -= 1
            if self._background:
                self._worker.wake()

    async def _work_off(self, progress: Progress, until: float) -> None:
        total = left = await self._database.read(backlog.count_pending)
        # What would not be done in time would be begun in vain, each time.
        bytes_max = None if until == math.inf else EMBED_BEFORE_SEARCH_BYTES
        size, uncounted = limits.EMBED_BATCH, 0
        begun = counted_at = time.monotonic()
        while begun <= until and await self._round(lambda: time.monotonic() > until, bytes_max, size):
            now, uncounted = time.monotonic(), uncounted + size
            # Counting reads the whole backlog, so that doing it after each round would take quadratic time.
            if uncounted * RECOUNT_ONE_IN >= left or now - counted_at > RECOUNT_SECONDS:
                left, uncounted, counted_at = await self._database.read(backlog.count_pending), 0, now
                total = max(total, left)
                progress(total - left, total, "embedding")
            # Large rounds save commits; with a slow embedder an interruption would lose too much.
            quick = now - begun < ROUND_SECONDS and total > ROUND_MAX
            size, begun = min(2 * size, ROUND_MAX) if quick else max(size // 2, limits.EMBED_BATCH), now

    async def settle_if_possible(self, progress: Progress = silent, *, for_ms: int | None = None) -> None:
        """As `embed_pending`, where the file can be written. What fails is only noted: searches and imports go on."""
        if not self._database.writable:
            return
        version = self._database.version()
        is_idle = version is not None and version == self._idle_version and not (self._index and self._index.damaged)
        try:
            if is_idle and not await self.linker.has_work(large=False):
                return
            left = await self.embed_pending(progress, for_ms=for_ms)
            self._idle_version = None if left else version
        except CortexError as error:
            self.note(error)

    async def _build(self, progress: Progress) -> None:
        try:
            await self._building.run(lambda: False, progress)
        except CortexError as error:
            self.note(error)  # everything is embedded, and searched by its bits

    async def extract(self, reach: ProjectAccess = EVERYWHERE) -> int:
        """Find the entities of what is pending, some seconds at most. Returns how much in `reach` is pending still."""
        until = time.monotonic() + EXTRACT_BEFORE_READ_SECONDS
        while time.monotonic() < until and await backlog.extract_entities(self._database):
            pass
        return await self._database.read(lambda tx: backlog.count_unread(tx, reach))

    async def adopt(self, *, anew: bool = False) -> None:
        """Let the embedder in use be the one of this file: vectors of others go, or with `anew` all.

        Raises a CortexError where the embedder cannot be had.
        """
        await self.embedder.embed_in_thread(["is there an embedder?"])
        kept = "" if anew else self.embedder.name or ""

        def write(tx: Tx) -> None:
            backlog.delete_other_vectors(tx, kept, self.embedder.dimension)
            vector_store.delete_segments(tx, vector_store.damaged_segments(tx))  # packed anew by what follows

        await self._database.write(write)

    def waiting(self, tx: Tx, reach: ProjectAccess = EVERYWHERE) -> int:
        """How many facts in `reach` are to be embedded still."""
        return backlog.count_pending(tx, reach)

    def close(self) -> None:
        """End the threads, and link what this process stored last."""
        self._worker.stop()
        self.linking.stop()
        commits, self.commits = self.commits, 0
        if (commits or (self._shared and self._shared.commits)) and not self.hindered():
            run_before_close(lambda: self._link_last_stores(commits), self.note)
        self._building.close()
        if self._index is not None:
            self._index.close()

    async def _link_last_stores(self, commits: int) -> None:
        """By meaning if the model is loaded anyway, and else by words: hooks have no model."""
        if self.embedder.loaded and model_files.find_embedder(self.embedder.name) is not None:
            await self.link_before_read(embeds=True)
        if await self.linker.has_work(large=False):
            await self.linker.link_provisionally(max(1, commits))

    def _opened(self) -> "VectorIndex":
        with self._indexing:
            name = self.embedder.name
            assert name is not None, "an embedder that answered has a name"
            if self._index is None:
                graphs = hnsw.Sidecars(self._database.path, self._sidecar_from)
                self._index = importlib.import_module("cortex.retrieval.index.vector_index").VectorIndex(name, graphs)
            return self._index

    async def _round_in_background(self) -> bool:
        has_more = await self._round()
        if not has_more:
            for index in filter(None, (self, self.private)):
                index.linking.wake()
        return has_more

    async def _round(
        self, stopped: Callable[[], bool] | None = None, bytes_max: int | None = None, size: int = limits.EMBED_BATCH
    ) -> bool:
        """Some of what is pending. False where nothing is left that can be done."""
        if stopped is None and (self._foreground or self.hindered()):
            return False  # `embed_pending` does it, and wakes the thread afterwards
        ends = stopped or (lambda: self._worker.stopped)
        small = stopped is None and self._worker.crowded
        extracted = await backlog.extract_entities(
            self._database, WORKER_SMALL_ROUND if small else limits.EXTRACT_BATCH
        )
        name = self.embedder.name
        if name is None or self.embedder.unavailable_reason() is not None:
            return extracted > 0
        # The local model takes a core for itself: who asks in the middle of a round waits for its end.
        heavy = stopped is None and few_cores() and model_files.find_embedder(name) is not None
        most = WORKER_SMALL_ROUND if small or heavy else size
        units = await self._database.read(lambda tx: self._units(tx, bytes_max, most))
        if not units:
            packed = await self._packed()
            if not packed and stopped is None:
                self._building.begin()
            return packed > 0 or extracted > 0
        if stopped is None:
            made = embed_batch.embed_tasks(units, self.embedder, ends)  # the deriving thread has nothing else to do
        else:
            made = await call_with_timeout(lambda: embed_batch.embed_tasks(units, self.embedder, ends))
        self._note_refused(made)
        if made.done:
            await self._database.write(lambda tx: backlog.store_vectors(tx, name, made.done))
            self.linker.bulk_facts += len(made.done)
        return bool(made.done or made.refused)

    def _note_refused(self, made: embed_batch.EmbedResult) -> None:
        if not self._refused:
            self.trouble = None
        for unit, error in made.refused:
            self._refused[unit.task, unit.revision_id] = None
            self.trouble = f"could not be embedded: {counted(len(self._refused), 'text')}, the last since {error}"
        while len(self._refused) > REFUSED_MAX:
            self._refused.popitem(last=False)

    def _units(self, tx: Tx, bytes_max: int | None, most: int) -> list[embed_batch.EmbedTask]:
        """What is to be embedded next; nothing where that would be in vain."""
        other = self.made_by_another(tx)
        if other is not None:
            self.trouble = f"the vectors of this file were made by {other}: `cortex embed` makes them anew"
            return []
        return backlog.next_batch(tx, self._refused, bytes_max=bytes_max, most=most)

    async def _packed(self) -> int:
        name = self.embedder.name
        if name is None:
            return 0
        damaged = tuple(self._index.damaged) if self._index is not None else ()
        due = await self._database.read(vector_store.next_to_pack) or damaged
        if not due:
            return 0
        pack_segment = importlib.import_module("cortex.retrieval.index.vector_segments").pack_segment
        packed: int = await self._database.write(lambda tx: pack_segment(tx, name, damaged))
        if self._index is not None:
            del self._index.damaged[: len(damaged)]
        return packed

    def note(self, error: Exception) -> None:
        """Remember what went wrong, for those who ask for the status."""
        self.trouble = str(error) if isinstance(error, CortexError) else f"deriving stopped: {error!r}"
