"""A single-client MCP server that opens the database itself."""

import asyncio
import gc
import logging
import os
import sys
from contextlib import suppress

from cortex.base.system import machine
from cortex.base.system.files import stat_or_none
from cortex.base.system.invocation import get_current_folder
from cortex.errors import CortexError
from cortex.mcp.client_folder import find_client_folder
from cortex.mcp.connection import identify_stdio
from cortex.mcp.project import ProjectResolver
from cortex.mcp.session import ClientSession, LazyApp, make_owner_identifier
from cortex.mcp.transports.descriptors import LineSource
from cortex.mcp.transports.stdio_lines import Transport
from cortex.memory.embed.choose import share_resident_model
from cortex.settings import Settings


def serve(settings: Settings, lines: LineSource, outgoing: int, first: bytes, *, answered: bool) -> None:
    """Serve one client until it disconnects. `first` is its first line; `answered` means it already got a response."""
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format="cortex mcp: %(levelname)s: %(message)s")
    share_resident_model()
    _tune_process()
    asyncio.run(_serve(settings, lines, outgoing, first, answered))


def _tune_process() -> None:
    """Keep the process small, since a machine runs one for each agent."""
    machine.save_memory(small=True)  # its threads are mostly idle, so they can share an arena
    if "OPENBLAS_NUM_THREADS" not in os.environ:
        # Extra threads would busy-wait after each round of linking. Child processes do not inherit this.
        os.putenv("OPENBLAS_NUM_THREADS", "1")
    gc.freeze()  # Modules are never freed, and scanning them would stall calls at each full collection.


async def _serve(settings: Settings, lines: LineSource, outgoing: int, first: bytes, answered: bool) -> None:
    resolver = ProjectResolver(find_client_folder(os.environ) or get_current_folder())
    file = LazyApp(settings)
    session = ClientSession(
        settings, file.app, make_owner_identifier(settings, resolver), resolver, connection=identify_stdio()
    )
    transport = Transport(session, lines, outgoing, first, answered=answered)
    try:
        with suppress(CortexError):  # the first call reports the error
            if stat_or_none(settings.hub_file) is not None:
                await file.app()  # a device syncs before its first call
        await transport.serve()
    finally:
        session.close()
        file.close()
