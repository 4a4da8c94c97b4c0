"""What happened in a session, read from the file in which its host keeps it. No host promises a form of it.

Each line is a JSON object. What is not understood is passed over: then less is known of the session.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from cortex.base import times
from cortex.errors import Invalid
from cortex.importers.transcripts.messages import INTERRUPTED, find_message, list_objects
from cortex.importers.transcripts.outcomes import find_lessons, read_test_result, runs_tests
from cortex.importers.transcripts.private_text import split_private, strip_client_text
from cortex.integrations.hooks.edits import PATCHED_FILE, PATH_ARGUMENTS, WRITING_TOOL
from cortex.integrations.hooks.events import text_of

# What is read of a transcript, which may have 100 MB: its beginning and its end, and the beginning of a text in it.
HOOK_TRANSCRIPT_BYTES_MAX = 16 << 20
HOOK_TRANSCRIPT_HEAD_BYTES = 256 << 10
HOOK_TEXT_CHARS = 16 << 10

# What git says of a commit: branch, digest and the first line of its message. Files and hooks of a repository can say
# that too, so it counts only behind a command that commits: where that gives this message, or else where it shows
# nothing but what git says, which says this last.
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

_MARKED = re.compile(rb"(?:<|\\u003c)[\s/]*private", re.IGNORECASE)
# Which tools tell nothing of what a session did: ours, but for those that store, and the search for tools.
_OUR_READING = re.compile(r"cortex(?!.*(?:store|revise))|tool_?search", re.IGNORECASE)
# A note in the default memory folder of Claude Code or Codex.
_MEMORY_FILE = re.compile(r"/projects/(?:[A-Za-z]-)?-[^/]*/memory/|/\.codex/memories(?:_v2)?/")

_Line: TypeAlias = Mapping[str, Any]


@dataclass
class SessionTurn:
    """A prompt and what followed. `answer` is the last message, `explanations` are all those that hold a lesson.

    `at` is the time of the answer, if the transcript has times.
    """

    prompt: str = ""
    answer: str = ""
    explanations: list[str] = field(default_factory=list)
    at: str | None = None
    looked: bool = False
    wrote: bool = False
    committed: bool = False


@dataclass
class SessionLog:
    """What was asked, which files were written, what was committed (digest and message), what was answered.

    `private` are the parts of prompts that are not to be kept. `known` says whether a transcript told of
    them, `looked` whether tools were used in it. `notes` are what the model wrote to its client's own memory.
    """

    prompts: list[str] = field(default_factory=list)
    private: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    files: dict[str, None] = field(default_factory=dict)
    commits: dict[str, str] = field(default_factory=dict)
    quiet_commits: dict[str, None] = field(default_factory=dict)
    turns: list[SessionTurn] = field(default_factory=lambda: [SessionTurn()])
    known: bool = False
    looked: bool = False
    # The result of the last run of tests, unless a file was written since.
    tests_passed: bool | None = None
    # The commands that commit, by the calls of tools. Where a host gives these no ids, the last one stands for all.
    committing: dict[str, str] = field(default_factory=dict)
    # By call: the file that it was the first to write, if it succeeds.
    _writing: dict[str, str] = field(default_factory=dict)
    # By call: whether it runs tests.
    _testing: dict[str, bool] = field(default_factory=dict)
    # The time of the last line that had one.
    _timestamp: str = ""

    def asked(self, text: str) -> None:
        """Take in what a person wrote, without what the host added and what is private."""
        text, private = split_private(text)
        if private.strip():
            self.private.append(private)
        plain = strip_client_text(text[:HOOK_TEXT_CHARS])
        if plain.startswith(INTERRUPTED):
            return
        if plain and plain not in self.prompts[-1:]:
            self.prompts.append(plain)
        # A slash command and a second "go on" begin a turn too.
        if self.turns[-1].answer:
            self.turns.append(SessionTurn())
        self.turns[-1].prompt = max(self.turns[-1].prompt, plain, key=len)

    def answered(self, text: str) -> None:
        """Take in what the model said."""
        turn, answer = self.turns[-1], text.strip()[:HOOK_TEXT_CHARS]
        if answer and answer != turn.answer:
            turn.answer, turn.at = answer, self.read_time()
            if find_lessons(answer):
                turn.explanations.append(answer)

    def note_time(self, timestamp: str) -> None:
        """Take in the time of a line."""
        self._timestamp = timestamp or self._timestamp

    def read_time(self) -> str | None:
        """The time of the last line that had one, and never a time in the future."""
        try:
            return min(times.canonical(self._timestamp), times.now())
        except Invalid:
            return None

    def called(self, call: str, tool: str, given: Any) -> None:
        """Take in a call of a tool: some write files, some commit."""
        if not isinstance(given, Mapping):
            given = {"": given}
        if _MEMORY_FILE.search(text_of(given, *PATH_ARGUMENTS).replace("\\", "/")):
            self.notes.append(text_of(given, "content", "new_string")[:HOOK_TEXT_CHARS])
            return  # private, and no work on the project
        if not _OUR_READING.search(tool):
            self.looked = self.turns[-1].looked = True
        if WRITING_TOOL.search(tool) and (path := text_of(given, *PATH_ARGUMENTS)):
            if path not in self.files:
                self._writing[call] = path
            else:  # this call may succeed where the first one fails
                self._writing = {other: name for other, name in self._writing.items() if name != path}
            self.add_files([path])
        for text in given.values():
            if isinstance(text, str):
                self.add_files(PATCHED_FILE.findall(text))
        command = text_of(given, "command")
        self.committing[call] = command if "git" in command and _COMMITTING.search(command) else ""
        self._testing[call] = runs_tests(command[:HOOK_TEXT_CHARS])

    def add_files(self, paths: Iterable[str]) -> None:
        """Take in written files, about which earlier tests say nothing."""
        for path in paths:
            self.files[path] = self.tests_passed = None
            self.turns[-1].wrote = True

    def finish_call(self, call: str, *, failed: bool) -> None:
        """A write that was refused wrote nothing. Of a quiet commit git prints nothing: its command has the message."""
        path = self._writing.pop(call, "")
        if failed:
            self.files.pop(path, None)
        elif quiet := _QUIET_COMMIT.search(self.committing.get(call, "")):
            self.quiet_commits[quiet[2]] = None
            self.turns[-1].committed = True

    def returned(self, call: str, content: object) -> None:
        """Take in what a call gave back: texts, however deep they lie in it."""
        if isinstance(content, str):
            if (command := self.committing.get(call)) and (commits := _committed(command, content)):
                self.commits |= commits
                self.turns[-1].committed = True
            if self._testing.get(call) and (passed := read_test_result(content)) is not None:
                self.tests_passed = passed
        elif isinstance(content, Mapping | list):
            for part in content.values() if isinstance(content, Mapping) else content:
                self.returned(call, part)


def _committed(command: str, output: str) -> dict[str, str]:
    """What a command committed: digests and messages."""
    told = _COMMIT.findall(output)
    given = _messages(command)
    written = {digest: message for digest, message in told if message.replace("\\", "").strip() in given}
    others = [one for one in told if one[0] not in written] if _ONLY_COMMITTING.match(command) else []
    more = max(0, _count(command) - len(written))
    return written | dict(others[-more:] if more else ())


def _count(command: str) -> int:
    """How many commits a command makes: one each, or one for each that it names."""
    made = 0
    for kind, rest in _COMMITS.findall(command):
        made += 1 if kind == "commit" else sum(not word.startswith("-") for word in rest.split())
    return made


def _messages(command: str) -> set[str]:
    """What may be a whole message in a command that commits: each text in quotation marks, each line, each word."""
    begins = _COMMITTING.search(command)
    # As in `-m "Say \"no\""` and `-m 'It'\''s done'`.
    behind = command[begins.end() if begins else 0 :].replace("'\\''", "\0").replace('\\"', "\1").replace("\\", "")
    parts = {part for sign in ("'", '"', "\n", " ") for part in behind.split(sign)}
    return {part.replace("\0", "'").replace("\1", '"').strip() for part in parts}


def read(path: Path) -> SessionLog:
    """What happened by a transcript; nothing where there is none. Raises OSError where it cannot be read."""
    happened = SessionLog()
    if not path.is_file():
        return happened  # hosts name one for sessions that they do not keep, too
    for line in _lines(path):
        # A line may be cut short, since the host is writing it, and nested deeper than anybody means it to be.
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            told = msgspec.json.decode(line)
            if isinstance(told, Mapping):
                _take(told, happened)
    happened.known = bool(happened.prompts or happened.private)
    return happened


def _lines(path: Path) -> Iterator[bytes]:
    """The lines of a file; of a very long one those at its beginning and at its end, and what is private between."""
    with path.open("rb") as file:
        left_out = path.stat().st_size - HOOK_TRANSCRIPT_BYTES_MAX
        if left_out > 0:
            yield from file.read(HOOK_TRANSCRIPT_HEAD_BYTES).split(b"\n")[:-1]
            while file.tell() < left_out + HOOK_TRANSCRIPT_HEAD_BYTES and (line := file.readline()):
                if _MARKED.search(line):
                    yield line  # what is private there may be quoted at the end
        yield from file.read(HOOK_TRANSCRIPT_BYTES_MAX).split(b"\n")


def _take(line: _Line, happened: SessionLog) -> None:
    happened.note_time(text_of(line, "timestamp"))
    message = find_message(line)
    if message is not None and not (message.aside or message.raw):
        _spoken(message.role, message.content, happened)
    if isinstance(payload := line.get("payload"), Mapping):
        _codex(payload, happened)
    elif line.get("type") == "gemini":
        for call in list_objects(line.get("toolCalls")):
            happened.called(text_of(call, "id"), text_of(call, "name"), call.get("args"))
            happened.returned(text_of(call, "id"), call.get("result"))
            if call.get("status") in ("error", "cancelled"):
                happened.finish_call(text_of(call, "id"), failed=True)


def _spoken(who: object, content: object, happened: SessionLog) -> None:
    say = happened.asked if who == "user" else happened.answered
    if isinstance(content, str):
        say(content)
    for part in list_objects(content):
        if part.get("type") == "tool_use":
            happened.called(text_of(part, "id"), text_of(part, "name"), part.get("input"))
        elif part.get("type") == "tool_result":
            happened.returned(text_of(part, "tool_use_id"), part.get("content"))
            happened.finish_call(text_of(part, "tool_use_id"), failed=part.get("is_error") is True)
        elif text := text_of(part, "text"):
            say(text)


def _codex(payload: _Line, happened: SessionLog) -> None:
    item = payload.get("item")
    if payload.get("type") == "item_completed" and isinstance(item, Mapping):
        if item.get("type") == "FileChange" and isinstance(item.get("changes"), Mapping):
            happened.add_files(map(str, item["changes"]))
        elif item.get("type") == "CommandExecution":
            happened.called("", "", {"command": str(item.get("command"))})
            happened.returned("", item.get("aggregated_output"))
    elif payload.get("type") in ("function_call", "custom_tool_call"):
        given = payload.get("input") or payload.get("arguments")
        if isinstance(given, str) and given.startswith("{"):
            given = msgspec.json.decode(given)
        happened.called("", text_of(payload, "name"), given)
