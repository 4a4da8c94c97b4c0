"""The work of a session's surviving turns: its prompts, files, commits, tests and answers."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from cortex.base import times
from cortex.documents.formats.json_fields import get_text, list_texts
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
    read_command,
)
from cortex.sessions.transcripts.outcomes import find_lessons, is_test_command, read_test_result
from cortex.sessions.transcripts.progress import SessionProgress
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
