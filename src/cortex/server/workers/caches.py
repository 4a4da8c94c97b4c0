"""Clearing a worker's caches after another process has forgotten a fact or invalidated the query cache.

No cache returns an outdated result without this. It removes the text from the memory of a worker that gets no requests.
"""

from contextlib import suppress

from cortex.base.system import server_state
from cortex.errors import CortexError
from cortex.ops.context import Context


class CacheWatch:
    """A poller that clears one worker's caches after a forget or an invalidation in another process."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._changes = server_state.current.open_table("changes", int)
        self._own_evictions = 0
        # The cache secret and the number of evictions by all workers, for each database.
        self._seen: dict[bool, object] = {}

    async def check(self) -> None:
        contexts = {False: self._context}
        if private := self._context.private.get_open_context():
            contexts[True] = private
        evictions = self._count_evictions()
        for is_private, context in contexts.items():
            versions = context.answers.read_versions(())
            if versions is None:
                continue
            state = versions[0], evictions
            if self._seen.setdefault(is_private, state) != state:
                with suppress(CortexError):  # the next check tries again
                    await self._clear(context)
                    self._seen[is_private] = state

    def _count_evictions(self) -> int:
        own = self._context.answers.evictions
        with self._changes.edit() as changes:
            total = changes["evictions"] = changes.get("evictions", 0) + own - self._own_evictions
        self._own_evictions = own
        return total

    async def _clear(self, context: Context) -> None:
        context.answers.clear()
        context.semantic_index.on_forget()
        await context.database.read(context.semantic_index.purge)
