"""An end-to-end test of installed servers and hooks. It starts them as the client would, with a temporary database."""

import asyncio
import os
import secrets
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

import msgspec

from cortex import settings
from cortex.admin.doctor import Check
from cortex.base import limits
from cortex.base.system import machine
from cortex.client.opening import open_routed_app
from cortex.errors import CortexError, Unavailable
from cortex.hooks import error_log
from cortex.integrations.find_installed import Found, InstalledEntry, SkipReason, TestableCommand
from cortex.memory.ops.facts.write import StoreFact

# A hook gets several attempts because its timeout is short. It can expire if the code is not in the disk cache yet.
HOST_TRY_SECONDS = 20
HOST_HOOK_TRIES = 2
HOST_COMPLAINT_BYTES_MAX = 4 << 10

_RECALL_TOOL = "cortex_recall"


class _Trial(NamedTuple):
    """A temporary memory with one fact, the canary. `environment` points every command at it."""

    home: Path
    work: Path
    canary: str
    environment: Mapping[str, str]


async def check(entries: list[tuple[InstalledEntry, Found]]) -> list[Check]:
    commands = [command for _, command in entries if isinstance(command, TestableCommand)]
    results: list[str | CortexError] = []
    if commands:
        try:
            results = await _test_commands(commands)
        except (CortexError, OSError) as error:
            why = f"not tested: cannot create a temporary database ({error})"
            results = [Unavailable(why, "free some space in the temporary folder (TMPDIR)")] * len(commands)
    return [
        _build_check(link, results.pop(0) if isinstance(command, TestableCommand) else command)
        for link, command in entries
    ]


def _build_check(link: InstalledEntry, result: str | SkipReason | CortexError) -> Check:
    if isinstance(result, CortexError):
        return Check(name=link.name, ok=False, found=result.message, hint=result.hint or link.repair_command)
    summary = f"not tested: {result.why}" if isinstance(result, SkipReason) else result
    if (access := link.access) is None:
        return Check(name=link.name, ok=True, found=summary, hint="")
    return Check(
        name=link.name, ok=access.ok, found="; ".join([summary, *access.findings]), hint="; ".join(access.hints)
    )


async def _test_commands(commands: list[TestableCommand]) -> list[str | CortexError]:
    """Test the commands concurrently, one per core, and return their results. Identical commands run once."""
    # Ignore files that Windows still holds open.
    with tempfile.TemporaryDirectory(prefix="cortex-doctor-", ignore_cleanup_errors=True) as folder:
        trial = await _create_trial(Path(folder))
        gate = asyncio.Semaphore(machine.count_cores())
        keys = [(command.words, tuple(command.environment.items())) for command in commands]
        unique = dict(zip(keys, commands, strict=True))
        outcomes = await asyncio.gather(*(_test_command(command, trial, gate) for command in unique.values()))
        results = dict(zip(unique, outcomes, strict=True))
    return [_add_memory_location(results[key], command) for key, command in zip(keys, commands, strict=True)]


def _add_memory_location(result: str | CortexError, command: TestableCommand) -> str | CortexError:
    return f"{result}; it uses {command.memory}" if isinstance(result, str) else result


async def _test_command(command: TestableCommand, trial: _Trial, gate: asyncio.Semaphore) -> str | CortexError:
    test = _test_hook if "hook" in command.words else _test_server
    try:
        async with gate, asyncio.timeout(HOST_TRY_SECONDS):
            return await test(command, trial)
    except TimeoutError:
        return Unavailable(f"{command.words[0]} started, but did not finish within {HOST_TRY_SECONDS} s")
    except CortexError as error:
        return error


async def _create_trial(folder: Path) -> _Trial:
    home = folder / "home"
    work = folder / "work"
    home.mkdir()
    work.mkdir()
    environment = {
        "CORTEX_HOME": str(home),
        "CORTEX_DB": str(home / "cortex.db"),
        "CORTEX_PROJECT": "canary",
        "CORTEX_EMBEDDER_KIND": "none",
    }
    canary = f"Canary {secrets.token_hex(4)} sings"
    app = open_routed_app(settings.load(environ=environment, cwd=work), face="cli", cwd=work)
    try:
        await app.call(StoreFact(content=canary))
    finally:
        app.close()
    return _Trial(home, work, canary, environment)


async def _test_server(command: TestableCommand, trial: _Trial) -> str:
    """Talk to the MCP server as a client does. Raises Unavailable if it does not respond correctly."""
    async with _start_process(command, trial) as (process, errors):
        try:
            client = {"name": "cortex-doctor", "version": "1"}
            hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client}
            await _send_request(process, "initialize", hello)
            _send_message(process, {"method": "notifications/initialized"})
            tools = [tool["name"] for tool in (await _send_request(process, "tools/list", {}))["tools"]]
            if _RECALL_TOOL in tools:
                answer = await _send_request(process, "tools/call", {"name": _RECALL_TOOL, "arguments": {}})
                if trial.canary not in str(answer):
                    raise Unavailable(f"the server did not return the test fact: {answer}")
        except (OSError, EOFError, LookupError, TypeError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(
                f"the server did not respond correctly: {_read_last_line(errors) or repr(error)}"
            ) from None
    return f"responds with {len(tools)} tools"


async def _send_request(process: asyncio.subprocess.Process, method: str, params: dict[str, Any]) -> Any:
    """Return the result of one request. Raises EOFError if the server exits, and LookupError for an error reply."""
    assert process.stdout is not None, "it was started with pipes"
    _send_message(process, {"id": method, "method": method, "params": params})
    while line := await process.stdout.readline():
        message = msgspec.json.decode(line)
        if isinstance(message, dict) and message.get("id") == method:
            return message["result"]
    raise EOFError(f"the server exited during {method}")


def _send_message(process: asyncio.subprocess.Process, message: dict[str, Any]) -> None:
    assert process.stdin is not None, "it was started with pipes"
    process.stdin.write(msgspec.json.encode({"jsonrpc": "2.0", **message}) + b"\n")


async def _test_hook(command: TestableCommand, trial: _Trial) -> str:
    """Send the hook a session start event. Raises Unavailable if its reply lacks the test fact."""
    host, event = command.words[-2:]
    for session in range(HOST_HOOK_TRIES):
        payload = {
            "session_id": f"{host} {session}",
            "cwd": str(trial.work),
            "transcript_path": "",
            "source": "startup",
        }
        async with _start_process(command, trial) as (process, errors):
            output, _ = await process.communicate(msgspec.json.encode(payload))
            stderr_line = _read_last_line(errors)
        if trial.canary.encode() in output:
            return "briefs a new session"
    logged = [line for line in error_log.read_lines(trial.home) if f"{host} {event}" in line]
    why = stderr_line or (logged[-1] if logged else f"its output was {output.decode(errors='replace')!r}")
    raise Unavailable(f"the hook did not return the test fact: {why}")


@asynccontextmanager
async def _start_process(
    command: TestableCommand, trial: _Trial
) -> AsyncIterator[tuple[asyncio.subprocess.Process, IO[bytes]]]:
    """Run the command for the duration of a block. Yield the process and the file with its standard error."""
    pipe = asyncio.subprocess.PIPE
    with tempfile.TemporaryFile() as errors:
        try:
            process = await asyncio.create_subprocess_exec(
                *command.words,
                stdin=pipe,
                stdout=pipe,
                stderr=errors,
                cwd=trial.work,
                env={**command.environment, **trial.environment},
                limit=limits.MCP_LINE_BYTES_MAX,
                start_new_session=True,
            )
        except (OSError, ValueError) as error:  # ValueError is for invalid arguments, such as a NUL character
            raise Unavailable(f"cannot start {command.words[0]} ({error})") from None
        try:
            yield process, errors
        finally:
            if process.returncode is None:
                _kill(process)
            await process.communicate()


def _kill(process: asyncio.subprocess.Process) -> None:
    """Kill the process and its children, which would keep its pipes open."""
    if sys.platform == "win32":
        process.kill()
        return
    with suppress(ProcessLookupError):  # it has just exited
        os.killpg(process.pid, signal.SIGKILL)


def _read_last_line(errors: IO[bytes]) -> str:
    errors.seek(max(0, errors.seek(0, os.SEEK_END) - HOST_COMPLAINT_BYTES_MAX))
    lines = errors.read().decode(errors="replace").split("\n")
    return next((line for line in reversed(lines) if line.strip()), "")
