"""What a host says at an event, and which host it really is: several run the hooks that were written for another."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

import msgspec

from cortex.base.system.files import BOM
from cortex.base.system.invocation import make_absolute
from cortex.errors import Invalid

# recall tells the model what is known, prompt what fits a prompt; save keeps what happened; compact does so too, and
# notes that the model loses what it was told; turn saves, but not after every turn; edit follows a tool;
# shell precedes one.
Deed: TypeAlias = Literal["recall", "prompt", "save", "compact", "turn", "edit", "shell"]

# By the names of events in small letters, since hosts that run each other's hooks write them in their own way.
_DEEDS: Mapping[str, Deed] = {
    "sessionstart": "recall",
    "postcompaction": "recall",
    "userpromptsubmit": "prompt",
    "beforesubmitprompt": "prompt",
    "beforeagent": "prompt",
    "precompact": "compact",
    "sessionend": "save",
    "stop": "turn",
    "afteragent": "turn",
    "posttooluse": "edit",
    "aftertool": "edit",
    "pretooluse": "shell",
    "beforetool": "shell",
}
# These report no start of a session after a compaction.
_SILENT_AFTER_COMPACTION = ("cursor", "vscode")
_DRIVE = re.compile("/(?=[A-Za-z]:)")  # how Cursor names a drive of Windows: /c:/Users


class Event(NamedTuple):
    """What a host said; empty where it did not. `source` is why a session starts: startup, resume, clear, compact."""

    host: str
    name: str
    session: str
    folder: Path
    source: str
    transcript: str
    prompt: str
    answer: str
    tool: str = ""
    tool_input: object = None
    # A subagent has the session of its parent, but a context of its own.
    subagent: str = ""
    # False if the hook was installed with --no-keep.
    keeps: bool = True


def action_for(event: str) -> Deed | None:
    """What is to be done at an event; None for one that nobody needs."""
    return _DEEDS.get(event.lower())


def is_for_recall(host: str, event: str) -> bool:
    """Whether an event is needed where nothing is to be kept."""
    action = action_for(event)
    return action in {"recall", "prompt"} or (action == "compact" and host in _SILENT_AFTER_COMPACTION)


def read(named: str, event: str, said: bytes, environ: Mapping[str, str]) -> Event:
    """The event that a host described. Raises Invalid for anything but a JSON object."""
    try:
        told = msgspec.json.decode(said.removeprefix(BOM))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(
            f"the host's words are no JSON ({error})", "`cortex hook` is run by hosts, not by people"
        ) from None
    if not isinstance(told, dict):
        raise Invalid("the host's words are no JSON object", "`cortex hook` is run by hosts, not by people")
    transcript = text_of(told, "transcript_path", "transcriptPath")
    return Event(
        host=_caller(named, told, environ),
        name=event,
        session=text_of(told, "session_id", "conversation_id", "sessionId"),
        folder=_folder(told, environ),
        source=text_of(told, "source"),
        transcript=str(make_absolute(Path(transcript))) if transcript else "",
        prompt=text_of(told, "prompt"),
        answer=text_of(told, "last_assistant_message", "prompt_response"),
        tool=text_of(told, "tool_name", "toolName"),
        tool_input=told.get("tool_input") or told.get("toolArgs"),
        subagent=text_of(told, "agent_id"),
    )


def _caller(named: str, told: Mapping[str, Any], environ: Mapping[str, str]) -> str:
    """The host that calls. Cursor, VS Code, Devin and Gemini CLI also run what was written for Claude Code."""
    if "cursor_version" in told or "CURSOR_VERSION" in environ:
        return "cursor"
    if named != "claude-code":
        return named
    if "GEMINI_SESSION_ID" in environ:
        return "gemini"
    if "timestamp" in told:
        return "vscode"
    return named if "transcript_path" in told else "windsurf"


def _folder(told: Mapping[str, Any], environ: Mapping[str, str]) -> Path:
    """The folder that the session works in. Cursor starts hooks in its own, and names the right one first."""
    roots = told.get("workspace_roots")
    root = roots[0] if isinstance(roots, list) and roots and isinstance(roots[0], str) else None
    if root is not None:
        return Path(_DRIVE.sub("", root, count=1)) if _DRIVE.match(root) else make_absolute(Path(root))
    return make_absolute(Path(text_of(told, "cwd") or environ.get("CLAUDE_PROJECT_DIR") or ""))


def text_of(told: Mapping[str, Any], *names: str) -> str:
    """The first of the fields that holds some text; else nothing."""
    return next((value for name in names if isinstance(value := told.get(name), str) and value), "")
