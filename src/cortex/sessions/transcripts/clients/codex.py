"""Codex. An edited prompt or a fork continues in a new file, which refers to the start of an earlier one.

A session's first file is `rollout-TIME-SESSION.jsonl`, and each later one `rollout-TIME-SESSION_FILE.jsonl`. The last
id in a name identifies the file. These ids begin with their time.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.system.client_folders import read_settings
from cortex.documents.formats.json_fields import Line, get_object, get_text, join_text, list_objects, list_texts
from cortex.sessions.transcripts import lines
from cortex.sessions.transcripts.clients.adapter import (
    UNIQUE_ID_CHARS,
    Adapter,
    ListFolder,
    SessionPart,
    TranscriptGroup,
    decode_object,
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

_NAME = compile_lazily(r"rollout-(?:\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d-)?([^_.]+)(?:_([^_.]+))?\.jsonl(?:\.zst)?")
_FOLDERS = ("sessions", "archived_sessions")
# Transcripts are in folders for the year, the month and the day.
_FOLDER_DEPTH = 3
# Early versions did not wrap their lines in `payload`.
_EARLY_KINDS = ("message", "function_call", "function_call_output", "reasoning")
_PROMPT_KINDS = ("UserMessage", "user_message")
_ANSWER_KINDS = ("AgentMessage", "agent_message")
# `/import` copies the sessions of other clients. It numbers the turns of each alike, and lists the sources in a file.
_COPIED_TURN = "external-import-turn-"
_IMPORTS_FILE = "external_agent_session_imports.json"
_QUESTION_TOOL = "request_user_input"
_NOTE = "user_note: "
# Codex reports a command's exit code in the first lines of its output, or at the end of a JSON result.
_FAILURE = compile_lazily(
    r'(?ms)\A(?:(?!^Output:).){0,2000}?^(?:Process exited with code|Exit code:) -?[1-9]|"metadata":\{"exit_code":[1-9]'
)


class Codex(Adapter):
    def __init__(self, session: ParsedSession) -> None:
        super().__init__(session)
        # A branch for each prompt that survives so far.
        self._branches = [Branch()]
        self._header_id = ""
        self._turn_id = ""
        self._prompts_in_turn = 0
        # The Unix time of the original of each copied turn.
        self._copies: list[tuple[Branch, float]] = []
        self._turn_start = 0.0
        self._goal = ""
        self._questions: dict[str, list[Line]] = {}
        self._subagents: dict[str, None] = {}
        # Codex writes each message twice: as displayed, and raw as the model got it, with text that Codex added.
        # The raw ones count only in the files of early versions, which have no others.
        self._raw_messages: list[Prompt | AgentAnswer] = []
        self._has_displayed = False

    @staticmethod
    def recognizes(line: Line) -> bool:
        if isinstance(line.get("payload"), dict) or line.get("type") in _EARLY_KINDS:
            return True
        return "record_type" in line or "instructions" in line or "session" in line

    def read_line(self, line: Line) -> Iterable[TurnStep]:
        payload = get_object(line, "payload")
        changed = get_object(payload, "thread_settings")
        self.note_provider(get_text(payload, "model_provider") or get_text(changed, "model_provider_id"))
        if line.get("type") == "session_meta":
            self._read_header(payload)
        if line.get("type") in ("session_meta", "turn_context"):
            self.session.current_folder = get_text(payload, "cwd") or self.session.current_folder
            return ()
        steps = list(self._read_event(payload or line, is_early=not payload))
        for step in steps:
            step.branch = self._branches[-1]
        return steps

    def finish(self) -> None:
        starts = (start for branch, start in self._copies if not branch.is_undone)
        self.session.copied_until = max(starts, default=0)

    def find_original(self, path: Path) -> Path | None:
        root = _find_root(path) if self._copies else None
        records = list_objects(read_settings(root / _IMPORTS_FILE).get("records")) if root else []
        sources = {get_text(record, "imported_thread_id"): get_text(record, "source_path") for record in records}
        return next((Path(sources[one]) for one in (self.session.id, *self.session.parents) if sources.get(one)), None)

    @staticmethod
    def read_command_output(result: ToolResult) -> str | None:
        text = join_text(result.output)
        if not result.call:  # Codex's own record of a command has only the output
            return text
        if text.startswith("{"):
            return get_text(decode_object(text), "output")
        header, _, output = text.partition("\nOutput:\n")
        return output if "exited with code" in header or "Exit code:" in header else None

    def _read_header(self, header: Line) -> None:
        session = self.session
        self._header_id = get_text(header, "id")
        self._goal = ""
        session.id = session.id or self._header_id
        session.remote = session.remote or get_text(get_object(header, "git"), "repository_url")
        session.is_subagent |= not get_object(header, "source").keys().isdisjoint(("subagent", "internal"))
        session.is_scripted = header.get("source") in ("exec", "mcp")
        if parent := get_text(header, "forked_from_id"):
            session.parents.add(parent)
            session.has_foreign_context |= not header.get("history_base")

    def _read_event(self, event: Line, *, is_early: bool) -> Iterable[TurnStep]:
        kind = get_text(event, "type")
        if kind == "message":
            return self._read_raw_message(event) if is_early or self._header_id else ()
        if kind in ("function_call", "custom_tool_call"):
            return [self._read_call(event)]
        if kind.endswith("_call_output"):
            return self._read_result(event)
        if kind == "thread_goal_updated":
            return self._read_goal(get_object(event, "goal"))
        if kind in ("task_started", "task_complete", "thread_rolled_back", "turn_aborted", "error"):
            return self._read_turn_event(kind, event)
        return self._read_item(get_object(event, "item") if kind == "item_completed" else event)

    def _read_turn_event(self, kind: str, event: Line) -> Iterator[ClientNotice]:
        if kind == "task_started":
            self._turn_id = get_text(event, "turn_id")
            self._turn_start = start if isinstance(start := event.get("started_at"), int) else 0
            self._prompts_in_turn = 0
            # A person may resume a script's session, and the reverse.
            if (trigger := get_object(event, "turn_attribution").get("turn_trigger")) in ("exec", "user"):
                self.session.is_scripted = trigger == "exec"
        elif kind == "thread_rolled_back":
            count = event.get("num_turns")
            self._roll_back(count if isinstance(count, int) else 0)
            yield ClientNotice(kind="completion")
        elif kind == "turn_aborted":
            yield ClientNotice(kind="interruption")
        elif kind == "error" or event.get("error"):  # Codex also completes a turn that failed.
            yield ClientNotice(kind="error", text=get_text(get_object(event, "error") or event, "message", "error"))
        elif event.get("last_agent_message"):
            yield ClientNotice(kind="completion")

    def _roll_back(self, count: int) -> None:
        self.session.has_gap |= count >= len(self._branches)
        for _ in range(min(count, len(self._branches) - 1)):
            self._branches.pop().is_undone = True

    def _read_item(self, item: Line) -> Iterable[TurnStep]:
        kind = item.get("type")
        if self._turn_id.startswith(_COPIED_TURN):
            return self._read_copy(item)
        if kind in _PROMPT_KINDS:
            self._drop_raw_messages()
            return [self._read_prompt(item.get("content", item.get("message")), get_text(item, "id"))]
        if kind in _ANSWER_KINDS:
            self._drop_raw_messages()
            return [_read_answer(item)]
        if kind == "FileChange":
            return [WrittenFiles(paths=list(get_object(item, "changes")), call=get_text(item, "id"))]
        if kind == "CommandExecution":
            has_failed = item.get("exit_code") not in (0, None)
            result = ToolResult(call="", output=item.get("aggregated_output"), has_failed=has_failed)
            return [make_call("", "exec_command", item), result]
        if kind == "SubAgentActivity":
            self._subagents[get_text(item, "agent_thread_id")] = None
        return ()

    def _read_copy(self, item: Line) -> Iterator[TurnStep]:
        """Pass a copied prompt only to the screen. A copy does not show whether its original must stay out."""
        self._drop_raw_messages()
        if item.get("type") in _PROMPT_KINDS:
            self.session.ancestors_prompts.append(self._read_prompt(item.get("content", item.get("message")), ""))
            self._copies.append((self._branches[-1], self._turn_start))
            yield Prompt(text="", sender="client")  # the format is known, even if no other prompt follows
            yield ClientNotice(kind="aside")

    def _read_prompt(self, content: object, message_id: str) -> Prompt:
        self._branches.append(Branch())
        prompt = self.make_prompt(content, "")
        if prompt.sender == "client" or not prompt.text:
            return prompt
        # Codex gives copied lines a new time, so prefer the ids.
        self._prompts_in_turn += 1
        if len(self._turn_id) >= UNIQUE_ID_CHARS:
            prompt.key = f"{self._turn_id} {self._prompts_in_turn}"
        elif len(message_id) < UNIQUE_ID_CHARS and self._header_id:
            prompt.key = f"{self._header_id} {self.read_stored_time()} {self._prompts_in_turn}"
        else:
            prompt.key = self.make_key(message_id)
        return prompt

    def _read_raw_message(self, message: Line) -> list[TurnStep]:
        if self._has_displayed or message.get("role") not in ("user", "assistant"):
            return []
        step = self._read_prompt(message.get("content"), "") if message["role"] == "user" else _read_answer(message)
        self._raw_messages.append(step)
        return [step]

    def _drop_raw_messages(self) -> None:
        if not self._has_displayed:
            self._has_displayed = True
            self._prompts_in_turn = 0
            del self._branches[1:]
            for step in self._raw_messages:
                step.text = ""

    def _read_goal(self, goal: Line) -> Iterator[Prompt]:
        """Yield a new objective. Codex repeats the goal whenever its status or its cost changes."""
        objective = get_text(goal, "objective")
        identity = f"{get_text(goal, 'threadId')} {goal.get('createdAt')} {objective}"
        if objective and identity != self._goal:
            self._goal = identity
            self._drop_raw_messages()
            prompt = self.make_prompt(objective, f"goal {identity}")
            prompt.is_goal = True
            yield prompt

    def _read_call(self, event: Line) -> TurnStep:
        arguments = event.get("input") or event.get("arguments")
        if isinstance(arguments, str) and arguments.startswith("{"):
            arguments = decode_object(arguments) or arguments
        call = make_call(get_text(event, "call_id"), get_text(event, "name"), arguments)
        if call.tool == _QUESTION_TOOL:
            self._questions[call.id] = list_objects(call.arguments.get("questions"))
        return call

    def _read_result(self, event: Line) -> Iterator[TurnStep]:
        call = get_text(event, "call_id")
        output = "\n".join(list_texts(event.get("output")))
        yield ToolResult(call=call, output=output, has_failed=_FAILURE().search(output) is not None)
        if questions := self._questions.pop(call, None):
            by_id = get_object(decode_object(output), "answers")
            answers = {}
            for question in questions:
                parts = list_texts(get_object(by_id, get_text(question, "id")).get("answers"))
                answer = ", ".join(part.removeprefix(_NOTE) for part in parts)
                is_secret = answer and question.get("isSecret")
                answers[get_text(question, "question")] = f"<private>{answer}</private>" if is_secret else answer
            own_words = [remove_options(answer, questions) for answer in answers.values()]
            yield from self.make_reply(self.make_key(call), answers, own_words)

    @staticmethod
    def list_transcripts(client_folders: Mapping[str, Path], list_folder: ListFolder) -> Iterator[TranscriptGroup]:
        paths = _list_rollouts([client_folders["codex"] / name for name in _FOLDERS], list_folder)
        # The other files of a session are read with its latest one.
        latest = {_read_ids(path)[0] or path: path for path in sorted(paths, key=_rank_file)}
        yield TranscriptGroup(list(latest.values()))

    @staticmethod
    def find_moved(path: Path, list_folder: ListFolder) -> Path | None:
        """Codex archives, restores and compresses files without changing their ids."""
        ids = _read_ids(path)
        return next((other for other in _list_related(path, ids[0], list_folder) if _read_ids(other) == ids), None)

    @staticmethod
    def find_session(path: Path, session_id: str, list_folder: ListFolder) -> list[Path]:
        return _list_related(path, session_id, list_folder)

    @staticmethod
    def list_files(path: Path, list_folder: ListFolder) -> list[SessionPart]:
        session = _read_ids(path)[0]
        own = _list_related(path, session, list_folder) if session else []
        latest = max([path, *own], key=_rank_file)
        chain = [SessionPart(latest)]
        while base := _read_base(chain[0].path):
            file_id = get_text(base, "thread_id")
            earlier = [other for other in _list_related(path, file_id, list_folder) if _read_ids(other)[1] == file_id]
            end = base.get("end_byte_offset")
            if not earlier or not isinstance(end, int) or any(file.path == earlier[0] for file in chain):
                chain.insert(0, SessionPart(None))
                break
            owner = _read_ids(earlier[0])[0]
            chain.insert(0, SessionPart(earlier[0], end, "" if owner == session else owner))
        # A later edit can go back past whole files. They come first, so that every answer counts as later than
        # their private text.
        in_chain = {_read_ids(file.path) for file in chain if file.path}
        skipped = [SessionPart(other, 0) for other in sorted(own, key=_rank_file) if _read_ids(other) not in in_chain]
        return [*skipped, *chain] if len(chain) > 1 or skipped else []

    def list_subagent_changes(self, path: Path, list_folder: ListFolder) -> Iterator[WrittenFiles]:
        for subagent in self._subagents:
            for file in _list_related(path, subagent, list_folder):
                change = WrittenFiles(paths=[])
                for line in lines.search_lines(file, (b'"FileChange"',)):
                    change.time = change.time or get_text(line, "timestamp")
                    change.paths += get_object(get_object(get_object(line, "payload"), "item"), "changes")
                yield change


def _read_answer(message: Line) -> AgentAnswer:
    answer = AgentAnswer(text=join_text(message.get("content", message.get("message"))))
    if message.get("phase") == "commentary" or not answer.text:
        answer.kind = "remark"
    elif message.get("phase") == "final_answer":
        answer.kind = "final"
    return answer


def _read_ids(path: Path) -> tuple[str, str]:
    """Return the id of a file's session and its own id. They are empty if Codex did not name the file."""
    name = _NAME().fullmatch(path.name)
    return (name[1], name[2] or name[1]) if name else ("", "")


def _rank_file(path: Path) -> tuple[bool, str]:
    session, file = _read_ids(path)
    return session != file, file


def _read_base(path: Path | None) -> Line:
    """Return the reference to the earlier file that a file continues, if it does."""
    if path is None or path.suffix == ".json":
        return {}
    return get_object(get_object(next(lines.read_lines(path), {}), "payload"), "history_base")


def _find_root(path: Path) -> Path | None:
    folders = path.absolute().parents[: _FOLDER_DEPTH + 1]
    return next((folder.parent for folder in folders if folder.name in _FOLDERS), None)


def _list_related(path: Path, wanted_id: str, list_folder: ListFolder) -> list[Path]:
    """List the files with an id in their name, in the Codex folder that has `path`, or else next to it."""
    if not wanted_id:
        return []
    if root := _find_root(path):
        paths = _list_rollouts([root / name for name in _FOLDERS], list_folder, wanted_id)
    else:
        paths = [other for other in list_folder(path.parent, "*") if wanted_id in other.name]
    return [other for other in paths if wanted_id in _read_ids(other)]


def _list_rollouts(folders: list[Path], list_folder: ListFolder, wanted_id: str = "") -> list[Path]:
    rollouts = []
    for _ in range(_FOLDER_DEPTH + 1):
        paths = [path for folder in folders for path in list_folder(folder, "*")]
        rollouts += [path for path in paths if wanted_id in path.name and path.name.endswith((".jsonl", ".jsonl.zst"))]
        folders = [path for path in paths if ".jsonl" not in path.name]
    return rollouts
