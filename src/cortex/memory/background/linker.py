"""Rounds that compare facts with similar facts to detect status reports, repeats and updates.

`cortex.memory.updates.linking` is imported only when a fact is waiting, to keep start-up fast.
"""

import asyncio
import math
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from cortex.db.connect import Tx
from cortex.db.database import Database
from cortex.memory.background import backlog
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.updates import progress, tables
from cortex.memory.updates.weights import LINKS, WORDS

if TYPE_CHECKING:
    from cortex.memory.index.vector_index import VectorIndex

# The number of facts per round when linking by vectors, by words, or provisionally (before embedding).
ROUND_FACTS = 256
ROUND_FACTS_BY_WORDS = 64
PROVISIONAL_FACTS = 8
# A brief round takes no further fact once it has used this much processor time.
BRIEF_ROUND_SECONDS = 0.004
# A new fact needs up to three rounds: discard links of older rules, link within its database, link across databases.
ROUNDS_OF_A_STORE = 3
# The time that a read waits for another writer before it continues without the newest links.
LOCK_WAIT_MS = 500
# A round with this many facts reads much of the database, so it empties the page caches afterwards.
BULK_FACTS = 48


class LinkMethod(NamedTuple):
    """The model that a round compares facts with. If `embeds` is true, a fact is linked only once it has vectors."""

    model: str
    embeds: bool

    @property
    def round_facts(self) -> int:
        return ROUND_FACTS_BY_WORDS if self.model == WORDS else ROUND_FACTS


class Linker:
    """The linker of one database. The private database's linker also links to facts in the `shared` database."""

    def __init__(self, database: Database, embedder: EmbedderHandle, open_index: Callable[[], VectorIndex]) -> None:
        self.database = database
        self._embedder = embedder
        self._open_index = open_index
        self.shared: Linker | None = None
        # The number of facts embedded or linked in bulk since memory was last returned to the operating system.
        self.bulk_facts = 0

    async def has_work(self, *, large: bool) -> bool:
        """Check whether a fact is waiting to be linked. A large backlog counts only if `large` is true."""
        waiting = self.database.try_read_cached(progress.count_waiting)
        if (waiting or await self.database.read(progress.count_waiting)).list_tasks(large=large):
            return True
        if self.shared is None:
            return False
        shared = self.shared.database
        behind = self.database.try_read_now(lambda tx: shared.try_read_now(partial(progress.is_behind, tx)))
        return await self.database.read_with(shared, progress.is_behind) if behind is None else behind

    async def run(self, *, large: bool, seconds: float = math.inf) -> None:
        """Run rounds until no work is left or time runs out. Always run enough rounds to link one new fact.

        A short run delays a read, so it does nothing while another process holds the write lock.
        """
        is_short = seconds < math.inf and not large
        if is_short and await self.has_work(large=False) and await self._is_locked():
            return
        until = time.monotonic() + seconds
        rounds = 1
        while await self.run_round(large=large):
            if time.monotonic() >= until and (large or rounds >= ROUNDS_OF_A_STORE):
                break
            rounds += 1

    async def run_round(self, *, large: bool, limit: int = ROUND_FACTS, is_brief: bool = False) -> bool:
        """Link up to `limit` waiting facts, latest first. Return False if nothing can be done now."""
        step = None
        if self.database.try_read_now(progress.count_waiting) != (0, 0):
            step = await self.database.read(partial(self._plan_round, large=large, limit=limit, is_brief=is_brief))
        if step is None and self.shared is not None:
            step = await self.database.read_with(self.shared.database, partial(self._plan_crossing, provisional=False))
        if step is not None:
            await step()
        return step is not None

    async def link_provisionally(self, count: int) -> None:
        """Link the last `count` facts by words, in case the process exits before embedding them. They stay queued."""
        if step := await self.database.read(partial(self._plan_provisional, count=count)):
            await step()
        if self.shared is not None:
            plan = partial(self._plan_crossing, provisional=True)
            if step := await self.database.read_with(self.shared.database, plan):
                await step()

    def choose_method(self, tx: Tx) -> LinkMethod:
        """Choose a local model if the database has or will have its vectors, and word comparison otherwise."""
        name = self._embedder.name
        stored = backlog.find_stored_embedder(tx)
        if name in LINKS and name is not None and stored in {None, name} and not self._embedder.explain_unavailable():
            return LinkMethod(name, embeds=True)
        return LinkMethod(stored if stored is not None and stored in LINKS else WORDS, embeds=False)

    async def _is_locked(self) -> bool:
        return await asyncio.to_thread(self.database.is_locked, LOCK_WAIT_MS)

    def _plan_round(self, tx: Tx, *, large: bool, limit: int, is_brief: bool) -> Callable[[], Any] | None:
        """Read the input of the next round. Return a function that completes the round."""
        if tables.has_old_links(tx):
            return partial(self.database.write, tables.adopt_rules)
        waiting = progress.count_waiting(tx)
        if waiting.fresh > progress.SMALL_BACKLOG:
            return partial(self.database.write, progress.postpone_fresh)
        for task in waiting.list_tasks(large=large):
            if task == tables.BACKLOG and progress.needs_upgrade_step(tx):
                return partial(self.database.write, progress.take_upgrade_step)
            method = self.choose_method(tx)
            rows = progress.choose_rows(tx, task, min(limit, method.round_facts), embedded=method.embeds)
            if rows:
                from cortex.memory.updates import linking

                reader = self.open_reader(tx, 0, method.model)
                if is_brief:
                    judged, rows = linking.judge_for(reader, rows, method.model, BRIEF_ROUND_SECONDS)
                else:
                    judged = linking.judge_rows(reader, rows, method.model)
                self._release_pages(tx, len(rows))
                return partial(self.database.write, partial(self._write_judgements, judged, rows))
            if progress.has_stray_rows(tx, task):
                return partial(self.database.write, progress.delete_stray_rows)
        return None

    def _write_judgements(self, judged: list[Any], rows: list[int], tx: Tx) -> None:
        from cortex.memory.updates import linking

        linking.write_judgements(tx, judged, rows)
        self._release_pages(tx, len(rows))

    def _release_pages(self, tx: Tx, fact_count: int) -> None:
        """Empty the page cache after a bulk round. The round's commit would invalidate the cache anyway."""
        if fact_count >= BULK_FACTS:
            tx.release_memory()
            self.bulk_facts += fact_count

    def _plan_provisional(self, tx: Tx, count: int) -> Callable[[], Any] | None:
        rows = progress.choose_rows(tx, tables.FRESH, PROVISIONAL_FACTS, embedded=False)
        if not rows:
            return None
        from cortex.memory.updates import linking

        # If the facts will never be embedded, the links found by word comparison are final.
        is_final = self.choose_method(tx).model == WORDS
        judged = linking.judge_rows(self.open_reader(tx, 0, WORDS), rows if is_final else rows[:count], WORDS)
        if is_final:
            return partial(self.database.write, partial(self._write_judgements, judged, rows))
        findings = [one for one in judged if one.repeats or one.links or one.text.trait]
        return partial(self.database.write, lambda tx: linking.add_judgements(tx, findings)) if findings else None

    def _plan_crossing(self, private: Tx, shared: Tx, *, provisional: bool) -> Callable[[], Any] | None:
        assert self.shared is not None
        method = self.choose_method(private)
        if provisional or method != self.shared.choose_method(shared):
            method = LinkMethod(WORDS, embeds=False)
        positions: dict[str, Any] = {}
        if provisional:
            rows = progress.list_latest_uncrossed(shared, private)
        else:
            rows, positions = progress.choose_crossing(
                shared, private, method.model, method.round_facts, embedded=method.embeds
            )
        if not (positions or any(rows)):
            return None
        from cortex.memory.updates import linking

        readers = [
            self.shared.open_reader(shared, linking.SHARED, method.model),
            self.open_reader(private, linking.PRIVATE, method.model),
        ]
        judged = linking.judge_across(readers, rows, method.model)
        for snapshot in (shared, private):
            self._release_pages(snapshot, sum(map(len, rows)))

        def write(tx: Tx) -> None:
            linking.write_across(tx, judged, only_adds=provisional)
            progress.store_positions(tx, positions)

        return partial(self.database.write, write)

    def open_reader(self, tx: Tx, file: int, model: str) -> Any:
        from cortex.memory.updates.neighbours import FileReader

        def open_index() -> VectorIndex:
            if model == self._embedder.name:
                return self._open_index()
            from cortex.memory.index.vector_index import VectorIndex  # it loads NumPy

            return VectorIndex(model)  # the stored vectors come from a model that this process does not use

        return FileReader(tx, file, model, open_index)
