"""Claude Code, and Cursor, whose messages have the same shape. Each line names its parent, so a file is a tree."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cortex.base.system.client_folders import locate_claude_notes
from cortex.documents.formats.json_fields import Line, get_object, get_text, join_text, list_objects
from cortex.sessions.transcripts import lines
from cortex.sessions.transcripts.clients.adapter import (
    Adapter,
    ListFolder,
    TranscriptGroup,
    make_call,
    remove_options,
)
from cortex.sessions.transcripts.model import (
    AgentAnswer,
    Branch,
    ClientNotice,
    ParsedSession,
    Prompt,
    ToolResult,
    TurnStep,
    WrittenFiles,
)

QUEUED_PROMPTS_MAX = 50

# Claude Code records a prompt that starts with this text when the user interrupts it.
_INTERRUPTED = "[Request interrupted"
# It names this model in answers that it writes itself.
_NO_MODEL = "<synthetic>"
# If the user rejects a tool call and explains why, the explanation is in the tool's result.
_REJECTED = "The user doesn't want to proceed with this tool use."
_FEEDBACK = "To tell you how to proceed, the user said:"
_AFTER_FEEDBACK = "Note: The user's next message may contain"
# It puts this text of its own there if the user wants to discuss a question.
_CLARIFICATION = "The user wants to clarify these questions."
# The result of a failed command starts with this line. One that a hook or a permission rule stopped has none.
_EXIT_CODE = "Exit code "
_PLAN_FEEDBACK = "\nUser feedback on this plan: "
# The entry points of `claude -p` and of the Agent SDK start with this.
_SCRIPTED = "sdk-"
_PROVIDER_BY_REPLY_ID = {"msg_bdrk_": "bedrock", "msg_vrtx_": "vertex"}
_OWN_FIELDS = frozenset({"leafUuid", "messageId", "attachment", "operation", "customTitle", "aiTitle"})


class _Request(Branch):
    """A message in the user's name, with all lines that descend from it before the next one."""

    parent: _Request | None = None
    # False if the model never got it as a request of its own, like a local command.
    was_sent: bool = False
    # The nearest request before it that was sent.
    origin: _Request | None = None
    # These count the session's messages: up to its own, up to its youngest child, and up to the last of its branch.
    sent_at: int = 0
    branched_at: int = 0
    grown_at: int = 0


class ClaudeCode(Adapter):
    def __init__(self, session: ParsedSession) -> None:
        super().__init__(session)
        self._requests = [_Request()]
        # The request of each line, and of each parent that was named before its own line.
        self._by_line: dict[str, _Request] = {}
        self._read_ids: set[str] = set()
        self._current = self._last_sent = self._before_compaction = self._requests[0]
        self._messages = 0
        self._session_id = ""
        # Older versions record the prompts that were typed during a turn only as operations on a queue.
        self._waiting: deque[Prompt] = deque(maxlen=QUEUED_PROMPTS_MAX)
        self._delivered: deque[Prompt] = deque(maxlen=QUEUED_PROMPTS_MAX)

    @staticmethod
    def recognizes(line: Line) -> bool:
        if "parentUuid" in line or isinstance(line.get("message"), dict) or not _OWN_FIELDS.isdisjoint(line):
            return True
        if line.get("type") == "turn_ended":
            return True
        return "sessionId" in line and "type" in line and "content" not in line

    def read_line(self, line: Line) -> Iterable[TurnStep]:
        if line.get("isSidechain"):
            return [ClientNotice(kind="aside")]
        line_id = get_text(line, "uuid")
        if line_id in self._read_ids:
            return ()  # a resumed session may repeat its earlier lines
        self._note_context(line)
        self._follow_parent(line)
        steps = list(self._read_steps(line))
        for step in steps:
            step.branch = self._current
        self._add_line_id(line_id)
        return steps

    def skim_line(self, line: Line) -> Iterable[TurnStep]:
        is_answer = line.get("type") == "assistant" and self._current.was_sent and not self._delivered
        request = self._by_line.get(get_text(line, "parentUuid"))
        if request is not self._current or not (is_answer or line.get("type") == "progress"):
            return self.read_line(line)
        self._add_line_id(get_text(line, "uuid"))
        return ()

    def finish(self) -> None:
        """Undo each request that has a younger sibling and has not grown since. A rewind leaves no other trace.

        A branch that grows again belongs to a second window. Single lines cannot be judged this way: parallel tool
        calls and local commands branch off too.
        """
        for request in reversed(self._requests):
            if request.origin is not None:
                request.origin.branched_at = max(request.origin.branched_at, request.sent_at)
                request.origin.grown_at = max(request.origin.grown_at, request.grown_at)
        for request in self._requests:
            if request.origin is not None and request.parent is not None:
                is_left = request.was_sent and request.origin.branched_at > request.grown_at
                request.is_undone = is_left or request.parent.is_undone

    @staticmethod
    def read_command_output(result: ToolResult) -> str | None:
        text = join_text(result.output)
        if not result.has_failed:
            return text
        return text.partition("\n")[2] if text.startswith(_EXIT_CODE) else None

    def _add_line_id(self, line_id: str) -> None:
        if line_id:
            self._by_line[line_id] = self._current
            self._read_ids.add(line_id)

    def _note_context(self, line: Line) -> None:
        session = self.session
        session.id = session.id or get_text(line, "sessionId")
        session.current_folder = get_text(line, "cwd", "relocatedCwd") or session.current_folder
        if "entrypoint" in line:
            session.is_scripted = get_text(line, "entrypoint").startswith(_SCRIPTED)
        if "parentUuid" not in line:
            session.title = get_text(line, "customTitle", "aiTitle", "summary") or session.title
        if "forkedFrom" in line:
            session.parents.add(get_text(get_object(line, "forkedFrom"), "sessionId"))
        if "requestSessionId" in line:
            session.parents.add(get_text(line, "requestSessionId"))

    def _follow_parent(self, line: Line) -> None:
        """Make the request of a line's parent the current one. A line without a known parent continues the last."""
        is_prompt = line.get("type") == "user" and "toolUseResult" not in line and not _is_aside(line)
        if line.get("subtype") == "compact_boundary":
            self._before_compaction = self._current
            # The logical parent skips the last turns if the model keeps them as they are.
            preserved = get_text(get_object(get_object(line, "compactMetadata"), "preservedSegment"), "tailUuid")
            logical = self._by_line.get(get_text(line, "logicalParentUuid"), self._current)
            self._current = self._by_line.get(preserved, logical)
        elif "summarizeMetadata" in line and get_object(line, "summarizeMetadata").get("direction") == "from":
            self._current = self._before_compaction  # the skipped turns were summarized, not taken back
        elif parent := get_text(line, "parentUuid"):
            self.session.has_gap |= is_prompt and parent not in self._by_line
            self._current = self._by_line.setdefault(parent, self._current)
        elif is_prompt and "parentUuid" in line and line.get("sessionId") == self._session_id:
            self._current = self._requests[0]  # the user went back to the first prompt
        if "parentUuid" in line:
            self._session_id = get_text(line, "sessionId")

    def _read_steps(self, line: Line) -> Iterable[TurnStep]:
        kind = line.get("type", line.get("role"))
        if kind == "queue-operation":
            self._apply_queue_operation(line)
        elif kind == "turn_ended":
            return [_read_cursor_ending(line)]
        elif (attachment := get_object(line, "attachment")).get("type") == "queued_command":
            return self._read_queued_prompt(line, attachment)
        elif kind == "user":
            return self._read_user_line(line)
        elif kind == "assistant":
            return self._read_assistant_line(line)
        return ()

    def _read_user_line(self, line: Line) -> Iterator[TurnStep]:
        content = get_object(line, "message").get("content", line.get("content"))
        if _is_aside(line):
            self.session.has_foreign_context |= bool(line.get("isCompactSummary")) and len(self._requests) == 1
            yield ClientNotice(kind="aside")
            return
        results = [_read_result(part) for part in list_objects(content) if part.get("type") == "tool_result"]
        yield from results
        key = get_text(line, "uuid", "id")
        text = join_text(content)
        feedback = [words for result in results if (words := _read_feedback(result))]
        if text.lstrip().startswith(_INTERRUPTED):
            yield ClientNotice(kind="interruption")
        if not text:
            if feedback or "answers" in (dialog := get_object(line, "toolUseResult")) or "annotations" in dialog:
                yield from self._read_reply(line, self.make_key(key), feedback)
            return
        sender = get_object(line, "origin").get("kind", "human")
        is_from_client = sender != "human" or line.get("promptSource") == "system"
        content = [*feedback, *content] if isinstance(content, list) else content
        prompt = self.make_prompt(content, self.make_key(key), is_from_client=is_from_client)
        if "planContent" in line:
            prompt.is_handover = True
            if _PLAN_FEEDBACK not in get_text(line, "planContent"):
                prompt.own_words = text.partition(_PLAN_FEEDBACK)[2]
        self._discard_queued(text)
        if not results:
            self._begin_request(prompt)
        yield prompt

    def _begin_request(self, prompt: Prompt) -> None:
        parent = self._current
        # A notice of the client continues the turn of its own window.
        place = parent.place if prompt.sender == "client" else len(self._requests)
        self._current = _Request(place=place, parent=parent, origin=_find_sent(parent))
        self._requests.append(self._current)
        # The name comes first in a command that Claude Code runs itself, and the message in a skill.
        text = prompt.text.lstrip()
        is_typed = prompt.sender != "client" or text.startswith("<bash-input>")
        if is_typed and not text.startswith(("<command-name>", _INTERRUPTED)):
            self._mark_sent()

    def _mark_sent(self) -> None:
        request = self._current
        self._messages += 1
        self.session.has_gap |= _find_sent(request) is not self._last_sent
        self._last_sent = request
        request.was_sent = True
        request.sent_at = request.sent_at or self._messages
        request.grown_at = self._messages

    def _read_reply(self, line: Line, key: str, feedback: list[str]) -> Iterator[Prompt]:
        dialog = get_object(line, "toolUseResult")
        questions = list_objects(dialog.get("questions"))
        answers = {"": join_text(feedback)}
        own_words = list(feedback)
        if questions:
            chosen = {
                question: text for question, text in get_object(dialog, "answers").items() if isinstance(text, str)
            }
            answers |= chosen
            own_words += [remove_options(text, questions) for text in chosen.values()]
            annotations = get_object(dialog, "annotations")
            for question in annotations:
                note = get_text(get_object(annotations, question), "notes")
                own_words.append(remove_options(note, questions))
                if note not in answers.get(question, ""):
                    answers[question] = ", ".join(filter(None, [answers.get(question), note]))
        return self.make_reply(key, answers, own_words)

    def _read_assistant_line(self, line: Line) -> Iterator[TurnStep]:
        message = get_object(line, "message")
        content = message.get("content", line.get("content"))
        self.note_provider(_name_provider(message))
        if _is_aside(line) or message.get("model") == _NO_MODEL:
            yield ClientNotice(kind="error" if line.get("isApiErrorMessage") else "aside", text=join_text(content))
            return
        self._mark_sent()
        while self._delivered:
            if (queued := self._delivered.popleft()).text and queued.sender != "client":
                yield queued
        parts = content if isinstance(content, list) else [content]
        for part in parts:
            if isinstance(part, dict) and part.get("type") == "tool_use":
                yield make_call(get_text(part, "id"), get_text(part, "name"), part.get("input"))
            else:
                yield _read_answer(join_text([part]), get_text(message, "stop_reason"))

    def _read_queued_prompt(self, line: Line, queued: Line) -> list[TurnStep]:
        """Read a prompt that was typed during a turn. Like notifications, it is stored as an attachment."""
        prompt = self.make_prompt(queued.get("prompt"), self.make_key(get_text(line, "uuid")))
        self._discard_queued(prompt.text)
        is_human = get_object(queued, "origin").get("kind", "human") == "human"
        is_typed = is_human and queued.get("commandMode", "prompt") == "prompt" and not queued.get("isMeta")
        return [prompt] if is_typed and prompt.text else [ClientNotice(kind="aside")]

    def _apply_queue_operation(self, line: Line) -> None:
        operation = line.get("operation")
        text = join_text(line.get("content"))
        if operation == "enqueue":
            prompt = self.make_prompt(text, self.make_key(""))
            prompt.time = self.session.time
            prompt.is_only_queued = True
            self._waiting.append(prompt)
        elif operation == "popAll":  # the user took the prompts back to edit them
            self._waiting.clear()
        elif self._waiting:
            queued = next((prompt for prompt in self._waiting if prompt.text == text), self._waiting[0])
            self._waiting.remove(queued)
            if operation == "remove":
                self._delivered.append(queued)

    def _discard_queued(self, text: str) -> None:
        """Ignore a queued prompt that was also recorded as a message."""
        for queued in (*self._delivered, *self._waiting):
            if queued.text.strip() in text:
                queued.text = ""

    @staticmethod
    def list_transcripts(client_folders: Mapping[str, Path], list_folder: ListFolder) -> Iterator[TranscriptGroup]:
        for folder in list_folder(client_folders["claude"] / "projects", "*"):
            paths = [path for path in list_folder(folder, "*.jsonl") if not path.name.startswith("agent-")]
            yield TranscriptGroup(paths, folder.name)

    @staticmethod
    def name_folder(folder: Path) -> str:
        return locate_claude_notes(Path(), folder).parent.name

    @staticmethod
    def find_moved(path: Path, list_folder: ListFolder) -> Path | None:
        """Entering or leaving a worktree moves the transcript to the folder of that project."""
        projects = path.parent.parent
        folders = list_folder(projects, "*") if projects.name == "projects" else []
        return next((folder / path.name for folder in folders if (folder / path.name).is_file()), None)

    @staticmethod
    def find_session(path: Path, session_id: str, list_folder: ListFolder) -> list[Path]:
        if not session_id.replace("-", "").isalnum():
            return []
        other = path.with_name(f"{session_id}.jsonl")
        found = other if other.is_file() else ClaudeCode.find_moved(other, list_folder)
        return [found] if found else []

    def list_subagent_changes(self, path: Path, list_folder: ListFolder) -> Iterator[WrittenFiles]:
        for subagent in list_folder(path.parent / path.stem / "subagents", "agent-*.jsonl"):
            yield _read_subagent_changes(subagent)

    @staticmethod
    def is_scripted_run(environ: Mapping[str, str]) -> bool:
        return environ.get("CLAUDE_CODE_ENTRYPOINT", "").startswith(_SCRIPTED)


def _find_sent(request: _Request) -> _Request:
    return request if request.was_sent or request.origin is None else request.origin


def _is_aside(line: Line) -> bool:
    return bool(line.get("isMeta") or line.get("isCompactSummary") or line.get("isApiErrorMessage"))


def _read_answer(text: str, stop_reason: str) -> AgentAnswer:
    if not text or stop_reason == "tool_use":
        return AgentAnswer(text=text, kind="remark")
    return AgentAnswer(text=text, kind="final" if stop_reason == "end_turn" else "unknown")


def _read_result(part: Line) -> ToolResult:
    return ToolResult(
        call=get_text(part, "tool_use_id"),
        output=part.get("content"),
        has_failed=part.get("is_error") is True,
        is_rejected=get_text(part, "content").startswith(_REJECTED),
    )


def _read_feedback(result: ToolResult) -> str:
    """Return the text that the user typed when rejecting a tool call."""
    if not (result.has_failed and result.is_rejected):
        return ""
    text = str(result.output).partition(_FEEDBACK)[2].partition(_AFTER_FEEDBACK)[0].strip()
    return "" if text.startswith(_CLARIFICATION) else text


def _read_cursor_ending(line: Line) -> ClientNotice:
    if line.get("status") == "error":
        return ClientNotice(kind="error", text=get_text(get_object(line, "error") or line, "message", "error"))
    return ClientNotice(kind="interruption" if line.get("status") == "aborted" else "completion")


def _name_provider(message: Line) -> str:
    """Return the provider of a reply, or "". Claude Code records only its id and its model."""
    for prefix, provider in _PROVIDER_BY_REPLY_ID.items():
        if get_text(message, "id").startswith(prefix):
            return provider
    model = get_text(message, "model")
    if "claude" in model:
        return "api.anthropic.com" if get_text(message, "id").startswith("msg_01") else ""
    return "" if model == _NO_MODEL else model


def _read_subagent_changes(path: Path) -> WrittenFiles:
    from cortex.sessions.transcripts.model import list_written_files  # most hooks read no subagent

    written: dict[str, list[str]] = {}
    time = ""
    # Subagents mostly read, so skip the many lines that neither write nor fail.
    for line in lines.search_lines(path, (b'Write"', b'Edit"', b'"is_error"')):
        time = time or get_text(line, "timestamp")
        for part in list_objects(get_object(line, "message").get("content")):
            if part.get("type") == "tool_use":
                written[get_text(part, "id")] = list_written_files(get_text(part, "name"), get_object(part, "input"))
            elif part.get("is_error") is True:
                written.pop(get_text(part, "tool_use_id"), None)
    return WrittenFiles(paths=[name for names in written.values() for name in names], time=time)
