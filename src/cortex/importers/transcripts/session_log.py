"""Parsing of a client's session transcript. No client documents or guarantees its format.

Each line is a JSON object. Anything unrecognized is skipped, which only makes the result less complete.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from cortex.base import times
from cortex.base.surrogates import replace_lone_surrogates
from cortex.base.system.files import read_up_to
from cortex.errors import Invalid
from cortex.importers.transcripts.messages import (
    INTERRUPTED,
    NO_RESPONSE,
    REJECTED,
    find_message,
    get_text,
    list_objects,
    list_tool_calls,
)
from cortex.importers.transcripts.outcomes import find_lessons, is_test_command, read_test_result
from cortex.importers.transcripts.private_text import (
    CLIENT_MESSAGES,
    read_command_name,
    split_private,
    strip_client_text,
)
from cortex.importers.transcripts.progress import SessionProgress
from cortex.importers.transcripts.tool_calls import PATCHED_FILE, PATH_ARGUMENTS, WRITING_TOOL, read_command

# A transcript may have 100 MB, so only its beginning and end are read, and only the start of each text.
HOOK_TRANSCRIPT_BYTES_MAX = 16 << 20
HOOK_TRANSCRIPT_HEAD_BYTES = 256 << 10
HOOK_TEXT_CHARS = 16 << 10

# Git's summary of a commit: branch, hash and subject. A repository's files and hooks can print such a line too, so it
# counts only in the output of a committing command. That command must also contain the subject, or run only git and
# print this line last.
_COMMIT = re.compile(r"^\[[^\]\n]{1,200} ([0-9a-f]{7,40})\] (.{1,500})$", re.MULTILINE)
_COMMITTING = re.compile("commit|cherry-pick|revert")
_ONLY_COMMITTING = re.compile(
    r"(?:\s*(?:cd|git (?:-C \S+ )?(?:add|rm|mv|commit|cherry-pick|revert|push))\b(?:>&|[^;&|\n]|(?!))*+"
    r"(?:\| *(?:tail|head)(?: -[\w=-]+| \d+|(?!))*+ *)?(?:[;&|\n]++|\Z)|(?!))++\Z"
)
_COMMITS = re.compile(r"\bgit (?:-C \S+ )?(commit|cherry-pick|revert)\b((?:>&|[^;&|\n]|(?!))*+)")
_QUIET_COMMIT = re.compile(
    r"(?:^|&& |; )git commit(?=(?: -[\w-]+){0,4} (?:-[a-z]*q|--quiet))(?: -[\w-]+){0,4} -[a-z]*m"
    r""" (["'])(?:\$\(cat <<'?\w+'?\n)?((?:(?!\1).){1,500})"""
)

_PRIVATE_TAG = re.compile(rb"(?:<|\\u003c)[\s/]*private", re.IGNORECASE)
# Tools that do not count as work on the project: tool search, and Cortex's tools except store and revise.
_IGNORED_TOOLS = re.compile(r"cortex(?!.*(?:store|revise))|tool_?search", re.IGNORECASE)
# A note in the default memory folder of Claude Code or Codex.
_MEMORY_FILE = re.compile(r"/projects/(?:[A-Za-z]-)?-[^/]*/memory/|/\.codex/memories(?:_v2)?/")

# Codex reports a command's exit code in the first lines of its output, or at the end of a JSON result.
_CODEX_FAILURE = re.compile(
    r'(?ms)\A(?:(?!^Output:).){0,2000}?^(?:Process exited with code|Exit code:) -?[1-9]|"metadata":\{"exit_code":[1-9]'
)
# Gemini CLI calls every command a success, and names the exit code after the output.
_GEMINI_FAILURE = re.compile(r"(?m)^Exit Code: -?[1-9]\d*\n(?:Signal|Background PIDs|Process Group PGID): ")

_Line: TypeAlias = Mapping[str, Any]


@dataclass
class SessionTurn:
    """A prompt and what followed it. `answer` is the last message, and `explanations` are those with a lesson.

    `at` is the time of the answer, if the transcript has times. `plan` is one that the model proposed for approval.
    """

    prompt: str = ""
    answer: str = ""
    explanations: list[str] = field(default_factory=list)
    at: str | None = None
    looked: bool = False
    files: dict[str, None] = field(default_factory=dict)
    committed: bool = False
    # The hash of the turn's first commit, if git printed it.
    commit: str = ""
    plan: str = ""
    # The name of a slash command without arguments, which leaves no prompt.
    command: str = ""
    # The longest message before the answer, and the number of the session's tool calls before the answer.
    longest_remark: str = ""
    calls_before_answer: int = 0
    # True if a tool call followed the answer, which then only announced the next step.
    is_unfinished: bool = False

    @property
    def wrote(self) -> bool:
        return bool(self.files)


@dataclass
class SessionLog:
    """A session's prompts, written files, commits (hash and subject) and answers.

    `private` are the parts of prompts that must not be stored. `known` is true if the prompts came from a transcript,
    and `looked` if tools were used. `notes` are the texts that the model wrote to its client's own memory.
    """

    prompts: list[str] = field(default_factory=list)
    private: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    files: dict[str, None] = field(default_factory=dict)
    commits: dict[str, str] = field(default_factory=dict)
    quiet_commits: dict[str, None] = field(default_factory=dict)
    turns: list[SessionTurn] = field(default_factory=lambda: [SessionTurn()])
    progress: SessionProgress = field(default_factory=SessionProgress)
    # The last answer that the client wrote itself, such as an error. A hook event reports it as the model's.
    client_answer: str = ""
    known: bool = False
    looked: bool = False
    # The result of the last test run, or None if a file was written since.
    tests_passed: bool | None = None
    # The committing command of each tool call, by call id. If a client has no call ids, only the last is kept.
    committing: dict[str, str] = field(default_factory=dict)
    # Maps a call id to the file that the call will write for the first time, if it succeeds.
    _writing: dict[str, str] = field(default_factory=dict)
    # Maps a call id to whether the call runs tests.
    _testing: dict[str, bool] = field(default_factory=dict)
    # The most recent timestamp seen in the transcript.
    _timestamp: str = ""

    def add_prompt(self, text: str) -> None:
        text, private = split_private(text)
        if private.strip():
            self.private.append(private)
        plain = strip_client_text(text[:HOOK_TEXT_CHARS])
        if (not plain and text.lstrip().startswith(INTERRUPTED)) or plain.startswith(CLIENT_MESSAGES):
            return
        if text.lstrip().startswith(CLIENT_MESSAGES):
            plain = ""  # A notification may have plain text after its element.
        if plain and plain not in self.prompts[-1:]:
            self.prompts.append(plain)
        # A slash command or a repeated "go on" also begins a turn.
        if self.turns[-1].answer:
            self.turns.append(SessionTurn())
            self.progress.begin_turn()
        self.turns[-1].prompt = max(self.turns[-1].prompt, plain, key=len)
        if not self.turns[-1].looked:
            self.turns[-1].command = read_command_name(text) or self.turns[-1].command

    def add_answer(self, text: str) -> None:
        turn = self.turns[-1]
        answer = text.strip()[:HOOK_TEXT_CHARS]
        if answer not in ("", turn.answer, NO_RESPONSE, self.client_answer):
            turn.longest_remark = max(turn.answer, turn.longest_remark, key=len)
            turn.answer, turn.at = answer, self.read_time()
            turn.calls_before_answer = self.progress.calls
            turn.is_unfinished = False
            if find_lessons(answer):
                turn.explanations.append(answer)

    def note_time(self, timestamp: str) -> None:
        self._timestamp = timestamp or self._timestamp

    def read_time(self) -> str | None:
        try:
            return min(times.to_stored(self._timestamp), times.now())
        except Invalid:
            return None

    def add_call(self, call: str, tool: str, arguments: Any) -> None:
        if not isinstance(arguments, Mapping):
            arguments = {"": arguments}
        if _MEMORY_FILE.search(get_text(arguments, *PATH_ARGUMENTS).replace("\\", "/")):
            self.notes.append(get_text(arguments, "content", "new_string")[:HOOK_TEXT_CHARS])
            return  # a private note, not work on the project
        if not _IGNORED_TOOLS.search(tool):
            self.looked = self.turns[-1].looked = True
            self.turns[-1].is_unfinished = True
            self.progress.add_call(call, tool, arguments)
        if plan := get_text(arguments, "plan"):
            self.turns[-1].plan = plan[:HOOK_TEXT_CHARS]
        if WRITING_TOOL.search(tool) and (path := get_text(arguments, *PATH_ARGUMENTS)):
            if path not in self.files:
                self._writing[call] = path
            else:  # this call may succeed even if the first one fails
                self._writing = {other: name for other, name in self._writing.items() if name != path}
            self.add_files([path])
        for text in arguments.values():
            if isinstance(text, str):
                self.add_files(PATCHED_FILE.findall(text))
        command = read_command(arguments)
        self.committing[call] = command if "git" in command and _COMMITTING.search(command) else ""
        self._testing[call] = is_test_command(command[:HOOK_TEXT_CHARS])

    def has_call(self, call: str) -> bool:
        return bool(call) and call in self._testing

    def add_files(self, paths: Iterable[str]) -> None:
        """Record written files, which invalidate earlier test results."""
        for path in paths:
            self.files[path] = self.turns[-1].files[path] = self.tests_passed = None

    def finish_call(self, call: str, result: object, *, failed: bool) -> None:
        """Record the end of a call. Drop a failed write. If a commit printed no subject, take it from the command."""
        texts = list(_list_texts(result))
        for text in texts:
            self._add_output(call, text)
        output = "\n".join(texts)
        # A pipe can hide the exit status of tests.
        has_failed_tests = self._testing.get(call, False) and read_test_result(output) is False
        if not output.startswith(REJECTED):
            self.progress.finish_call(call, output, failed=failed or has_failed_tests)
        path = self._writing.pop(call, "")
        if failed:
            self.files.pop(path, None)
            self.turns[-1].files.pop(path, None)
        elif quiet := _QUIET_COMMIT.search(self.committing.get(call, "")):
            self.quiet_commits[quiet[2]] = None
            self.turns[-1].committed = True

    def _add_output(self, call: str, output: str) -> None:
        if (command := self.committing.get(call)) and (commits := _find_commits(command, output)):
            self.commits |= commits
            turn = self.turns[-1]
            turn.committed = True
            turn.commit = turn.commit or next(iter(commits))
        if self._testing.get(call) and (passed := read_test_result(output)) is not None:
            self.tests_passed = passed


def _list_texts(result: object) -> Iterator[str]:
    """Yield the texts in a tool's result, which each client nests differently."""
    if isinstance(result, str):
        yield result
    elif isinstance(result, Mapping):
        yield from _list_texts([part for name, part in result.items() if name not in ("type", "id", "name", "data")])
    elif isinstance(result, list):
        for part in result:
            yield from _list_texts(part)


def _find_commits(command: str, output: str) -> dict[str, str]:
    reported = _COMMIT.findall(output)
    messages = _list_possible_messages(command)
    written = {digest: message for digest, message in reported if message.replace("\\", "").strip() in messages}
    others = [one for one in reported if one[0] not in written] if _ONLY_COMMITTING.match(command) else []
    more = max(0, _count_commits(command) - len(written))
    return written | dict(others[-more:] if more else ())


def _count_commits(command: str) -> int:
    """Count a command's commits: one per `git commit`, and one per argument of cherry-pick or revert."""
    count = 0
    for kind, rest in _COMMITS.findall(command):
        count += 1 if kind == "commit" else sum(not word.startswith("-") for word in rest.split())
    return count


def _list_possible_messages(command: str) -> set[str]:
    """Return everything in a command that could be a commit message: each quoted text, line and word."""
    keyword = _COMMITTING.search(command)
    # Protect escaped quotes, as in `-m "Say \"no\""` and `-m 'It'\''s done'`.
    arguments = command[keyword.end() if keyword else 0 :].replace("'\\''", "\0").replace('\\"', "\1").replace("\\", "")
    parts = {part for sign in ("'", '"', "\n", " ") for part in arguments.split(sign)}
    return {part.replace("\0", "'").replace("\1", '"').strip() for part in parts}


def read(path: Path, log: SessionLog | None = None, *, since: float | None = None) -> SessionLog:
    """Parse a transcript into a new log, or append it to `log`. An unreadable one raises OSError.

    With the Unix time `since`, skip the lines that are not known to be later.
    """
    log = log or SessionLog()
    if not path.is_file():
        return log  # clients send a transcript path even for sessions that they do not save
    for line in _read_lines(path):
        # A line may be truncated because the client is still writing it, or be nested too deeply.
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            entry = msgspec.json.decode(replace_lone_surrogates(line))
            if isinstance(entry, Mapping) and (since is None or _is_later(entry, since)):
                _parse_line(entry, log)
    log.known = bool(log.prompts or log.private)
    return log


def _is_later(line: _Line, since: float) -> bool:
    try:
        return times.parse(times.to_stored(get_text(line, "timestamp"))).timestamp() >= since
    except Invalid:
        return False


def _read_lines(path: Path) -> Iterator[bytes]:
    """Yield a file's lines. In the middle of a very long file, skip all lines without private text."""
    with path.open("rb") as file:
        left_out = path.stat().st_size - HOOK_TRANSCRIPT_BYTES_MAX
        if left_out > 0:
            yield from file.read(HOOK_TRANSCRIPT_HEAD_BYTES).split(b"\n")[:-1]
            while file.tell() < left_out + HOOK_TRANSCRIPT_HEAD_BYTES and (line := file.readline()):
                if b"private" in line.lower() and _PRIVATE_TAG.search(line):
                    yield line  # this private text may be quoted near the end
        yield from read_up_to(file, HOOK_TRANSCRIPT_BYTES_MAX).split(b"\n")


def _parse_line(line: _Line, log: SessionLog) -> None:
    log.note_time(get_text(line, "timestamp"))
    message = find_message(line)
    if message is not None and not (message.aside or message.raw):
        _parse_message(message.role, message.content, log)
    elif message is not None and message.aside and message.role == "assistant" and not line.get("isSidechain"):
        log.client_answer = "\n".join(get_text(part, "text") for part in list_objects(message.content)).strip()
    if isinstance(payload := line.get("payload"), Mapping):
        _parse_codex_payload(line, payload, log)
    elif line.get("type") == "gemini":
        for call in list_objects(line.get("toolCalls")):
            _parse_gemini_call(call, log)
    elif isinstance(data := line.get("data"), Mapping):
        _parse_copilot_event(line, data, log)


def _parse_gemini_call(call: _Line, log: SessionLog) -> None:
    """Record a call. Gemini CLI repeats all calls of a message whenever the status of one changes."""
    call_id = get_text(call, "id")
    if not log.has_call(call_id):
        log.add_call(call_id, get_text(call, "name"), call.get("args"))
    failed = call.get("status") in ("error", "cancelled")
    if failed or call.get("result") is not None:
        failed = failed or any(map(_GEMINI_FAILURE.search, _list_texts(call.get("result"))))
        log.finish_call(call_id, call.get("result"), failed=failed)


def _parse_copilot_event(line: _Line, data: _Line, log: SessionLog) -> None:
    kind = line.get("type")
    text = get_text(data, "content")
    call = get_text(data, "toolCallId")
    # Skills, subagents and the autopilot write messages too.
    is_own = data.get("source") in (None, "user") and not (line.get("agentId") or data.get("isAutopilotContinuation"))
    if kind == "user.message" and is_own:
        log.add_prompt(text)
    elif kind == "assistant.message" and text and is_own:
        log.add_answer(text)
    elif kind == "tool.execution_start":
        log.add_call(call, get_text(data, "toolName"), data.get("arguments"))
    elif kind == "tool.execution_complete":
        shell = data.get("shellExecution")
        failed = data.get("success") is False or (isinstance(shell, Mapping) and bool(shell.get("exitCode")))
        log.finish_call(call, data.get("result", data.get("error")), failed=failed)


def _parse_message(role: object, content: object, log: SessionLog) -> None:
    add_text = log.add_prompt if role == "user" else log.add_answer
    if isinstance(content, str):
        add_text(content)
    for part in list_objects(content):
        if part.get("type") == "tool_use":
            log.add_call(get_text(part, "id"), get_text(part, "name"), part.get("input"))
        elif part.get("type") == "tool_result":
            log.finish_call(get_text(part, "tool_use_id"), part.get("content"), failed=part.get("is_error") is True)
        elif text := get_text(part, "text"):
            add_text(text)


def _parse_codex_payload(line: _Line, payload: _Line, log: SessionLog) -> None:
    call = get_text(payload, "call_id")
    item = payload.get("item")
    for _, tool, arguments in list_tool_calls(line):
        log.add_call(call, tool, arguments)
    if get_text(payload, "type").endswith("_call_output"):
        output = "\n".join(_list_texts(payload.get("output")))
        log.finish_call(call, output, failed=_CODEX_FAILURE.search(output) is not None)
    elif payload.get("type") == "item_completed" and isinstance(item, Mapping):
        if item.get("type") == "FileChange" and isinstance(item.get("changes"), Mapping):
            log.add_files(map(str, item["changes"]))
            if not log.has_call(get_text(item, "id")):  # a script made this change
                log.progress.add_call("", "apply_patch", {"path": " ".join(item["changes"])})
        elif item.get("type") == "CommandExecution":
            log.add_call("", "exec_command", item)
            log.finish_call("", item.get("aggregated_output"), failed=item.get("exit_code") not in (0, None))
