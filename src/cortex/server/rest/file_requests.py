"""Files that travel. A path in a request is one of whoever calls, and never leads to the node's own disk.

What an operation reads comes with the request and lies in a private folder until it is answered; what it makes is made
there, and goes back with the answer. Private keys do not travel: who has one signs where it is.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path

import msgspec
from starlette.types import Receive, Scope, Send

from cortex.app import App
from cortex.errors import Corrupt, CortexError, RateLimited, Unavailable
from cortex.ops.context import Caller, Context
from cortex.ops.invoke import permit
from cortex.server.problems import CorruptUpload
from cortex.server.rest import temp_folders
from cortex.server.rest.downloads import FileResponse
from cortex.server.rest.routes import HttpRoute
from cortex.server.rest.uploads import Uploads

HTTP_CARRYING_MAX = 32


class FileRequestHandler:
    """Answers the requests of operations that read or make files."""

    def __init__(self, app: App) -> None:
        self._app = app
        # By key, or by who calls as the owner: how many requests are under way.
        self._under_way: Counter[str] = Counter()
        self._swept = False

    async def answer(
        self,
        context: Context,
        route: HttpRoute,
        given: dict[str, str],
        headers: Mapping[str, str],
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        """Run the operation of a route, and send its answer with the files that it made."""
        permit(context.caller.grant, route.operation)  # before files are taken in
        async with self._folder(context.caller) as folder:
            uploads = Uploads(route.operation, folder)
            body = await uploads.take(headers, receive)
            request = uploads.placed(route.read(given, scope["query_string"], body))
            returned = FileResponse(folder / "stream", headers.get("accept", "*/*"))
            emit = returned.emit if returned.streams else None
            try:
                answer = await self._app.call(request, context=replace(context, emit=emit, called=uploads.called))
            except CortexError as error:
                message, hint = uploads.named(error.message), uploads.named(error.hint)
                if isinstance(error, Corrupt) and message != error.message:
                    raise CorruptUpload(message, hint) from None
                error.message, error.hint = message, hint
                raise
            finally:
                returned.close()
            await returned.send(uploads.named(msgspec.to_builtins(answer)), uploads.made, send)

    @contextmanager
    def _place(self, caller: Caller) -> Iterator[None]:
        """Room for one request. Raises Unavailable where none is left, RateLimited where the rest is for others."""
        who = caller.grant.key or caller.actor
        held, free = self._under_way[who], HTTP_CARRYING_MAX - self._under_way.total()
        if free <= 0:
            raise Unavailable("too many requests with files are under way", "try again", retry_after_ms=1_000)
        if held >= free:
            # Whoever has as many as are free gets no more: so several who take all they can still leave some.
            raise RateLimited(
                f"{held} requests with files are under way for this caller", "wait for one to end", retry_after_ms=1_000
            )
        self._under_way[who] += 1
        try:
            yield
        finally:
            self._under_way[who] -= 1
            self._under_way += Counter()  # forgets who has none

    @asynccontextmanager
    async def _folder(self, caller: Caller) -> AsyncIterator[Path]:
        """A folder that nobody else can enter, removed whatever happens."""
        private = temp_folders.private_folder()
        with self._place(caller):
            if not self._swept:
                self._swept = True
                await asyncio.to_thread(temp_folders.remove_leftovers)
            folder = await asyncio.to_thread(private.__enter__)
            try:
                yield folder
            finally:
                await asyncio.shield(asyncio.to_thread(private.__exit__, None, None, None))
