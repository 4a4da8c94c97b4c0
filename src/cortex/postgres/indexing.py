"""Embeds and links what users have stored, without holding their lock while the model runs.

The tasks are committed with their texts. If the host that stored them dies, the user's next search does them.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from cortex.base import limits
from cortex.base.system.blocking import BlockingLoop
from cortex.errors import CortexError
from cortex.memory.background import backlog
from cortex.memory.background.bounded_call import call_with_timeout
from cortex.memory.background.semantic_index import EMBED_BEFORE_SEARCH_BYTES, EMBED_GRACE_SECONDS, REFUSED_MAX
from cortex.memory.ops.search.search_plan import EMBED_BEFORE_SEARCH_TASKS, EMBED_OWN_FACTS_MS
from cortex.memory.updates import progress
from cortex.postgres import loading
from cortex.postgres.transactions import UserTransactions
from cortex.postgres.vectors import StoredVectors, UserSemanticIndex
from cortex.postgres.working_copy import COPY_IDLE_SECONDS, USER_WAIT_SECONDS, UserLocks, WorkingCopy

# Further users are indexed by their next search.
WAITING_USERS_MAX = 100_000
_TIDY_SECONDS = 10
_STOP_SECONDS = 10

_log = logging.getLogger("cortex.postgres")


class Indexer:
    """The background thread of one process. It takes turns among the waiting users, and discards idle copies."""

    def __init__(self, transactions: UserTransactions, vectors: StoredVectors) -> None:
        self._transactions = transactions
        self._vectors = vectors
        self._embedder = vectors.embedder
        # A search waits for the thread's round instead of embedding the same texts.
        self._rounds = UserLocks()
        # The (project, revision) of each text that the embedder rejected since the last tidying.
        self._refused: set[tuple[str, int]] = set()
        self._waiting: dict[str, None] = {}
        self._changed = threading.Condition()
        self._is_working = False
        self._is_stopped = False
        self._tidied_at = time.monotonic()
        self._thread = threading.Thread(target=self._run, name="cortex-indexer", daemon=True)
        self._thread.start()

    def has_work(self, copy: WorkingCopy) -> bool:
        return self.has_unindexed(copy) or loading.is_due(copy)

    def has_unindexed(self, copy: WorkingCopy) -> bool:
        return self._can_embed(copy) or any(progress.count_waiting(copy.tx))

    def schedule(self, project: str) -> None:
        with self._changed:
            if len(self._waiting) < WAITING_USERS_MAX:
                self._waiting[project] = None
                self._changed.notify_all()

    def wait_until_idle(self, seconds: float) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: not (self._waiting or self._is_working), seconds)

    async def index_before_read(self, project: str, *, embeds: bool) -> None:
        """Index the user's latest texts. After a failure the read goes on, and reports what is still pending."""
        until = time.monotonic() + EMBED_OWN_FACTS_MS / 1_000
        try:
            while time.monotonic() < until and await self._run_round(project, until, embeds=embeds):
                pass
        except CortexError as error:
            _log.warning("cannot index a user's new texts: %s", error)

    async def index_user(self, project: str, is_stopped: Callable[[], bool]) -> None:
        """Do the thread's work for one user now. After a failure, the rest stays pending."""
        try:
            while not is_stopped() and await self._take_step(project):
                pass
        except CortexError as error:
            _log.warning("cannot index a user's new texts: %s", error)

    def close(self) -> None:
        with self._changed:
            self._is_stopped = True
            self._changed.notify_all()
        self._thread.join(_STOP_SECONDS)

    def _run(self) -> None:
        with closing(BlockingLoop()) as loop:
            while not self._is_stopped:
                project = self._take_project()
                try:
                    if project and loop.run(partial(self._take_step, project)):
                        self.schedule(project)
                except CortexError as error:
                    _log.warning("cannot index a user's new texts: %s", error)
                except Exception:  # noqa: BLE001 - the thread must go on for the other users
                    _log.exception("cannot index a user's new texts")
                self._tidy()

    def _take_project(self) -> str | None:
        with self._changed:
            self._is_working = False
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._waiting or self._is_stopped, _TIDY_SECONDS)
            if self._is_stopped or not self._waiting:
                return None
            project = next(iter(self._waiting))
            del self._waiting[project]
            self._is_working = True
            return project

    def _tidy(self) -> None:
        self._transactions.copies.discard_idle()
        if time.monotonic() - self._tidied_at >= COPY_IDLE_SECONDS:
            self._tidied_at = time.monotonic()
            self._embedder.forget_queries()  # they may quote a text that another host has erased
            self._refused.clear()

    async def _take_step(self, project: str) -> bool:
        """Run one round, or else renew the user's image. Return whether another step may find work."""

        async def check_image(copy: WorkingCopy) -> bool:
            return loading.is_due(copy)

        async def renew_image(copy: WorkingCopy) -> None:
            if loading.is_due(copy):
                loading.save_image(copy, self._transactions.make_signer(project))

        if await self._run_round(project, math.inf, embeds=True):
            return True
        if await self._transactions.read(project, check_image):
            await self._transactions.write(project, renew_image, ("likeness", "forgotten"))
        return False

    async def _run_round(self, project: str, until: float, *, embeds: bool) -> bool:
        """Embed one batch, or else link one. Return whether another round may find work."""
        is_urgent = until < math.inf  # only a read has a deadline

        async def plan(copy: WorkingCopy) -> tuple[list[backlog.EmbedTask], bool]:
            tasks = self._choose_tasks(copy, is_urgent=is_urgent) if embeds else []
            return tasks, not tasks and self._can_link(copy)

        if is_urgent:  # A read must not wait for a round with texts that it would skip.
            tasks, can_link = await self._transactions.read(project, plan)
        if not is_urgent or tasks:
            with self._rounds.hold(project, max(0, min(USER_WAIT_SECONDS, until - time.monotonic()))):
                tasks, can_link = await self._transactions.read(project, plan)
                if tasks:
                    return await self._embed(project, tasks, until)
        return can_link and await self._transactions.write(project, self._link)

    def _can_embed(self, copy: WorkingCopy) -> bool:
        return backlog.has_pending(copy.tx) and self._embedder.explain_unavailable() is None

    def _choose_tasks(self, copy: WorkingCopy, *, is_urgent: bool) -> list[backlog.EmbedTask]:
        """Choose the next texts. A read leaves a large backlog and very long texts to the thread."""
        if not self._can_embed(copy):
            return []
        if is_urgent and backlog.count_tasks_up_to(copy.tx, EMBED_BEFORE_SEARCH_TASKS + 1) > EMBED_BEFORE_SEARCH_TASKS:
            return []
        refused = {row_id for project, row_id in self._refused.copy() if project == copy.project}
        bytes_max = EMBED_BEFORE_SEARCH_BYTES if is_urgent else None
        return backlog.choose_batch(copy.tx, refused, bytes_max=bytes_max, limit=limits.EMBED_BATCH)

    async def _embed(self, project: str, tasks: list[backlog.EmbedTask], until: float) -> bool:
        embedder = self._embedder
        embed = partial(backlog.embed_tasks, tasks, embedder, lambda: self._is_stopped or time.monotonic() > until)
        if until < math.inf:
            result = await call_with_timeout(embed, max(0, until - time.monotonic()) + EMBED_GRACE_SECONDS)
        else:
            result = embed()
        has_room = len(self._refused) < REFUSED_MAX
        if result.refused and has_room:
            _log.warning("the embedder refused %d texts, which only full-text search will find", len(result.refused))
            self._refused.update((project, task.revision_id) for task, _ in result.refused)
        if not result.done:
            return bool(result.refused) and has_room
        if embedder.dimension is not None:
            self._vectors.claim_model(embedder.name, embedder.dimension)

        async def store(copy: WorkingCopy) -> bool:
            await copy.write(lambda tx: backlog.store_vectors(tx, embedder.name or "", result.done))
            return self.has_unindexed(copy)

        return await self._transactions.write(project, store)

    def _can_link(self, copy: WorkingCopy) -> bool:
        tasks = progress.count_waiting(copy.tx).list_tasks(large=True)
        if not tasks:
            return False
        waits_for_vectors = UserSemanticIndex(self._vectors, copy).linker.choose_method(copy.tx).embeds
        if not (waits_for_vectors and backlog.has_pending(copy.tx)):
            return True
        return any(progress.choose_rows(copy.tx, task, 1, embedded=True) for task in tasks)

    async def _link(self, copy: WorkingCopy) -> bool:
        with self._vectors.lend_to_linker(copy):
            has_linked = await UserSemanticIndex(self._vectors, copy).linker.run_round(large=True)
        return has_linked and self.has_unindexed(copy)
