"""An app that combines a remote server with the local private database, so that MCP keeps private facts local."""

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path

from msgspec import Struct, structs

from cortex.app import App, open_app, open_private_app
from cortex.client.client import Client
from cortex.errors import CortexError
from cortex.memory.projects import private_record
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.settings import Settings


class NodeApp(App):
    """An app with the private database's context. Its requests go through a `Client`, which routes them.

    While that database is lost or damaged, the context has an empty one for the MCP server's own lookups. No request
    runs on it: the client serves the shared facts, and refuses whatever is private.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._clients: dict[tuple[str, Path | None], Client] = {}
        self._stand_in: tempfile.TemporaryDirectory[str] | None = None
        self._reopening = asyncio.Lock()
        super().__init__(self._open())

    @property
    def settings(self) -> Settings:
        return self._settings

    async def call[R: Struct](self, request: Request[R], *, context: Context | None = None) -> R:
        context = context or self.context
        project = context.caller.project
        folder = context.caller.folder
        if (project, folder) not in self._clients:
            settings = structs.replace(self._settings, project=project)
            self._clients[project, folder] = Client(settings, folder, face="mcp")
        async with self._reopening:
            # After a restore or `private enable`, writes would go to a file that no other process reads.
            if private_record.identify_file(self._settings.private_db) not in (None, self._inode):
                await asyncio.to_thread(self.close)
                self.context = await asyncio.to_thread(self._open)
        private = None if self._stand_in else replace(self.context, caller=context.caller)
        return await self._clients[project, folder].call(request, progress=context.progress, private=private)

    def close(self) -> None:
        super().close()
        if self._stand_in is not None:
            self._stand_in.cleanup()
            self._stand_in = None

    def _open(self) -> Context:
        try:
            app = open_private_app(self._settings, face="mcp")
        except CortexError:  # the client reports it with each request
            self._stand_in = tempfile.TemporaryDirectory(prefix="cortex-")
            empty = Path(self._stand_in.name, "empty.db")
            app = open_app(structs.replace(self._settings.for_private_file(), db=empty, node_key=None), face="mcp")
        self._inode = private_record.identify_file(self._settings.private_db)
        return app.context
