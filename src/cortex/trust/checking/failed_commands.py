"""Finds the errors of a session's shell commands, and tells a wrong setup from the normal failures of work."""

import re

from cortex.base.quoting import strip_terminal_escapes
from cortex.sessions.transcripts.clients import ADAPTERS
from cortex.sessions.transcripts.model import (
    Prompt,
    ToolCall,
    ToolResult,
    TurnStep,
    WrittenFiles,
    list_written_files,
    read_command,
)

# A command that cannot start says so at once. Later lines are the results of tests and compilers.
ERROR_LINES_MAX = 12
ERROR_LINE_CHARS_MAX = 400
COMMAND_CHARS_MAX = 4_000

# No client records which line of the output is the error. "Error" and "failed" are left out, since they name no cause.
_CAUSE = re.compile(
    r"(?i)\b(?:no (?:such|match|module)|not (?:found|a |an |permitted|allowed|supported|set\b|installed|configured)"
    r"|cannot|can't|could not|couldn't|unable to|does not|denied|ignored by|fatal:"
    r"|(?:unknown|unrecognized|unexpected|invalid|illegal|missing) \w)"
)
_SOURCE_POSITION = re.compile(r"\w\.[a-z]{1,5}[:(]\d|^\s*\d+ +\|")
# An agent uses these to find out whether something exists, and their output is the content of files.
_LOOKUPS = frozenset({"cat", "cd", "echo", "find", "grep", "head", "ls", "rg", "tail", "wc", "which"})
_FOLDERS_AND_NUMBERS = re.compile(r"(?<!\S)\S*/(?=[\w.])|\b[\da-f]{7,}\b|\d+")
_HERE_DOCUMENT = re.compile(r"""(?s)<<-? ?['"]?(\w+)['"]?.*?(?:\n\s*\1\b|\Z)""")
_STEP = re.compile(r"""(?s)(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|>&|[^;&|\n])+""")
_ASSIGNMENT_OR_REDIRECTION = re.compile(r"[A-Z_]+=|\d?>")
ERROR_WORD = re.compile(r"[\w:./@-]*\w")


class ShellRun(TurnStep, kw_only=True):
    """A command that ended, with the line of its output that names a cause of failure, if any."""

    command: str
    error: str
    has_failed: bool
    is_short: bool

    @property
    def signature(self) -> str:
        """The error as it would also read in other folders and on other days."""
        return _FOLDERS_AND_NUMBERS.sub("", self.error)


def reduce_step(client: str, commands: dict[str, str], step: TurnStep) -> TurnStep | None:
    """Keep the prompts, the edits, and one `ShellRun` for each command. `commands` holds the open calls."""
    if isinstance(step, ToolCall):
        if paths := list_written_files(step.tool, step.arguments):
            return WrittenFiles(paths=paths, branch=step.branch)
        commands[step.id] = read_command(step.arguments)
    if not isinstance(step, ToolResult):
        return step if isinstance(step, Prompt | WrittenFiles) else None
    command = commands.pop(step.call, "")
    if not command or (output := ADAPTERS[client].read_command_output(step)) is None:
        return None
    if len(command) > COMMAND_CHARS_MAX:  # keep whole lines, since half a secret would not be recognized
        command = command[:COMMAND_CHARS_MAX].rpartition("\n")[0]
    lines = output.split("\n", ERROR_LINES_MAX)
    return ShellRun(
        command=command,
        error=_find_error_line(lines[:ERROR_LINES_MAX]),
        has_failed=step.has_failed,
        is_short=len(lines) <= ERROR_LINES_MAX,
        time=step.time,
        branch=step.branch,
    )


def _find_error_line(lines: list[str]) -> str:
    for line in (strip_terminal_escapes(line) for line in lines if len(line) <= ERROR_LINE_CHARS_MAX):
        if _SOURCE_POSITION.search(line):
            break  # the output is about the code
        if _CAUSE.search(line):
            return line.strip()
    return ""


def is_setup_error(run: ShellRun, later: list[TurnStep]) -> bool:
    """Check that a run failed, and that neither an edit nor an immediate retry ended its error."""
    step = find_failed_step(run.command, run.error)
    may_hide_failure = run.is_short and not run.command.rstrip().endswith(step)  # as in `make | tail`
    if not step or list_words(step)[0] in _LOOKUPS or not (run.has_failed or may_hide_failure):
        return False
    program = list_words(step)[:2]
    has_edited = False
    for place, other in enumerate(later):
        if not isinstance(other, ShellRun):
            has_edited = True
        elif any(list_words(repeated)[:2] == program for repeated in split_steps(other.command)):
            is_retry = place == 0 and other.command == run.command
            return other.signature == run.signature or not (has_edited or is_retry)
    return True


def split_steps(command: str) -> list[str]:
    """Split a shell command at its operators and line breaks."""
    steps = map(str.strip, _STEP.findall(_HERE_DOCUMENT.sub("…", command)))
    return [step for step in steps if list_words(step) and not step.startswith("#")]


def list_words(step: str) -> list[str]:
    return [word for word in step.split() if not _ASSIGNMENT_OR_REDIRECTION.match(word)]


def find_failed_step(command: str, error: str) -> str:
    """Guess the step that printed an error: the first one with most of its words, and if possible no lookup."""
    named = set(ERROR_WORD.findall(error))
    words = {step: list_words(step) for step in split_steps(command)}
    return max(words, key=lambda step: (len(named & set(words[step])), words[step][0] not in _LOOKUPS), default="")
