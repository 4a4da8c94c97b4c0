"""Opening the configured memory, local or remote, to import followed files outside of any request."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cortex.app import App
from cortex.base.system.agent_shell import find_shell_agent
from cortex.client.opening import open_memory
from cortex.dispatch.confinement import act_as_agent
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.settings import Settings


@asynccontextmanager
async def open_access(settings: Settings, folder: Path, *, is_hook: bool = False) -> AsyncIterator[MemoryAccess]:
    agent = None if is_hook else find_shell_agent()  # a hook inherits the variables of its client's shell
    async with open_memory(settings, folder, create=False, shell_agent=agent) as memory:
        if isinstance(memory, App):
            ctx = act_as_agent(memory.context, agent)
            yield MemoryAccess(settings, ctx.call, ctx)
        else:
            yield MemoryAccess(settings, memory.call)
