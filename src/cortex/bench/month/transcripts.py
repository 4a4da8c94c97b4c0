"""Writers for session transcripts in the formats of Claude Code and Codex."""

import json
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any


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
