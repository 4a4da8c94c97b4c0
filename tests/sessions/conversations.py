"""Conversations of several turns with real clients, which a test can rewind, fork, compress and copy."""

import json
import os
import signal
import subprocess
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.integrations import test_real_clients as real
from tests.integrations.model_apis import Json, ScriptedModel, ToolCall, serve_model

_TIMEOUT_SECONDS = 120


def list_user_texts(messages: list[Json]) -> list[str]:
    """Return the texts of a request's user messages, including those that the client added."""
    texts = []
    for message in messages:
        if message.get("role") != "user":
            continue
        if isinstance(message["content"], str):
            texts.append(message["content"])
        else:
            texts.extend(block["text"] for block in message["content"] if "text" in block)
    return texts


def build_claude_environ(home: Path, model: ScriptedModel, **variables: str) -> dict[str, str]:
    api = {"ANTHROPIC_BASE_URL": model.url, "ANTHROPIC_API_KEY": "mock", "ENABLE_TOOL_SEARCH": "false"}
    network = {"HTTPS_PROXY": model.url, "NO_PROXY": "127.0.0.1", "MCP_CONNECT_TIMEOUT_MS": "60000"}
    return real.build_environ(home, CORTEX_ATTENDED="1", **api, **network, **variables)


class ClaudeConversation:
    """A session of Claude Code. Each turn is a headless process that counts as attended by a person."""

    def __init__(self, home: Path, model: ScriptedModel) -> None:
        self.model = model
        self._home = home
        self._session = str(uuid.uuid4())
        self._options = ["--session-id", self._session]
        self._prompts: list[str] = []
        self._last_answer = ""
        self._answers_before: dict[str, str] = {}

    def ask(self, prompt: str, **variables: str) -> None:
        """Run one turn to its end."""
        done = subprocess.run(
            ["claude", "-p", prompt, *self._options, "--allowedTools", "Bash,Write,EnterWorktree,ExitWorktree"],
            env=build_claude_environ(self._home, self.model, **variables),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        )
        assert done.returncode == int(self.model.ending == "limit"), done
        self._options = ["--resume", self._session]
        self._prompts.append(prompt)
        self._answers_before[prompt] = self._last_answer
        lines = map(json.loads, self.find_transcript().read_bytes().splitlines())
        self._last_answer = [line["uuid"] for line in lines if line["type"] == "assistant"][-1]

    def rewind(self, prompt: str) -> None:
        """Take back `prompt` and all later turns. Without a terminal, the first prompt cannot be taken back."""
        self._last_answer = self._answers_before[prompt]
        self._options += ["--resume-session-at", self._last_answer]

    def fork(self) -> None:
        """Go on in a copy of the session."""
        self._session = str(uuid.uuid4())
        self._options += ["--fork-session", "--session-id", self._session]

    @contextmanager
    def open_window(self) -> Iterator[Callable[[str], None]]:
        """Open the session in a process that stays, and yield the function that runs a turn in it."""
        streams = ["--input-format", "stream-json", "--output-format", "stream-json", "--verbose"]
        command = ["claude", "-p", *self._options, *streams]
        self._options = ["--resume", self._session]
        with _start_client(command, build_claude_environ(self._home, self.model)) as process:

            def ask(prompt: str) -> None:
                message = {"type": "user", "message": {"role": "user", "content": prompt}}
                print(json.dumps(message), file=process.stdin, flush=True)
                assert process.stdout
                assert any(json.loads(line)["type"] == "result" for line in process.stdout), "claude exited"

            yield ask

    def find_transcript(self) -> Path:
        (path,) = self._home.glob(f".claude/projects/*/{self._session}.jsonl")
        return path

    def list_sent_prompts(self) -> list[str]:
        """Return the test's prompts that were in the last request to the model."""
        texts = list_user_texts(json.loads(self.model.requests[-1])["messages"])
        return [text.strip() for text in texts if text.strip() in self._prompts]


class CodexConversation:
    """A thread of `codex app-server`, which is also behind Codex's terminal interface and editor extensions."""

    def __init__(self, process: subprocess.Popen[str], model: ScriptedModel) -> None:
        self.model = model
        self._process = process
        self._calls = 0
        self._notifications: Counter[str] = Counter()
        self._prompts: list[str] = []
        self._turns: dict[str, str] = {}
        client = {"name": "editor", "version": "1"}
        self._call("initialize", clientInfo=client, capabilities={"experimentalApi": True})
        self._send({"method": "initialized"})
        self._trust_hooks()
        self._thread = self._call("thread/start", cwd=str(Path.cwd()))["thread"]

    def ask(self, prompt: str) -> None:
        """Run one turn to its end."""
        started = self._run_turn("turn/start", input=[{"type": "text", "text": prompt}])
        self._prompts.append(prompt)
        self._turns[prompt] = started["turn"]["id"]

    def set_goal(self, objective: str) -> None:
        """Do what `/goal` does, and wait for the first turn. Codex keeps starting turns until it meets a limit."""
        self._run_turn("thread/goal/set", objective=objective, status="active", origin="user")
        self._prompts.append(objective)

    def rewind(self, prompt: str) -> None:
        """Take back `prompt` and all later turns, as editing it does."""
        reverted = self._call("thread/revert", threadId=self._thread["id"], beforeTurnId=self._turns[prompt])
        self._thread = reverted["thread"]

    def fork(self) -> None:
        """Go on in a new thread that has the same history."""
        self._thread = self._call("thread/fork", threadId=self._thread["id"])["thread"]

    def import_sessions(self) -> None:
        """Copy Claude Code's recent sessions, as `/import` does."""
        found = self._call("externalAgentConfig/detect", includeHome=True, cwds=[str(Path.cwd())])["items"]
        items = [item for item in found if item["itemType"] == "SESSIONS"]
        self._call_and_wait("externalAgentConfig/import/completed", "externalAgentConfig/import", migrationItems=items)

    def resume_copy(self, original: Path) -> None:
        """Go on in the thread that was imported from this transcript."""
        records = json.loads((Path.home() / ".codex/external_agent_session_imports.json").read_bytes())["records"]
        (thread,) = [record["imported_thread_id"] for record in records if Path(record["source_path"]) == original]
        self._thread = self._call("thread/resume", threadId=thread)["thread"]

    def find_transcript(self) -> Path:
        """Return the file to which Codex now writes."""
        return Path(self._thread["path"])

    def list_sent_prompts(self) -> list[str]:
        """Return the test's prompts that were in the last request to the model. Codex wraps a goal in its own text."""
        texts = list_user_texts(json.loads(self.model.requests[-1])["input"])
        return [prompt for prompt in self._prompts if any(prompt in text for text in texts)]

    def _trust_hooks(self) -> None:
        """Do what a user does under `/hooks`."""
        (folder,) = self._call("hooks/list", cwds=[str(Path.cwd())])["data"]
        trusted = {hook["key"]: {"trusted_hash": hook["currentHash"]} for hook in folder["hooks"]}
        edit = {"keyPath": "hooks.state", "mergeStrategy": "upsert", "value": trusted}
        self._call("config/batchWrite", edits=[edit], reloadUserConfig=True)

    def _run_turn(self, method: str, **params: Any) -> Json:
        return self._call_and_wait("turn/completed", method, threadId=self._thread["id"], **params)

    def _call_and_wait(self, notification: str, method: str, **params: Any) -> Json:
        count_before = self._notifications[notification]
        result = self._call(method, **params)
        while self._notifications[notification] == count_before:
            self._receive()
        return result

    def _call(self, method: str, **params: Any) -> Json:
        self._calls += 1
        self._send({"id": self._calls, "method": method, "params": params})
        while True:
            message = self._receive()
            if message.get("id") == self._calls and "method" not in message:
                assert "error" not in message, message
                return dict(message["result"])

    def _send(self, message: Json) -> None:
        print(json.dumps(message), file=self._process.stdin, flush=True)

    def _receive(self) -> Json:
        assert self._process.stdout
        line = self._process.stdout.readline()
        assert line, "codex app-server exited"
        message: Json = json.loads(line)
        self._notifications[message.get("method", "")] += 1
        return message


class GeminiConversation:
    """A session of Gemini CLI as an editor drives it, with the Agent Client Protocol. It stays in one process."""

    def __init__(self, process: subprocess.Popen[str], model: ScriptedModel) -> None:
        self.model = model
        self._process = process
        self._calls = 0
        self._call("initialize", protocolVersion=1, clientCapabilities={})
        self._session = self._call("session/new", cwd=str(Path.cwd()), mcpServers=[])["sessionId"]

    def ask(self, prompt: str) -> None:
        """Run one turn to its end."""
        self._call("session/prompt", sessionId=self._session, prompt=[{"type": "text", "text": prompt}])

    def _call(self, method: str, **params: Any) -> Json:
        self._calls += 1
        request = {"jsonrpc": "2.0", "id": self._calls, "method": method, "params": params}
        print(json.dumps(request), file=self._process.stdin, flush=True)
        assert self._process.stdout
        messages = (json.loads(line) for line in self._process.stdout if line.startswith("{"))
        response = next(message for message in messages if message.get("id") == self._calls and "method" not in message)
        assert "error" not in response, response
        return dict(response["result"])


Conversation = ClaudeConversation | CodexConversation


@contextmanager
def open_claude(home: Path, *calls: ToolCall) -> Iterator[ClaudeConversation]:
    """Start a session. The model makes `calls` in the first turn."""
    with serve_model([*calls]) as model:
        yield ClaudeConversation(home, model)


@contextmanager
def open_codex(home: Path, *calls: ToolCall) -> Iterator[CodexConversation]:
    """Start a thread, and quit Codex when the block ends. The model makes `calls` in the first turn."""
    with serve_model([*calls]) as model:
        # A busy machine must not reach the limit for the MCP server's start.
        settings = ('sandbox_mode="workspace-write"', 'approval_policy="never"', "mcp_optional_startup_grace_ms=60000")
        options = [f"--config={setting}" for setting in (*real.list_codex_settings(model.url), *settings)]
        environ = real.build_environ(home, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1")
        with _start_client(["codex", "app-server", *options], environ) as process:
            yield CodexConversation(process, model)


@contextmanager
def open_gemini(home: Path) -> Iterator[GeminiConversation]:
    with serve_model([]) as model:
        api = {"GOOGLE_GEMINI_BASE_URL": model.url, "GEMINI_API_KEY": "mock"}
        environ = real.build_environ(home, HTTPS_PROXY=model.url, NO_PROXY="127.0.0.1", **api)
        with _start_client(["gemini", "--model", "gemini-2.5-flash", "--acp"], environ) as process:
            yield GeminiConversation(process, model)
            os.killpg(process.pid, signal.SIGTERM)  # it outlives its input while an MCP server runs


@contextmanager
def _start_client(command: list[str], environ: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    """Run a client that reads messages, and close its input when the block ends."""
    with subprocess.Popen(
        command, env=environ, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        try:
            yield process
            process.communicate(timeout=_TIMEOUT_SECONDS)
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
