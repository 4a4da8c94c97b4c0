"""A stand-in for Claude Code and Codex: it runs the hooks and the MCP server that `cortex install` configured."""

import json
import re
import tomllib
import uuid
from pathlib import Path
from typing import Any

from cortex.bench.mcp_client import HANDSHAKE
from cortex.bench.month.processes import SimulatedUser
from cortex.bench.month.story import ClientName
from cortex.bench.month.transcripts import ClaudeCodeTranscript, CodexTranscript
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
