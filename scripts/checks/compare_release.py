"""Compare the cost of the everyday paths in this checkout with their cost in a release. Needs Linux.

Each version builds the same memory in a temporary home, and each path starts from a copy of it. One run counts calls,
SQLite steps and modules. Counting slows the code, so other runs measure memory and processor time, in alternating
turns. The release runs on this Python, in an environment of its own with the dependencies that it pinned.

The English embedding model is required, as it is the default. The resident process and the code worker are off, so
each command does its own work, and hooks use only full-text search. Processes that a command starts are not measured.
"""

import argparse
import compileall
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import httpx2

from cortex import settings
from cortex.bench.corpus import generate_facts, generate_frequent_queries
from cortex.bench.mcp_client import HANDSHAKE
from cortex.memory.embed import model_files

ROOT = Path(__file__).resolve().parents[2]
PROBE = Path(__file__).with_name("compare_probe.py")
FACTS = 300
TURNS = 5
SESSIONS = 5
EARLIER_SEARCHES = 8
# Ten hits come close to the token limit of an MCP result, and random ids would decide whether it is truncated.
HITS = 5
TIMEOUT_SECONDS = 120
# Longer than the pauses in which a server gathers background work.
IDLE_SECONDS = 0.2
POLL_SECONDS = 0.01

FACT = "We deploy the billing service on Tuesdays, because support is fully staffed then."
QUERY = "When do we deploy the billing service?"


class Cost(NamedTuple):
    calls: float
    steps: float
    modules: float
    peak_mib: float
    cpu_ms: float


class ComparisonError(Exception):
    """A version cannot be measured, or a path did not do its job."""


def require(text: str, expected: str, fault: str) -> None:
    if expected not in text:
        raise ComparisonError(f"{fault}: {text[:500]!r}")


class Command:
    """A running `cortex` command, with one socket for its standard input and output, and one for its probe."""

    def __init__(self, pid: int, streams: socket.socket, probe: socket.socket) -> None:
        self.pid = pid
        self.streams = streams
        self.probe = probe
        self.output = streams.makefile(encoding="utf-8")
        self.totals = probe.makefile(encoding="utf-8")

    def send(self, message: dict[str, Any]) -> None:
        self.streams.sendall(json.dumps(message).encode() + b"\n")

    def read_cost(self) -> Cost:
        """Return the totals so far."""
        self.probe.sendall(b"?")
        return self._receive_cost()

    def finish(self) -> tuple[str, Cost]:
        """End the input, and return the remaining output and the final totals."""
        self.streams.shutdown(socket.SHUT_WR)
        return self.output.read(), self._receive_cost()

    def wait_until_idle(self, seconds: float = IDLE_SECONDS) -> None:
        """Wait until all threads have slept this long in total. Unlike a fixed pause, this works on a busy machine."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while seconds > 0:
            if time.monotonic() > deadline:
                raise ComparisonError(f"the server is still busy after {TIMEOUT_SECONDS} s")
            time.sleep(POLL_SECONDS)
            with suppress(FileNotFoundError, ProcessLookupError):  # a thread has just ended
                threads = [path.read_bytes() for path in Path(f"/proc/{self.pid}/task").glob("*/stat")]
                if all(stat.rpartition(b")")[2].split()[0] not in (b"R", b"D") for stat in threads):
                    seconds -= POLL_SECONDS

    def _receive_cost(self) -> Cost:
        if not (line := self.totals.readline()):
            raise ComparisonError("the command ended without reporting its cost")
        return Cost(*map(float, line.split()))


class Version:
    """One version of Cortex, with its own home and memory."""

    def __init__(self, name: str, sources: Path, home: Path, models: Path, python: Path = Path(sys.executable)) -> None:
        self.name = name
        self.python = python
        self.home = home
        self.repository = home / "shop"
        self.is_counting = False
        self.api_key = ""
        self.environ = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "PYTHONPATH": str(sources),
            "PYTHONHASHSEED": "0",
            "CORTEX_PROJECT": "shop",
            "CORTEX_RESIDENT": "off",
            "CORTEX_CODE_WORKER": "off",
            "CORTEX_EMBEDDER_FOLDER": str(models),
        }

    @contextmanager
    def start(self, *arguments: str) -> Iterator[Command]:
        streams, their_streams = socket.socketpair()
        probe, their_probe = socket.socketpair()
        mode = "count" if self.is_counting else "time"
        with streams, probe, tempfile.TemporaryFile("w+", encoding="utf-8") as errors:
            with their_streams, their_probe:
                process = subprocess.Popen(
                    [self.python, PROBE, str(their_probe.fileno()), mode, *arguments],
                    cwd=self.repository,
                    env=self.environ,
                    stdin=their_streams.fileno(),
                    stdout=their_streams.fileno(),
                    stderr=errors,
                    pass_fds=[their_probe.fileno()],
                )
            streams.settimeout(TIMEOUT_SECONDS)  # a socket, unlike a pipe, can time out
            probe.settimeout(TIMEOUT_SECONDS)
            try:
                yield Command(process.pid, streams, probe)
                if status := process.wait(TIMEOUT_SECONDS):
                    raise ComparisonError(f"`cortex {arguments[0]}` exited with {status}")
            except (ComparisonError, OSError, httpx2.HTTPError, subprocess.SubprocessError) as error:
                errors.seek(0)
                raise ComparisonError(f"{error}\n{errors.read()[-2000:]}".strip()) from error
            finally:
                process.kill()
                process.wait()

    def run(self, *arguments: str, event: dict[str, str] | None = None) -> tuple[str, Cost]:
        with self.start(*arguments) as command:
            if event:
                command.send(event)
            return command.finish()

    def seed(self, facts: int = FACTS) -> None:
        subprocess.run(["git", "init", "--quiet", self.repository], env=self.environ, check=True)
        output, _ = self.run("model", "status", "--json")
        require(output, '"ready":true', "it cannot run the embedding model")
        notes = self.home / "facts.jsonl"
        lines = [json.dumps({"content": fact.content}) for fact in generate_facts(facts)]
        notes.write_text("\n".join(lines), encoding="utf-8")
        self.run("import", str(notes), "--yes")
        self.run("store", FACT, "--type", "decision")
        self.run("embed")
        output, _ = self.run("key", "create", "--name", "compare", "--scopes", "admin", "--json")
        self.api_key = json.loads(output)["secret"]
        # A first search and a first session do work that happens only once.
        self.run("search", QUERY)
        run_hook(self, "SessionStart", session_id="earlier", source="startup")
        shutil.copytree(self.home / ".cortex", self.home / "seed")

    def measure(self, path: str, *, is_counting: bool) -> Cost:
        shutil.rmtree(self.home / ".cortex")
        shutil.copytree(self.home / "seed", self.home / ".cortex")
        self.is_counting = is_counting
        with name_failure(f"{path} failed in {self.name}"):
            cost = PATHS[path](self)
            if is_counting and not cost.calls:
                raise ComparisonError(f"no code in {self.environ['PYTHONPATH']} was called")
        return cost


@contextmanager
def name_failure(subject: str) -> Iterator[None]:
    try:
        yield
    except (ComparisonError, LookupError, ValueError) as error:
        raise ComparisonError(f"{subject}: {error}") from error


def measure_store(version: Version) -> Cost:
    output, cost = version.run("store", "Invoices are sent on the third working day of each month.", "--json")
    require(output, '"duplicate":false', "the fact was not stored")
    return cost


def measure_search(version: Version) -> Cost:
    output, cost = version.run("search", QUERY, "--json")
    require(output, FACT, "the search did not find the fact")
    require(output, '"mode":"hybrid"', "the search did not use the embedding model")
    return cost


def run_hook(version: Version, name: str, session_id: str = "new", **fields: str) -> Cost:
    event = {"session_id": session_id, "cwd": str(version.repository), **fields}
    output, cost = version.run("hook", "claude-code", name, event=event)
    require(output, FACT, "the hook did not deliver the fact")
    return cost


def build_request(method: str, **params: object) -> dict[str, Any]:
    return {"jsonrpc": "2.0", "id": method, "method": method, "params": params}


INITIALIZE = build_request("initialize", **HANDSHAKE)
INITIALIZED = {"jsonrpc": "2.0", "method": "notifications/initialized"}


def measure_stdio_session(version: Version) -> Cost:
    with version.start("mcp", "start") as server:
        server.send(INITIALIZE)
        require(server.output.readline(), "serverInfo", "the session did not start")
        server.send(INITIALIZED)
        server.send(build_request("tools/call", name="cortex_search", arguments={"query": QUERY, "top_k": HITS}))
        require(server.output.readline(), FACT, "the search did not find the fact")
        server.wait_until_idle()
        return server.finish()[1]


@contextmanager
def serve(version: Version) -> Iterator[tuple[Command, httpx2.Client]]:
    """Yield a server that has finished its start, including the background work, and a client for it."""
    with version.start("serve", "--host", "127.0.0.1", "--port", "0") as server:
        url = server.output.readline().strip()
        require(url, "http://127.0.0.1:", "the server did not print its URL")
        headers = {"Authorization": f"Bearer {version.api_key}", "Accept": "application/json, text/event-stream"}
        with httpx2.Client(base_url=url, headers=headers, timeout=TIMEOUT_SECONDS, trust_env=False) as client:
            server.wait_until_idle()
            client.get("/health/ready").raise_for_status()
            yield server, client
        os.kill(server.pid, signal.SIGTERM)


def measure_server_start(version: Version) -> Cost:
    with serve(version) as (server, _):
        return server.read_cost()


def open_session(client: httpx2.Client) -> dict[str, str]:
    """Start an MCP session, and return its headers."""
    headers = {"Mcp-Session-Id": client.post("/mcp", json=INITIALIZE).raise_for_status().headers["Mcp-Session-Id"]}
    client.post("/mcp", json=INITIALIZED, headers=headers).raise_for_status()
    return headers


def call_tool(client: httpx2.Client, session: dict[str, str], name: str, **arguments: object) -> str:
    request = build_request("tools/call", name=name, arguments=arguments)
    return client.post("/mcp", json=request, headers=session).raise_for_status().text


def count_cache_hits(client: httpx2.Client) -> float:
    lines = client.get("/metrics").raise_for_status().text.splitlines()
    hits = [line for line in lines if line.startswith("cortex_cache_lookups_total") and 'result="hit"' in line]
    return sum(float(line.split()[-1]) for line in hits)


def measure_cached_search(version: Version) -> Cost:
    """Measure the server while a session that has received facts repeats a search after a store in another project."""
    costs = []
    with serve(version) as (server, client):
        writer = open_session(client)
        # The queries differ, because the server renders equal results only once within a second.
        sessions = {f"{QUERY} See ticket {100 + number}.": open_session(client) for number in range(SESSIONS)}
        for query, session in sessions.items():
            for earlier in [*generate_frequent_queries(EARLIER_SEARCHES), query]:
                call_tool(client, session, "cortex_search", query=earlier, project="shop", top_k=HITS)
        time.sleep(1)  # otherwise a fast machine would reuse the rendered result of the search above
        for (query, session), fact in zip(sessions.items(), generate_facts(SESSIONS, label="other"), strict=True):
            stored = call_tool(client, writer, "cortex_store", content=fact.content, project="other")
            require(stored, "Stored", "the unrelated fact was not stored")
            hits = count_cache_hits(client)
            server.wait_until_idle()
            before = server.read_cost()
            result = call_tool(client, session, "cortex_search", query=query, project="shop", top_k=HITS)
            server.wait_until_idle(POLL_SECONDS)
            after = server.read_cost()
            require(result, FACT, "the search did not find the fact")
            if count_cache_hits(client) <= hits:
                raise ComparisonError("the search was not cached")
            calls = after.calls - before.calls
            steps = after.steps - before.steps
            costs.append(after._replace(calls=calls, steps=steps, cpu_ms=after.cpu_ms - before.cpu_ms))
    return take_lowest(costs)


PATHS: dict[str, Callable[[Version], Cost]] = {
    "store": measure_store,
    "search": measure_search,
    "cached MCP search": measure_cached_search,
    "session start hook": lambda version: run_hook(version, "SessionStart", source="startup"),
    "prompt hook": lambda version: run_hook(version, "UserPromptSubmit", prompt=QUERY),
    "MCP session": measure_stdio_session,
    "server start": measure_server_start,
}


def take_lowest(costs: Sequence[Cost]) -> Cost:
    """Take the lowest value of each measure, since timers and other programs only add to them."""
    return Cost(*map(min, zip(*costs, strict=True)))


def resolve_release(release: str) -> str:
    git = ["git", "-C", str(ROOT), "rev-parse", "--verify", "--quiet", "--short=8", "--end-of-options"]
    commit = subprocess.run([*git, f"{release}^{{commit}}"], capture_output=True, text=True, check=False).stdout.strip()
    if not commit:
        raise ComparisonError(f"unknown commit {release!r}: check the name, or run `git fetch --unshallow`")
    if subprocess.run([*git, f"{commit}:src/cortex/__main__.py"], capture_output=True, check=False).returncode:
        raise ComparisonError(f"cannot compare with {commit}: it has no `cortex` command")
    return commit


def prepare_release(release: str, home: Path, models: Path) -> Version:
    commit = resolve_release(release)
    sys.path.append(str(ROOT / "tests"))
    from earlier_releases import install_release, use_release  # the tests share their unpacked releases

    try:
        python = install_release(commit)
    except subprocess.CalledProcessError as error:
        raise ComparisonError(f"cannot install the dependencies of {release}") from error
    return Version(release, Path(use_release(commit)["PYTHONPATH"]), home, models, python)


def count_paths(version: Version) -> dict[str, Cost]:
    compileall.compile_dir(version.environ["PYTHONPATH"], quiet=1)
    with name_failure(f"cannot build the memory of {version.name}"):
        version.seed()
    return {path: version.measure(path, is_counting=True) for path in PATHS}


def format_cell(ours: float, theirs: float) -> str:
    ratio = f"{ours / theirs:.2f}" if theirs else "-"
    return f"{ratio} ({ours:,.0f}/{theirs:,.0f})"


def print_row(path: str, cells: Sequence[str]) -> None:
    print(f"{path:<20}{cells[0]:<26}{cells[1]:<26}{cells[2]:<20}{cells[3]:<16}{cells[4]}", flush=True)


def compare(release: str, folder: Path) -> None:
    if sys.platform != "linux":
        raise ComparisonError(f"unsupported system {sys.platform!r}: the comparison reads Linux's /proc")
    models = settings.load().embedder_folder
    if not model_files.is_installed(models / model_files.VERSION):
        raise ComparisonError(f"the English model is missing from {models}: run `make model`")
    versions = [
        Version("the checkout", ROOT / "src", folder / "new", models),
        prepare_release(release, folder / "old", models),
    ]
    print(f"Cost of the checkout relative to {release}, as ratio (checkout/release). Above 1 is more costly.")
    print(f"{FACTS} facts, the English model, no resident process. Memory and time are the lowest of {TURNS} runs.\n")
    print_row("Path", ["Calls", "SQLite steps", "Modules", "Peak MiB", "Processor ms"])
    with ThreadPoolExecutor() as pool:  # counts do not depend on the load
        counts = list(pool.map(count_paths, versions))
    for path in PATHS:
        turns = [[version.measure(path, is_counting=False) for version in versions] for _ in range(TURNS)]
        timings = map(take_lowest, zip(*turns, strict=True))
        ours, theirs = (
            count[path]._replace(peak_mib=timing.peak_mib, cpu_ms=timing.cpu_ms)
            for count, timing in zip(counts, timings, strict=True)
        )
        print_row(path, list(map(format_cell, ours, theirs, strict=False)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="the commit to compare with")
    release = parser.parse_args().release
    try:
        with tempfile.TemporaryDirectory(prefix="cortex-compare-") as folder:
            compare(release, Path(folder))
    except ComparisonError as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
