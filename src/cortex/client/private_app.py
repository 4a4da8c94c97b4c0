"""An app that combines a remote server with the local private database, so that MCP keeps private facts local."""

from typing import TypeVar

from msgspec import Struct, structs

from cortex.app import App, open_private_app
from cortex.client.client import Client
from cortex.ops.context import Context
from cortex.ops.operation import Request
from cortex.settings import Settings

R = TypeVar("R", bound=Struct)


class NodeApp(App):
    """An app with the private database's context. Its requests go through a `Client`, which routes them."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(open_private_app(settings, face="mcp").context)
        self._settings = settings
        self._clients: dict[str, Client] = {}

    async def call(self, request: Request[R], *, context: Context | None = None) -> R:
        context = context or self.context
        project = context.caller.project
        if project not in self._clients:
            self._clients[project] = Client(structs.replace(self._settings, project=project), face="mcp")
        return await self._clients[project].call(request, progress=context.progress, private=context)
