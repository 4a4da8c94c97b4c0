"""The work of a session's surviving turns: its prompts, files, commits, tests and answers."""

import re
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.documents.formats.json_fields import get_text, list_objects, list_texts
from cortex.documents.formats.private_text import (
    is_interruption,
    read_command_name,
    split_private,
    strip_client_text,
)
from cortex.errors import Invalid
from cortex.sessions.opening import OpenedSession
from cortex.sessions.transcripts.clients.adapter import CLIENT_MESSAGES
from cortex.sessions.transcripts.model import (
    PATH_ARGUMENTS,
    SCRIPT_TOOL,
    WRITING_TOOL,
    AgentAnswer,
    ClientNotice,
    Prompt,
    ToolCall,
    ToolResult,
    TurnStep,
    WrittenFiles,
    iter_steps,
    list_patched_files,
    list_script_calls,
    read_command,
)
from cortex.sessions.transcripts.outcomes import find_lessons, is_test_command, read_test_result
from cortex.sessions.transcripts.screen import SessionScreen

# Only the start of each text counts.
HOOK_TEXT_CHARS = 16 << 10

# Git's summary of a commit: branch, hash and subject. A repository's files and hooks can print such a line too, so it
# counts only in the output of a committing command. That command must also contain the subject, or run only git and
# print this line last.
_COMMIT = re.compile(r"^\[[^\]\n]{1,200} ([0-9a-f]{7,40})\] (.{1,500})$", re.MULTILINE)
_COMMITTING = re.compile("commit|cherry-pick|revert")
_ONLY_COMMITTING = re.compile(
    r"(?:\s*(?:cd|git (?:-C \S+ )?(?:add|rm|mv|commit|cherry-pick|revert|push))\b(?:>&|[^;&|\n])*+"
    r"(?:\| *(?:tail|head)(?: -[\w=-]+| \d+)*+ *)?(?:[;&|\n]++|\Z))++\Z"
)
_COMMITS = re.compile(r"\bgit (?:-C \S+ )?(commit|cherry-pick|revert)\b((?:>&|[^;&|\n])*+)")
_QUIET_COMMIT = re.compile(
    r"(?:^|&& |; )git commit(?=(?: -[\w-]+){0,4} (?:-[a-z]*q|--quiet))(?: -[\w-]+){0,4} -[a-z]*m"
    r""" (["'])(?:\$\(cat <<'?\w+'?\n)?((?:(?!\1).){1,500})"""
)

# Claude Code writes this answer itself, and its hook events do not say so.
_NO_RESPONSE = "No response requested."
# Tools that do not count as work on the project: tool search, and Cortex's tools except store and revise.
_IGNORED_TOOLS = re.compile(r"cortex(?!.*(?:store|revise))|tool_?search", re.IGNORECASE)
# A note in the default memory folder of Claude Code or Codex.
_MEMORY_FILE = re.compile(r"/projects/(?:[A-Za-z]-)?-[^/]*/memory/|/\.codex/memories(?:_v2)?/")

ACTIONS_MAX = 6
# The end of an output has the error. This is longer than any credential, so the part that is shown has no piece of one.
_OUTPUT_CHARS = 16 << 10
_ACTION_CHARS = 16 << 10
# Claude Code assigns the id of a task, and names it only in the result.
_CREATED_TASK = re.compile(r"#(\d+)")
_WORD = re.compile(r"""[^\s"'=<>|;&()]+""")
_OPEN = ("pending", "in_progress", "in-progress", "not-started", "blocked")


class PlanStep(NamedTuple):
    text: str
    status: str


class CallFailure(NamedTuple):
    """A call that failed. `number` counts the session's calls up to it."""

    action: str
    output: str
    number: int


class SessionProgress:
    """The state of the work. `actions` and `failure` belong to the latest turn that called a tool."""

    def __init__(self) -> None:
        self.actions: deque[str] = deque(maxlen=ACTIONS_MAX)
        self.calls = 0
        # The text that the last call inserted, if it was an edit.
        self.last_edit = ""
        # The last call that failed, unless the same call has succeeded since.
        self.failure: CallFailure | None = None
        self._steps: dict[str, PlanStep] = {}
        self._running: dict[str, str] = {}
        self._created: dict[str, str] = {}
        self._is_new_turn = False
        self._is_plan_current = False

    def list_open_steps(self) -> list[PlanStep]:
        return [step for step in self._steps.values() if step.status in _OPEN]

    def has_steps_left(self) -> bool:
        """Check whether the latest work followed a plan and never reached its last step.

        Models often forget to tick off a step, and leave a plan behind when the user moves on.
        """
        statuses = [step.status for step in self._steps.values() if step.status in (*_OPEN, "completed")]
        return self._is_plan_current and statuses[-1:] in (["pending"], ["not-started"])

    def begin_turn(self) -> None:
        self._is_new_turn = True

    def add_call(self, call: str, tool: str, arguments: Mapping[str, Any]) -> None:
        if tool == SCRIPT_TOOL and (script := get_text(arguments, "")):
            for inner_tool, inner_arguments in list_script_calls(script[:_ACTION_CHARS]):
                self.add_call("", inner_tool, inner_arguments)  # The script succeeds even if this call fails.
            return
        if self._is_new_turn:
            self.actions.clear()
            self.failure = None
            self._is_new_turn = self._is_plan_current = False
        if self._update_plan(call, tool, arguments):
            self._is_plan_current = True
            return
        action = self._running[call] = _describe_call(tool, arguments)
        is_repeated = bool(self.actions) and self.actions[-1] == action
        if not is_repeated:
            self.actions.append(action)
        if call or not is_repeated:  # Codex reports a command a second time, without an id.
            self.calls += 1
        self.last_edit = get_text(arguments, "new_string", "new_str")[:_ACTION_CHARS]
        names = (word.replace("\\", "/") for word in _WORD.findall(action) if "." in word or "/" in word)
        if secret := next(filter(is_secret_file, names), None):
            # The call's text and output may have the file's content, which no pattern recognizes.
            self.actions[-1] = f"{tool} (uses the secrets file {secret})"
            self.last_edit = ""
            del self._running[call]

    def finish_call(self, call: str, output: str, *, failed: bool) -> None:
        if (subject := self._created.pop(call, None)) and (number := _CREATED_TASK.search(output)):
            self._steps[number[1]] = PlanStep(subject, "pending")
        action = self._running.pop(call, None)
        if action and failed:
            self.failure = CallFailure(action, output[-_OUTPUT_CHARS:], self.calls)
            self.last_edit = ""
        elif self.failure and self.failure.action == action:
            self.failure = None

    def _update_plan(self, call: str, tool: str, arguments: Mapping[str, Any]) -> bool:
        """Apply a call to the plan, and return whether it was about the plan."""
        if tool == "TaskCreate":
            self._created[call] = get_text(arguments, "subject")
        elif tool == "TaskUpdate":
            self._update_step(str(arguments.get("taskId")), arguments)
        elif isinstance(steps := arguments.get("todos", arguments.get("todoList", arguments.get("plan"))), list):
            if not arguments.get("merge"):
                self._steps = {}
            for place, step in enumerate(list_objects(steps)):
                self._update_step(str(step.get("id", place)), step)
        else:
            return False
        return True

    def _update_step(self, step_id: str, change: Mapping[str, Any]) -> None:
        before = self._steps.get(step_id, PlanStep("", "pending"))
        names = ("subject",) if "taskId" in change else ("content", "step", "title", "description")
        if text := get_text(change, *names) or before.text:
            self._steps[step_id] = PlanStep(text, get_text(change, "status") or before.status)


def _describe_call(tool: str, arguments: Mapping[str, Any]) -> str:
    subject = (
        " ".join(list_patched_files(arguments))
        or read_command(arguments)
        or get_text(arguments, "pattern", *PATH_ARGUMENTS, "description", "query", "url", "skill")
    )
    return f"{tool} {subject[:_ACTION_CHARS]}".strip()


@dataclass
class SessionTurn:
    """A prompt and what followed it. `answer` is the last message, and `explanations` are those with a lesson.

    `at` is the time of the answer, if the transcript has times. `plan` is one that the model proposed for approval.
    """

    # The id of the turn that began it.
    id: str = ""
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

    The texts of tools are not screened yet. `known` is true if the prompts came from a transcript,
    and `looked` if tools were used. `notes` are the texts that the model wrote to its client's own memory.
    """

    screen: SessionScreen = field(default_factory=SessionScreen)
    prompts: list[str] = field(default_factory=list)
    # The user's replies in dialogs, with their questions.
    replies: list[str] = field(default_factory=list)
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

    def add_step(self, step: TurnStep) -> None:
        self._timestamp = step.time or self._timestamp
        if isinstance(step, Prompt) and step.is_reply:
            self.replies.append(split_private(step.text)[0][:HOOK_TEXT_CHARS])
        elif isinstance(step, Prompt):
            self._add_prompt(step)
        elif isinstance(step, AgentAnswer):
            self.add_answer(step.text)
        elif isinstance(step, ToolCall):
            self._add_call(step.id, step.tool, step.arguments)
        elif isinstance(step, ToolResult):
            self._finish_call(step)
        elif isinstance(step, WrittenFiles):
            self._add_files(step.paths)
            if step.call is not None and not (step.call and step.call in self._testing):  # a script made this change
                self.progress.add_call("", "apply_patch", {"path": " ".join(step.paths)})
        elif isinstance(step, ClientNotice) and step.text:
            self.client_answer = step.text.strip()

    def _add_prompt(self, prompt: Prompt) -> None:
        text = split_private(prompt.text)[0]
        plain = strip_client_text(text[:HOOK_TEXT_CHARS])
        if (not plain and is_interruption(text)) or plain.startswith(CLIENT_MESSAGES):
            return
        if prompt.sender == "client":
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
        if answer not in ("", turn.answer, _NO_RESPONSE, self.client_answer):
            turn.longest_remark = max(turn.answer, turn.longest_remark, key=len)
            turn.answer, turn.at = answer, self.read_time()
            turn.calls_before_answer = self.progress.calls
            turn.is_unfinished = False
            if find_lessons(answer):
                turn.explanations.append(answer)

    def read_time(self) -> str | None:
        try:
            return min(times.to_stored(self._timestamp), times.now())
        except Invalid:
            return None

    def _add_call(self, call: str, tool: str, arguments: Mapping[str, Any]) -> None:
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
            self._add_files([path])
        self._add_files(list_patched_files(arguments))
        command = read_command(arguments)
        self.committing[call] = command if "git" in command and _COMMITTING.search(command) else ""
        self._testing[call] = is_test_command(command[:HOOK_TEXT_CHARS])

    def _add_files(self, paths: Iterable[str]) -> None:
        """Record written files, which invalidate earlier test results."""
        for path in paths:
            self.files[path] = self.turns[-1].files[path] = self.tests_passed = None

    def _finish_call(self, result: ToolResult) -> None:
        """Record the end of a call. Drop a failed write. If a commit printed no subject, take it from the command."""
        call = result.call
        texts = list_texts(result.output)
        for text in texts:
            self._add_output(call, text)
        output = "\n".join(texts)
        # A pipe can hide the exit status of tests.
        has_failed_tests = self._testing.get(call, False) and read_test_result(output) is False
        if not result.is_rejected:
            self.progress.finish_call(call, output, failed=result.has_failed or has_failed_tests)
        path = self._writing.pop(call, "")
        if result.has_failed:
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


def add_session(log: SessionLog, session: OpenedSession) -> None:
    """Append the turns of an opened session."""
    log.screen.add_screen(session.screen)
    for turn in session.turns:
        for step in iter_steps([turn]):
            log.add_step(step)
            log.turns[-1].id = log.turns[-1].id or turn.id
    log.known |= not session.is_reported and any((turn.original or turn).prompt for turn in session.turns)
