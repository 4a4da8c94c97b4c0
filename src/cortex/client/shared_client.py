"""A REST client that callers on any thread and any event loop can share."""

from collections.abc import Coroutine
from typing import Any

from msgspec import Struct

from cortex.base.system.loop_thread import LoopThread
from cortex.client.client import Client
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.settings import Settings


class SharedClient(Client):
    """A client that runs on the loop of `thread`, because its connections belong to one event loop.

    After a fork it keeps the default project of its `parent`, even if the working directory has changed.
    """

    def __init__(self, settings: Settings, thread: LoopThread, parent: Client | None) -> None:
        super().__init__(settings, project=parent.project if parent else None)
        self._thread = thread

    async def call[R: Struct](self, request: Request[R], **options: Any) -> R:
        return await self._run(super().call(request, **options))

    async def open_private(self) -> Context:
        return await self._run(super().open_private())

    async def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await (work if self._thread.is_current() else self._thread.run(work))
