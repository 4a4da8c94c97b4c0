"""Copilot CLI, which writes a list of events."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cortex.documents.formats.json_fields import Line, get_object, get_text
from cortex.sessions.transcripts.clients.adapter import Adapter, ListFolder, TranscriptGroup, make_call
from cortex.sessions.transcripts.model import AgentAnswer, ClientNotice, ParsedSession, ToolResult, TurnStep

_QUESTION_TOOL = "ask_user"
# The autopilot answers in the user's name.
_NO_USER = "The user is not available"


class Copilot(Adapter):
    def __init__(self, session: ParsedSession) -> None:
        super().__init__(session)
        self._questions: dict[str, Line] = {}

    @staticmethod
    def recognizes(line: Line) -> bool:
        kind = get_text(line, "type")
        return isinstance(line.get("data"), dict) and ("." in kind or kind == "abort")

    @staticmethod
    def list_transcripts(client_folders: Mapping[str, Path], list_folder: ListFolder) -> Iterator[TranscriptGroup]:
        folders = list_folder(client_folders["copilot"] / "session-state", "*")
        yield TranscriptGroup([path for folder in folders for path in list_folder(folder, "events.jsonl")])

    def read_line(self, line: Line) -> Iterable[TurnStep]:
        kind = line["type"]
        data = line["data"]
        if "sessionId" in data and "context" in data:  # the first event
            self.session.id = self.session.id or get_text(data, "sessionId")
            self.session.current_folder = get_text(get_object(data, "context"), "cwd")
        elif kind in ("user.message", "assistant.message"):
            return [self._read_message(line, data)]
        elif kind == "tool.execution_start":
            call = make_call(get_text(data, "toolCallId"), get_text(data, "toolName"), data.get("arguments"))
            if call.tool == _QUESTION_TOOL:
                self._questions[call.id] = call.arguments
            return [call]
        elif kind == "tool.execution_complete":
            return self._read_result(line, data)
        elif kind == "abort" and not line.get("agentId"):
            return [ClientNotice(kind="interruption")]
        elif kind == "session.error" and not line.get("agentId"):
            return [ClientNotice(kind="error", text=get_text(get_object(data, "error") or data, "message", "error"))]
        return ()

    def _read_message(self, line: Line, data: Line) -> TurnStep:
        # Skills, subagents and the autopilot write messages too.
        if data.get("source") not in (None, "user") or line.get("agentId") or data.get("isAutopilotContinuation"):
            return ClientNotice(kind="aside")
        if line["type"] == "user.message":
            return self.make_prompt(data.get("content"), self.make_key(get_text(line, "id")))
        return AgentAnswer(text=get_text(data, "content"), kind="remark" if data.get("toolRequests") else "final")

    def _read_result(self, line: Line, data: Line) -> Iterator[TurnStep]:
        call = get_text(data, "toolCallId")
        has_failed = data.get("success") is False or bool(get_object(data, "shellExecution").get("exitCode"))
        yield ToolResult(call=call, output=data.get("result", data.get("error")), has_failed=has_failed)
        if (question := self._questions.pop(call, None)) and not has_failed:
            # The result reads "User selected: …" or "User responded: …".
            label, _, answer = get_text(get_object(data, "result"), "content").partition(": ")
            if answer.startswith(_NO_USER):
                return
            own_words = [answer] if label == "User responded" else []
            key = self.make_key(get_text(line, "id"))
            yield from self.make_reply(key, {get_text(question, "question", "message"): answer}, own_words)
