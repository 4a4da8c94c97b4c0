"""Call a memory's REST API in this process, without a network."""

from typing import Any

import httpx2

from cortex.server.authentication import Authenticator
from cortex.server.host_check import HostCheck
from cortex.server.observe.middleware import AccessLog, RequestObserver
from cortex.server.rest.app import Rest
from cortex.server.router import PathRouter
from cortex.trust.ops.people.api_keys import CreateKey, NewApiKey
from memory_harness import Memory


class Web:
    """A REST client that uses an admin API key by default."""

    def __init__(self, memory: Memory, name: str = "everything") -> None:
        self.memory = memory
        router = PathRouter({"": Rest(memory.app, Authenticator(memory.app))})
        self.site = RequestObserver(HostCheck(router, memory.app.context.settings), AccessLog())
        self.secret = self.key(name=name, scopes=["admin"]).secret

    def key(self, **fields: Any) -> NewApiKey:
        """Create an API key."""
        return self.memory.call(CreateKey(**fields))

    def ask(self, method: str, path: str, **options: Any) -> httpx2.Response:
        """Send a request, and return its response. See `ask_async` for the options."""
        return self.memory._runner.run(self.ask_async(method, path, **options))

    async def ask_async(self, method: str, path: str, *, key: str | None = "", **options: Any) -> httpx2.Response:
        """Send a request, and return its response. `key` replaces the admin API key, and None sends no key."""
        headers = [*httpx2.Headers(options.pop("headers", {})).raw]
        if key is not None:
            headers.append((b"authorization", f"Bearer {key or self.secret}".encode()))
        transport = httpx2.ASGITransport(app=self.site, raise_app_exceptions=False)
        async with httpx2.AsyncClient(transport=transport, base_url="http://localhost") as client:
            return await client.request(method, path, headers=headers, **options)
