"""A stand-in for Claude Code and Codex: it runs the hooks and the MCP server that `cortex install` configured."""

import json
import re
import tomllib
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any

from cortex.bench.mcp_client import HANDSHAKE
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.month.story import ClientName
from cortex.errors import Unavailable
from cortex.integrations import hooks_entry

# The prompt hook's pointers to earlier sessions, with the line that introduces them.
_POINTERS = re.compile(r"^.*(?:\n- \[[0-9a-f]{8} \d{4}-\d\d-\d\d, (?:[\d,]+ turns?|summary)\].*)+", re.MULTILINE)


class SimulatedClient:
    """One agent session. Creating it starts the MCP server and runs the start hook, whose text is `briefing`."""

    def __init__(self, user: SimulatedUser, name: ClientName, repository: Path) -> None:
        self._user = user
        self._repository = repository
        self._session_id = str(uuid.uuid4())
        self._is_codex = name == "codex"
        self._env = {} if self._is_codex else {"CLAUDE_PROJECT_DIR": str(repository)}
        writer = CodexTranscript if self._is_codex else ClaudeCodeTranscript
        self.transcript = writer(user.home, repository, self._session_id, user.read_clock)
        server, self._hooks = self._read_configuration()
        arguments = server["args"][server["args"].index("cortex") + 1 :]
        self._server = user.start(arguments, repository, self._env | server.get("env", {}))
        self._requests = 0
        identity = {"name": "codex-mcp-client" if self._is_codex else name, "version": "1"}
        self._request("initialize", HANDSHAKE | {"clientInfo": identity})
        self._send({"method": "notifications/initialized"})
        self._request("tools/list", {})
        self.briefing = self._run_hooks("SessionStart", source="startup")

    def submit_prompt(self, prompt: str) -> str:
        shown = self._run_hooks("UserPromptSubmit", prompt=prompt)
        self.transcript.add_prompt(prompt)
        return shown

    def finish_turn(self, answer: str) -> None:
        self.transcript.add_answer(answer)
        self._run_hooks("Stop", last_assistant_message=answer, stop_hook_active=False)

    def call_tool(self, tool: str, arguments: dict[str, Any]) -> tuple[str, bool]:
        """Call an MCP tool, and return its reply text and whether it succeeded."""
        result = self._request("tools/call", {"name": tool, "arguments": arguments})
        reply = "\n".join(part.get("text", "") for part in result["content"])
        self.transcript.add_tool_call(tool, arguments, reply)
        return reply, not result.get("isError")

    def stop_server(self) -> None:
        self._server.finish()
        self._user.run_background_commands()

    def end_session(self) -> None:
        self._run_hooks("SessionEnd", reason="other")
        self.stop_server()

    def _read_configuration(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the MCP server's configuration entry, and the hooks by event."""
        home = self._user.home
        if self._is_codex:
            servers = tomllib.loads((home / ".codex" / "config.toml").read_text(encoding="utf-8"))["mcp_servers"]
            hooks_file = home / ".codex" / "hooks.json"
        else:
            servers = json.loads((home / ".claude.json").read_bytes())["mcpServers"]
            hooks_file = home / ".claude" / "settings.json"
        return servers["cortex"], json.loads(hooks_file.read_bytes())["hooks"]

    def _run_hooks(self, event: str, **fields: object) -> str:
        common = {"session_id": self._session_id, "transcript_path": str(self.transcript.path)}
        data = json.dumps({**common, "cwd": str(self._repository), "hook_event_name": event, **fields}).encode()
        commands = list_hook_commands(self._hooks, event)
        texts = [extract_context(self._user.run(command, self._repository, self._env, data)) for command in commands]
        if shown := "\n".join(filter(None, texts)):
            self.transcript.add_context(event, shown)
        return shown

    def _send(self, message: dict[str, Any]) -> None:
        self._server.input.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")
        self._server.input.flush()

    def _request(self, method: str, params: dict[str, Any]) -> dict[str, Any]:
        self._requests += 1
        self._send({"id": self._requests, "method": method, "params": params})
        for message in map(json.loads, self._server.output):
            if message.get("id") == self._requests and "method" not in message:
                if "error" in message:
                    raise Unavailable(f"the MCP server returned an error for {method}: {message['error']['message']}")
                return dict(message["result"])
        self._server.finish()
        raise Unavailable(f"the MCP server exited before it responded to {method}")


def list_hook_commands(hooks: dict[str, Any], event: str) -> list[list[str]]:
    """Return the arguments of `cortex` for each hook that a client's configuration lists for an event."""
    commands = (hook["command"] for group in hooks.get(event, []) for hook in group["hooks"])
    return [hooks_entry.split_words(command.partition(" -m cortex ")[2]) for command in commands]


def extract_pointers(shown: str) -> str:
    """Return the part of a hook's text that points to earlier sessions, or an empty string."""
    return "".join(_POINTERS.findall(shown))


def extract_context(output: str) -> str:
    if not output.startswith("{"):
        return output.strip()
    return str(json.loads(output).get("hookSpecificOutput", {}).get("additionalContext", ""))


class TranscriptWriter(ABC):
    """An appender for one session's transcript."""

    def __init__(self, home: Path, repository: Path, session_id: str, clock: Callable[[], datetime]) -> None:
        self._repository = repository
        self._session_id = session_id
        self._clock = clock
        self._last_id: str | None = None
        self.path = self._choose_path(home)
        self.path.parent.mkdir(parents=True, exist_ok=True)

    @abstractmethod
    def _choose_path(self, home: Path) -> Path: ...

    @abstractmethod
    def add_context(self, event: str, text: str) -> None:
        """Record what a hook showed to the model."""

    @abstractmethod
    def add_prompt(self, text: str) -> None:
        """Record what the user typed."""

    @abstractmethod
    def add_answer(self, text: str) -> None:
        """Record the last message of a turn."""

    @abstractmethod
    def add_edit(self, path: Path, line: str) -> None:
        """Record that a line was added to a file."""

    @abstractmethod
    def add_command(self, command: str, output: str) -> None:
        """Record a shell command."""

    @abstractmethod
    def add_tool_call(self, tool: str, arguments: dict[str, Any], reply: str) -> None:
        """Record a call of one of Cortex's tools."""

    def _append(self, line: dict[str, Any]) -> None:
        timestamp = self._clock().isoformat(timespec="milliseconds").replace("+00:00", "Z")
        with self.path.open("a", encoding="utf-8", newline="\n") as file:
            file.write(json.dumps({"timestamp": timestamp, **line}, ensure_ascii=False, separators=(",", ":")) + "\n")


class ClaudeCodeTranscript(TranscriptWriter):
    """A file in `~/.claude/projects`."""

    def _choose_path(self, home: Path) -> Path:
        folder = "".join(char if char.isascii() and char.isalnum() else "-" for char in str(self._repository))
        return home / ".claude" / "projects" / folder / f"{self._session_id}.jsonl"

    def add_context(self, event: str, text: str) -> None:
        self._add("attachment", attachment={"type": "hook_additional_context", "content": [text], "hookEvent": event})

    def add_prompt(self, text: str) -> None:
        self._add("user", message={"role": "user", "content": text})

    def add_answer(self, text: str) -> None:
        content = [{"type": "text", "text": text}]
        self._add("assistant", message={"role": "assistant", "content": content, "stop_reason": "end_turn"})

    def add_edit(self, path: Path, line: str) -> None:
        arguments = {"file_path": str(path), "old_string": "", "new_string": line}
        self._add_call("Edit", arguments, f"The file {path} has been updated.")

    def add_command(self, command: str, output: str) -> None:
        self._add_call("Bash", {"command": command}, output)

    def add_tool_call(self, tool: str, arguments: dict[str, Any], reply: str) -> None:
        self._add_call(f"mcp__cortex__{tool}", arguments, [{"type": "text", "text": reply}])

    def _add_call(self, tool: str, arguments: dict[str, Any], result: object) -> None:
        call_id = f"toolu_{uuid.uuid4().hex}"
        call = {"type": "tool_use", "id": call_id, "name": tool, "input": arguments}
        self._add("assistant", message={"role": "assistant", "content": [call], "stop_reason": "tool_use"})
        returned = {"type": "tool_result", "tool_use_id": call_id, "content": result}
        self._add("user", message={"role": "user", "content": [returned]})

    def _add(self, kind: str, **fields: object) -> None:
        parent = self._last_id
        self._last_id = str(uuid.uuid4())
        place = {"sessionId": self._session_id, "cwd": str(self._repository), "isSidechain": False}
        self._append({"type": kind, "uuid": self._last_id, "parentUuid": parent, **place, **fields})


class CodexTranscript(TranscriptWriter):
    """A file in `~/.codex/sessions`. It records each item twice: once for the model and once for the user."""

    def _choose_path(self, home: Path) -> Path:
        name = f"{self._clock():%Y/%m/%d/rollout-%Y-%m-%dT%H-%M-%S}-{self._session_id}.jsonl"
        return home / ".codex" / "sessions" / name

    def add_context(self, event: str, text: str) -> None:
        self._add_raw("message", role="developer", content=[{"type": "input_text", "text": text}])

    def add_prompt(self, text: str) -> None:
        self._add_raw("message", role="user", content=[{"type": "input_text", "text": text}])
        self._add_shown("UserMessage", content=[{"type": "text", "text": text}])

    def add_answer(self, text: str) -> None:
        self._add_shown("AgentMessage", content=[{"type": "Text", "text": text}])
        self._add_raw("message", role="assistant", content=[{"type": "output_text", "text": text}])

    def add_edit(self, path: Path, line: str) -> None:
        call_id = f"call_{uuid.uuid4().hex}"
        patch = f"*** Begin Patch\n*** Update File: {path}\n@@\n+{line}\n*** End Patch"
        self._add_raw("custom_tool_call", call_id=call_id, name="apply_patch", input=patch)
        self._add_shown("FileChange", changes={str(path): {"type": "update"}}, status="completed")
        self._add_raw(
            "custom_tool_call_output", call_id=call_id, output=f"Success. Updated the following files:\nM {path}"
        )

    def add_command(self, command: str, output: str) -> None:
        call_id = f"call_{uuid.uuid4().hex}"
        self._add_raw("function_call", call_id=call_id, name="exec_command", arguments=json.dumps({"cmd": command}))
        self._add_shown("CommandExecution", command=["bash", "-lc", command], aggregated_output=output, exit_code=0)
        self._add_raw("function_call_output", call_id=call_id, output=output)

    def add_tool_call(self, tool: str, arguments: dict[str, Any], reply: str) -> None:
        call_id = f"call_{uuid.uuid4().hex}"
        self._add_raw("function_call", call_id=call_id, name=f"mcp__cortex__{tool}", arguments=json.dumps(arguments))
        result = {"content": [{"type": "text", "text": reply}]}
        self._add_shown("McpToolCall", server="cortex", tool=tool, arguments=arguments, result=result)
        self._add_raw("function_call_output", call_id=call_id, output=reply)

    def _add_raw(self, kind: str, **fields: object) -> None:
        if not self.path.exists():
            self._append({"type": "session_meta", "payload": {"id": self._session_id, "cwd": str(self._repository)}})
        self._append({"type": "response_item", "payload": {"type": kind, **fields}})

    def _add_shown(self, kind: str, **fields: object) -> None:
        self._append({"type": "event_msg", "payload": {"type": "item_completed", "item": {"type": kind, **fields}}})
