"""The peak memory of all Cortex processes while agents use MCP, with code memory on and off."""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from cortex.base.system.process_memory import measure_resident_mb
from cortex.bench.code.fixture import CORTEX, ScratchClone, open_clone
from cortex.bench.figures import Figure, Task, at_most, make_figure
from cortex.bench.mcp_client import HANDSHAKE, LINE_BYTES_MAX, send_message, send_request
from cortex.errors import Unavailable

_AGENTS = 3
_QUESTIONS_PER_AGENT = 10
_SAMPLE_SECONDS = 0.05
# A search starts a background process that embeds the tree. This wait lets that process reach its peak size.
_EMBEDDING_SECONDS = 4
_MB_PER_MIB = 2**20 / 1e6


def probe(task: Task) -> list[Figure]:
    """Measure with one MCP server and one worktree per agent. A quick run has one agent and no embedder."""
    if sys.platform != "linux":
        raise Unavailable("the memory of background processes is measured only on Linux")
    with open_clone(task) as clone:
        return asyncio.run(_compare_footprints(clone, quick=task.quick))


async def _compare_footprints(clone: ScratchClone, *, quick: bool) -> list[Figure]:
    roots = [clone.root, *(clone.add_worktree(f"agent-{n}") for n in range(1, 1 if quick else _AGENTS))]
    environ = clone.environ | ({"CORTEX_EMBEDDER_KIND": "none"} if quick else {})
    async with _start_servers(roots, "memory", environ | {"CORTEX_CODE_ENABLED": "off"}) as servers:
        without = await _measure_peak_mb(_use_memory(servers))
    async with _start_servers(roots, "memory,code", environ) as servers:
        await _use_memory(servers)
        first_question = _call_tool(servers[0], "cortex_code_callers", name=clone.functions[0].address)
        peaks = {
            "indexing": await _measure_peak_mb(first_question),
            "answering": await _measure_peak_mb(_run_queries(clone, servers)),
            "searching": await _measure_peak_mb(_search_code(servers, 0 if quick else _EMBEDDING_SECONDS)),
        }
    name = f"{clone.label}, memory of all processes"
    return [
        make_figure(f"{name}: code memory off", "MB", [without]),
        *(
            make_figure(f"{name}: more while {work}", "MB", [peak - without], at_most(150))
            for work, peak in peaks.items()
        ),
    ]


async def _use_memory(servers: list[Process]) -> None:
    for server in servers:
        await _call_tool(server, "cortex_store", content=f"Process {server.pid} deploys on Fridays.")
        await _call_tool(server, "cortex_search", query="when do we deploy")


async def _run_queries(clone: ScratchClone, servers: list[Process]) -> None:
    for number, function in enumerate(clone.functions[: _QUESTIONS_PER_AGENT * len(servers)]):
        for mode in ("callers", "impact"):
            await _call_tool(servers[number % len(servers)], "cortex_code_callers", name=function.address, mode=mode)


async def _search_code(servers: list[Process], linger_seconds: float) -> None:
    for server in servers:
        await _call_tool(server, "cortex_code_search", query="try again after a timeout")
    await asyncio.sleep(linger_seconds)


async def _measure_peak_mb(work: Coroutine[Any, Any, None]) -> float:
    """Return the peak total resident memory of this process's descendants. Shared pages count once per process."""
    running = asyncio.create_task(work)
    peak_mib = 0.0
    while not running.done():
        await asyncio.wait([running], timeout=_SAMPLE_SECONDS)
        peak_mib = max(peak_mib, sum(measure_resident_mb(pid) or 0 for pid in _list_descendants()))
    running.result()
    return peak_mib * _MB_PER_MIB


def _list_descendants() -> Iterator[int]:
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):  # The process has just exited.
            # Between vfork and exec, a child reports the memory of its parent.
            if child.cmdline() != psutil.Process(child.ppid()).cmdline():
                yield child.pid


@asynccontextmanager
async def _start_servers(roots: list[Path], tools: str, environ: dict[str, str]) -> AsyncIterator[list[Process]]:
    command = (*CORTEX, "mcp", "start", f"--tools={tools}")
    servers = []
    async with AsyncExitStack() as stack:
        for root in roots:
            # An editor that runs the benchmark sets this variable, and the server prefers it to its working directory.
            in_root = environ | {"CLAUDE_PROJECT_DIR": str(root)}
            server = await asyncio.create_subprocess_exec(
                *command, cwd=root, env=in_root, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, limit=LINE_BYTES_MAX
            )
            assert server.stdin is not None
            stack.push_async_callback(server.wait)
            stack.callback(server.stdin.close)
            await send_request(server, "initialize", HANDSHAKE)
            send_message(server, {"method": "notifications/initialized"})
            servers.append(server)
        yield servers


async def _call_tool(server: Process, tool: str, **arguments: str) -> None:
    await send_request(server, "tools/call", {"name": tool, "arguments": arguments})
