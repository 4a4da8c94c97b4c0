"""Call a node's complete ASGI application without a network, and capture its log."""

import io
import json
from contextlib import ExitStack
from typing import Any

import httpx2
from tests.server.cached_routes import reuse_routes

from cortex import settings
from cortex.cli.node import build_site
from cortex.mcp.transports.lazy_asgi import Mcp
from cortex.server.authentication import Authenticator
from cortex.server.observe import node_log
from cortex.server.observe.middleware import AccessLog
from cortex.server.observe.traces import Wrap
from cortex.trust.ops.people.api_keys import CreateKey
from memory_harness import Memory

LOCAL = ("127.0.0.1", 50_000)


class InProcessNode:
    """An in-process server for a memory, with an access log."""

    def __init__(self, memory: Memory, traced: Wrap = lambda site: site) -> None:
        self.memory = memory
        self.access = AccessLog(clock=lambda: 0)
        self.site = memory._runner.run(self._build_site(traced))

    async def _build_site(self, traced: Wrap) -> Any:
        """Build the application inside the event loop, because some of its parts start tasks."""
        self.authenticator = Authenticator(self.memory.app)
        self.mcp = Mcp(self.memory.app, self.authenticator)
        with reuse_routes():
            return build_site(self.memory.app, self.authenticator, self.access, traced, self.mcp)

    def key(self, **fields: Any) -> dict[str, str]:
        """Create an API key, and return its Authorization header."""
        return {"authorization": f"Bearer {self.memory.call(CreateKey(**fields)).secret}"}

    def get(self, path: str, **options: Any) -> httpx2.Response:
        return self.ask("GET", path, **options)

    def ask(self, method: str, path: str, *, client: tuple[str, int] = LOCAL, **options: Any) -> httpx2.Response:
        """Send a request that appears to come from the address `client`."""

        async def send() -> httpx2.Response:
            transport = httpx2.ASGITransport(app=self.site, raise_app_exceptions=False, client=client)
            async with httpx2.AsyncClient(transport=transport, base_url="http://localhost") as http:
                return await http.request(method, path, **options)

        return self.memory._runner.run(send())


class Log:
    """A captured server log. Reading it stops the capture."""

    def __init__(self, log_format: str, level: str) -> None:
        self.stream = io.StringIO()
        self._stack = ExitStack()
        config = settings.load(flags={"log_format": log_format, "log_level": level}, environ={"HOME": "/nowhere"})
        self._stack.enter_context(node_log.log_to(config, self.stream))

    def close(self) -> None:
        self._stack.close()

    @property
    def lines(self) -> list[str]:
        """The log's lines, split only at line feeds as a log collector would."""
        self.close()
        return self.stream.getvalue().removesuffix("\n").split("\n")

    @property
    def records(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.lines]
