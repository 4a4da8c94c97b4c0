"""Opening the configured memory, local or remote, to import followed files outside of any request."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

from cortex.base.system.agent_shell import find_shell_agent
from cortex.client.opening import open_routed_app
from cortex.dispatch.confinement import act_as_agent
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.settings import Settings


@asynccontextmanager
async def open_access(settings: Settings, folder: Path, *, is_hook: bool = False) -> AsyncIterator[MemoryAccess]:
    agent = None if is_hook else find_shell_agent()  # a hook inherits the variables of its client's shell
    if settings.url is None:
        with closing(open_routed_app(settings, face="cli", cwd=folder, create=False)) as app:
            ctx = act_as_agent(app.context, agent)
            yield MemoryAccess(settings, ctx.call, ctx)
        return
    from cortex.client.client import Client  # slow to import, and a hook may be waiting

    async with Client(settings, folder, face="cli", shell_agent=agent) as client:
        yield MemoryAccess(settings, client.call)
