"""An agent session as every client's adapter describes it. Its texts are not screened yet."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Literal

from msgspec import Struct

from cortex.base import times
from cortex.documents.formats.json_fields import get_text
from cortex.errors import Invalid

# The client also writes in the user's name, for example to report that a background task has ended.
type Sender = Literal["person", "script", "client"]
# Why a turn stays out of the memory. Only "rewound" is a guess.
type Reason = Literal["", "off", "forgotten", "paused", "rewound"]

REMOVED = "[…]"

WRITING_TOOL = re.compile("write|edit|replace|patch|create", re.IGNORECASE)
PATH_ARGUMENTS = ("file_path", "notebook_path", "path", "filePath", "target_file")
PATCHED_FILE = re.compile(r"^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.{1,1000})$", re.MULTILINE)
# Codex's newer models have only this tool. Its input is JavaScript that calls the other tools.
SCRIPT_TOOL = "exec"
_SCRIPT_FIELD = re.compile(r"""\b(cmd|step|status)["']?\s*:\s*(["'`])((?:\\.|(?!\2)[^\\]){0,4000})\2""")
_SCRIPT_ESCAPE = re.compile(r"\\(.)")


class Branch(Struct):
    """The steps that a rewind takes back together. Only a later line shows whether it does."""

    is_undone: bool = False
    # Two windows mix their lines in one file. Sorting by this number puts each step back into its turn.
    place: int = 0


class TurnStep(Struct, kw_only=True):
    """One thing that happened. `time` is as the client wrote it, and `where` names the line."""

    time: str = ""
    where: str = ""
    branch: Branch | None = None


class Prompt(TurnStep, kw_only=True):
    """A message in the user's name. Its `text` still has the elements that the client added."""

    text: str
    sender: Sender = "person"
    # The same in every copy of the prompt. `learn` derives its turn ids from it, so it must never change.
    key: str = ""
    # The keys under which the client wrote it again, oldest first.
    copy_keys: tuple[str, ...] = ()
    folder: str = ""
    # True for an answer in a dialog, or for the reason to reject a tool call.
    is_reply: bool = False
    # True if an agent wrote it to pass its work to a new context, as a plan or a summary.
    is_handover: bool = False
    # The user's own part of a reply or a hand-over. An agent wrote the questions and the options.
    own_words: str = ""
    has_image: bool = False
    # True for an objective that the agent pursues over several turns.
    is_goal: bool = False
    # True if it was typed during a turn, and the client recorded only how it was queued.
    is_only_queued: bool = False
    # `open_session` describes its private parts, and says whether it lost a secret.
    private_chars: int = 0
    has_unmatched_tag: bool = False
    is_screened: bool = False


class AgentAnswer(TurnStep, kw_only=True):
    """A message of the agent. A remark comes before a tool call. Some clients do not say which kind it is."""

    text: str
    kind: Literal["final", "remark", "unknown"] = "unknown"
    # True if `open_session` removed a secret, or what may quote private text.
    is_screened: bool = False


class ToolCall(TurnStep, kw_only=True):
    id: str
    tool: str
    arguments: dict[str, Any]


class ToolResult(TurnStep, kw_only=True):
    call: str
    output: object
    has_failed: bool = False
    is_rejected: bool = False


class WrittenFiles(TurnStep, kw_only=True):
    """Files that the client reports as changed. `call` is None if a subagent changed them."""

    paths: list[str]
    call: str | None = None


class ClientNotice(TurnStep, kw_only=True):
    """The client's own report, or a line that is `unreadable`. An `aside`, like a subagent's message, ends nothing."""

    kind: Literal["completion", "error", "interruption", "aside", "unreadable"]
    text: str = ""


class TranscriptTurn(Struct, kw_only=True):
    """A prompt and what followed it. Only the steps before the first prompt, or around a rewind, have no prompt."""

    prompt: Prompt | None
    steps: list[TurnStep]
    is_undone: bool = False
    # The name of its file, if the reader opened that itself.
    file: str = ""
    # The id of the session from whose files a fork has this turn.
    inherited_from: str = ""
    # `open_session` sets the rest. It empties a withheld turn, whose `original` may be compared but never used.
    id: str = ""
    withheld: Reason = ""
    original: TranscriptTurn | None = None


class ParsedSession(Struct, kw_only=True):
    """A session's turns in the order in which they happened, including the undone ones."""

    id: str = ""
    turns: list[TranscriptTurn] = []
    title: str = ""
    began: str = ""
    # The folder in which it began, and the URL of that repository's remote.
    folder: str = ""
    remote: str = ""
    # The sessions from which it was forked, and all their prompts, which only the screen needs.
    parents: set[str] = set()
    ancestors_prompts: list[Prompt] = []
    lacks_ancestor: bool = False
    providers: set[str] = set()
    is_subagent: bool = False
    # These describe the last line that was read.
    time: str = ""
    current_folder: str = ""
    provider: str = ""
    is_scripted: bool = False
    # The lines that could not be read, as far as they are text.
    damaged_lines: list[str] = []
    has_oversized_lines: bool = False
    is_truncated: bool = False
    is_recognized: bool = True
    # True if earlier turns of the session are missing, so that their secrets and private text are unknown.
    lacks_history: bool = False
    # True if the agent got a summary of a conversation that the session's files may not have.
    has_foreign_context: bool = False
    # True if a prompt could not be read. The reader then removes all that the agent wrote after it.
    has_unread_prompt: bool = False
    # If it begins with copies of another client's turns, the original transcript and the start of the last copy.
    copied_from: str = ""
    copied_until: float = 0
    # True if a prompt continues from a line that was not read, or from another branch than the latest.
    has_gap: bool = False
    # True if its only prompt is from a hook's event.
    is_reported: bool = False

    @property
    def rewound_turns(self) -> list[TranscriptTurn]:
        """The originals of an opened session's rewound turns."""
        return [turn.original for turn in self.turns if turn.original and turn.withheld == "rewound"]


def iter_steps(turns: list[TranscriptTurn]) -> Iterator[TurnStep]:
    for turn in turns:
        if turn.prompt is not None:
            yield turn.prompt
        yield from turn.steps


def parse_seconds(time: str) -> float:
    """Return the Unix time of a step, or 0 if it has no valid time."""
    try:
        return times.to_micros(times.to_stored(time)) / 1e6
    except Invalid:
        return 0


def read_command(arguments: Mapping[str, Any]) -> str:
    """Return the shell command of a call. Codex may pass it as a list, which then starts a shell."""
    command = arguments.get("command", arguments.get("cmd"))
    if not isinstance(command, list):
        return command if isinstance(command, str) else ""
    words = list(map(str, command))
    return words[2] if words[1:2] in (["-c"], ["-lc"]) and len(words) == 3 else " ".join(words)


def list_written_files(tool: str, arguments: Mapping[str, Any]) -> list[str]:
    """Return the files that a call writes if it succeeds. Those of a shell command are unknown."""
    path = get_text(arguments, *PATH_ARGUMENTS) if WRITING_TOOL.search(tool) else ""
    return [*filter(None, [path]), *list_patched_files(arguments)]


def list_patched_files(arguments: Mapping[str, Any]) -> list[str]:
    patches = (text for text in arguments.values() if isinstance(text, str) and "*** " in text)
    return [path for patch in patches for path in PATCHED_FILE.findall(patch)]


def list_script_calls(script: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the plan and the first command that a script spells out. Codex records a command only once it has ended."""
    fields: dict[str, list[str]] = {"cmd": [], "step": [], "status": []}
    for name, _, literal in _SCRIPT_FIELD.findall(script):
        fields[name].append(
            _SCRIPT_ESCAPE.sub(lambda escape: {"n": "\n", "t": "\t"}.get(escape[1], escape[1]), literal)
        )
    if "tools.update_plan(" in script and len(fields["step"]) == len(fields["status"]) > 0:
        steps = zip(fields["step"], fields["status"], strict=True)
        yield "update_plan", {"plan": [{"step": step, "status": status} for step, status in steps]}
    if "tools.exec_command(" in script and fields["cmd"]:
        yield "exec_command", {"cmd": fields["cmd"][0]}
