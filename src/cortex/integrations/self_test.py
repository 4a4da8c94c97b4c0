"""The chain from a host to memory, tried: its commands are started as the host does, on a memory for the moment."""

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
from cortex.app import open_app
from cortex.base import limits
from cortex.base.system import machine
from cortex.errors import CortexError, Unavailable
from cortex.integrations.find_installed import Found, InstalledEntry, SkipReason, TestableCommand
from cortex.integrations.hooks import error_log
from cortex.ops.facts.write import StoreFact
from cortex.ops.node.doctor import Check

# How long a server or a hook that is tried may take, how often a hook is tried (it gives up soon, as when nothing of
# it was read from the disk yet), and what is read of a complaint.
HOST_TRY_SECONDS = 20
HOST_HOOK_TRIES = 2
HOST_COMPLAINT_BYTES_MAX = 4 << 10

_SERVER_READS = "cortex_recall"


class _Trial(NamedTuple):
    """A memory of one fact, the canary, in a folder that is soon gone. `environment` leads every command to it."""

    home: Path
    work: Path
    canary: str
    environment: Mapping[str, str]


async def check(found: list[tuple[InstalledEntry, Found]]) -> list[Check]:
    """One check for each link, in their order."""
    commands = [there for _, there in found if isinstance(there, TestableCommand)]
    told: list[str | CortexError] = []
    if commands:
        try:
            told = await _tried(commands)
        except (CortexError, OSError) as error:
            why = f"not tried, since no memory can be made for that: {error}"
            told = [Unavailable(why, "make room where temporary files go, in TMPDIR")] * len(commands)
    return [_said(link, told.pop(0) if isinstance(there, TestableCommand) else there) for link, there in found]


def _said(link: InstalledEntry, came: str | SkipReason | CortexError) -> Check:
    """A check from what came of a link."""
    if isinstance(came, CortexError):
        return Check(name=link.name, ok=False, found=came.message, hint=came.hint or link.mending)
    found = f"not tried: {came.why}" if isinstance(came, SkipReason) else came
    if (access := link.access) is None:
        return Check(name=link.name, ok=True, found=found, hint="")
    return Check(name=link.name, ok=access.ok, found="; ".join([found, *access.findings]), hint="; ".join(access.hints))


async def _tried(commands: list[TestableCommand]) -> list[str | CortexError]:
    """What each command came to. They run side by side, as many as there are cores; equal ones run once."""
    # What Windows still holds open there is not worth an error.
    with tempfile.TemporaryDirectory(prefix="cortex-doctor-", ignore_cleanup_errors=True) as folder:
        trial = await _begun(Path(folder))
        gate = asyncio.Semaphore(machine.cores())
        keys = [(command.words, tuple(command.environment.items())) for command in commands]
        each = dict(zip(keys, commands, strict=True))
        came = await asyncio.gather(*(_proved(command, trial, gate) for command in each.values()))
        told = dict(zip(each, came, strict=True))
    return [_with_place(told[key], command) for key, command in zip(keys, commands, strict=True)]


def _with_place(came: str | CortexError, command: TestableCommand) -> str | CortexError:
    note = f"; {command.note}" if command.note else ""
    return f"{came}; it remembers in {command.memory}{note}" if isinstance(came, str) else came


async def _proved(command: TestableCommand, trial: _Trial, gate: asyncio.Semaphore) -> str | CortexError:
    prove = _fires if "hook" in command.words else _answers
    try:
        async with gate, asyncio.timeout(HOST_TRY_SECONDS):
            return await prove(command, trial)
    except TimeoutError:
        return Unavailable(f"{command.words[0]} was started, and is not done within {HOST_TRY_SECONDS} s")
    except CortexError as error:
        return error


async def _begun(folder: Path) -> _Trial:
    home, work = folder / "home", folder / "work"
    home.mkdir()
    work.mkdir()
    environment = {
        "CORTEX_HOME": str(home),
        "CORTEX_DB": str(home / "cortex.db"),
        "CORTEX_PROJECT": "canary",
        "CORTEX_EMBEDDER_KIND": "none",
    }
    canary = f"Canary {secrets.token_hex(4)} sings"
    app = open_app(settings.load(environ=environment, cwd=work), face="cli", cwd=work)
    try:
        await app.call(StoreFact(content=canary))
    finally:
        app.close()
    return _Trial(home, work, canary, environment)


async def _answers(command: TestableCommand, trial: _Trial) -> str:
    """Talk to the server as its host does. Raises Unavailable for what it does not answer."""
    async with _started(command, trial) as (process, errors):
        try:
            client = {"name": "cortex-doctor", "version": "1"}
            hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client}
            await _asked(process, "initialize", hello)
            _say(process, {"method": "notifications/initialized"})
            tools = [tool["name"] for tool in (await _asked(process, "tools/list", {}))["tools"]]
            if _SERVER_READS in tools:
                answer = await _asked(process, "tools/call", {"name": _SERVER_READS, "arguments": {}})
                if trial.canary not in str(answer):
                    raise Unavailable(f"the server does not tell what is known: {answer}")
        except (OSError, EOFError, LookupError, TypeError, ValueError, msgspec.DecodeError) as error:
            raise Unavailable(f"the server does not answer as it should: {_last(errors) or repr(error)}") from None
    return f"answers, with {len(tools)} tools"


async def _asked(process: asyncio.subprocess.Process, method: str, params: dict[str, Any]) -> Any:
    """The result of one request. Raises EOFError where the server ends, LookupError where it refuses."""
    assert process.stdout is not None, "it was started with pipes"
    _say(process, {"id": method, "method": method, "params": params})
    while line := await process.stdout.readline():
        said = msgspec.json.decode(line)
        if isinstance(said, dict) and said.get("id") == method:
            return said["result"]
    raise EOFError(f"it ended at {method}")


def _say(process: asyncio.subprocess.Process, message: dict[str, Any]) -> None:
    assert process.stdin is not None, "it was started with pipes"
    process.stdin.write(msgspec.json.encode({"jsonrpc": "2.0", **message}) + b"\n")


async def _fires(command: TestableCommand, trial: _Trial) -> str:
    """Tell the hook that a session starts. Raises Unavailable where it does not say what is known."""
    host, event = command.words[-2:]
    for session in range(HOST_HOOK_TRIES):
        told = {
            "session_id": f"{host} {session}",
            "cwd": str(trial.work),
            "transcript_path": "",
            "source": "startup",
        }
        async with _started(command, trial) as (process, errors):
            said, _ = await process.communicate(msgspec.json.encode(told))
            complaint = _last(errors)
        if trial.canary.encode() in said:
            return "tells a session what is known"
    noted = [line for line in error_log.read_lines(trial.home) if f"{host} {event}" in line]
    why = complaint or (noted[-1] if noted else f"it says {said.decode(errors='replace')!r}")
    raise Unavailable(f"the hook does not tell a session what is known: {why}")


@asynccontextmanager
async def _started(
    command: TestableCommand, trial: _Trial
) -> AsyncIterator[tuple[asyncio.subprocess.Process, IO[bytes]]]:
    """The command as a process, which ends with the block, and the file that it complains to."""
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
        except (OSError, ValueError) as error:  # ValueError for words that no process can be given
            raise Unavailable(f"{command.words[0]} does not start ({error})") from None
        try:
            yield process, errors
        finally:
            if process.returncode is None:
                _kill(process)
            await process.communicate()


def _kill(process: asyncio.subprocess.Process) -> None:
    """End it with all that it started, which would keep its pipes open."""
    if sys.platform == "win32":
        process.kill()
        return
    with suppress(ProcessLookupError):  # it ended just now
        os.killpg(process.pid, signal.SIGKILL)


def _last(errors: IO[bytes]) -> str:
    """The last line that a process complained with."""
    errors.seek(max(0, errors.seek(0, os.SEEK_END) - HOST_COMPLAINT_BYTES_MAX))
    lines = errors.read().decode(errors="replace").split("\n")
    return next((line for line in reversed(lines) if line.strip()), "")
