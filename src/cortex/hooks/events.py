"""A hook's input, its calling client and its settings. Several clients run Claude Code's hooks."""

import re
import time
from collections.abc import Mapping
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from cortex.base.surrogates import replace_lone_surrogates
from cortex.base.system.client_folders import locate_client_folders
from cortex.base.system.files import BOM
from cortex.base.system.invocation import make_absolute, require_own_process
from cortex.errors import CortexError, Invalid
from cortex.hooks.sessions import SUBAGENT_PREFIX
from cortex.settings import Settings, get_default_project, load
from cortex.settings.project_detection import find_user_home

if TYPE_CHECKING:
    from cortex.sessions.kept.turn_vectors import QueryVector

# The action for an event:
# - recall: brief the model
# - subagent: give a subagent the rules and pinned facts
# - prompt: add the facts that are relevant to a prompt
# - save: save the session
# - compact: save the session, and note that the model has lost its context
# - turn: save the session, but not after every turn
# - edit: runs after a tool
# - shell: runs before a shell command
HookAction = Literal["recall", "subagent", "prompt", "save", "compact", "turn", "edit", "shell"]

# The event names are in lowercase, since clients that run each other's hooks capitalize them differently.
_ACTIONS: Mapping[str, HookAction] = {
    "sessionstart": "recall",
    "postcompaction": "recall",
    "subagentstart": "subagent",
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
# These clients send no session start event after a compaction.
SILENT_AFTER_COMPACTION = ("cursor", "vscode", "copilot")
# These clients run no prompt hook for a goal.
STARTS_WITHOUT_PROMPT = ("codex",)
# These clients drop the start hook's output when they resume a session.
_FORGETFUL_ON_RESUME = ("gemini", "copilot")
_DRIVE = re.compile("/(?=[A-Za-z]:)")  # Cursor writes Windows drives as /c:/Users


class Event(NamedTuple):
    """A client's hook input, with missing fields empty. `source` is startup, resume, fork, clear or compact."""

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
    # A subagent shares its parent's session, but has its own context.
    subagent: str = ""
    # False if the hook was installed with --no-keep.
    keeps: bool = True
    # True if it was installed with --keep-conversations.
    keeps_conversation: bool = False
    # True if subagents go on working after the end of a turn.
    has_running_subagents: bool = False

    @property
    def context(self) -> str:
        """The name of the state that records what the model has seen. It is empty for a subagent without an id."""
        if self.subagent or get_action(self.name) == "subagent":
            return self.subagent and SUBAGENT_PREFIX + self.subagent
        return self.session

    @property
    def resumes_briefing(self) -> bool:
        """Whether this start continues a session whose model still has the earlier briefing."""
        return self.source == "resume" and self.host not in _FORGETFUL_ON_RESUME


def get_action(event: str) -> HookAction | None:
    return _ACTIONS.get(event.lower())


def is_for_recall(host: str, event: str) -> bool:
    action = get_action(event)
    return action in {"recall", "subagent", "prompt"} or (action == "compact" and host in SILENT_AFTER_COMPACTION)


def read(host_argument: str, event: str, data: bytes, environ: Mapping[str, str]) -> Event:
    """Parse a client's hook input. Raises Invalid unless it is a JSON object."""
    data = data.removeprefix(BOM).removeprefix(BOM)  # Cursor on Windows sends up to two
    try:
        payload = msgspec.json.decode(replace_lone_surrogates(data))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(
            f"the hook's input is not valid JSON ({error})", "`cortex hook` is meant to be run by a client, not by hand"
        ) from None
    if not isinstance(payload, dict):
        raise Invalid(
            "the hook's input is not a JSON object", "`cortex hook` is meant to be run by a client, not by hand"
        )
    host = _detect_client(host_argument, payload, environ)
    session = get_first_text(payload, "session_id", "conversation_id", "sessionId")
    transcript = get_first_text(payload, "transcript_path", "transcriptPath")
    if not transcript and host == "copilot" and get_action(event) in ("prompt", "save"):
        transcript = _locate_copilot_transcript(session, environ)
    return Event(
        host=host,
        name=event,
        session=session,
        folder=_find_folder(payload, environ),
        source=get_first_text(payload, "source"),
        transcript=str(make_absolute(Path(transcript))) if transcript else "",
        prompt=get_first_text(payload, "prompt"),
        answer=get_first_text(payload, "last_assistant_message", "prompt_response"),
        tool=get_first_text(payload, "tool_name", "toolName"),
        tool_input=payload.get("tool_input") or payload.get("toolArgs"),
        subagent=get_first_text(payload, "agent_id"),
        has_running_subagents=_has_running_subagents(payload.get("background_tasks")),
    )


def _has_running_subagents(tasks: object) -> bool:
    """Check Claude Code's background tasks. A command, such as a development server, is no unfinished work."""
    listed = [task for task in tasks if isinstance(task, dict)] if isinstance(tasks, list) else []
    return any(task.get("type") == "subagent" and task.get("status") == "running" for task in listed)


def _locate_copilot_transcript(session: str, environ: Mapping[str, str]) -> str:
    """Return the path of a session's transcript, which Copilot CLI sends only with some events."""
    home = find_user_home(environ)
    folder = None if home is None else locate_client_folders(home, environ)["copilot"]
    is_plain_name = session.replace("-", "").isalnum()
    return str(folder / "session-state" / session / "events.jsonl") if folder and is_plain_name else ""


def _detect_client(host_argument: str, payload: Mapping[str, Any], environ: Mapping[str, str]) -> str:
    """Return the client that ran the hook. Several clients also run Claude Code's hooks, and Copilot CLI VS Code's."""
    if "cursor_version" in payload or "CURSOR_VERSION" in environ:
        return "cursor"
    # Claude Code inherits the variable if Copilot CLI starts it, but it sends no timestamp.
    if host_argument in {"claude-code", "vscode"} and "COPILOT_CLI" in environ and "timestamp" in payload:
        return "copilot"
    if host_argument != "claude-code":
        return host_argument
    if "GEMINI_SESSION_ID" in environ:
        return "gemini"
    if "timestamp" in payload:
        return "vscode"
    return host_argument if "transcript_path" in payload else "windsurf"


def _find_folder(payload: Mapping[str, Any], environ: Mapping[str, str]) -> Path:
    """Return the session's working directory. Cursor runs hooks elsewhere, so use its first `workspace_roots` entry."""
    roots = payload.get("workspace_roots")
    root = roots[0] if isinstance(roots, list) and roots and isinstance(roots[0], str) else None
    if root is not None:
        return Path(_DRIVE.sub("", root, count=1)) if _DRIVE.match(root) else make_absolute(Path(root))
    return make_absolute(Path(get_first_text(payload, "cwd") or environ.get("CLAUDE_PROJECT_DIR") or ""))


def get_first_text(payload: Mapping[str, Any], *names: str) -> str:
    return next((value for name in names if isinstance(value := payload.get(name), str) and value), "")


class HookRun:
    """The start of the running hook, on the monotonic clock, and what it has found out about its memory."""

    def __init__(self) -> None:
        self.started = time.monotonic()
        self.outage: CortexError | None = None
        # The error for a database that the other side of a shared folder has open.
        self.refusal: CortexError | None = None
        # The URLs of the servers that this hook may wait for.
        self.admitted: set[str] = set()
        # The stamp of the project's followed documents, if the server sent it with a briefing.
        self.followed_stamp: str | None = None
        # True if the server has named the heads of its ledgers.
        self.has_heads = False
        # The ids of the notes in a briefing that are not saved yet.
        self.unsaved_ids: set[str] = set()
        # The vector of the prompt, if the selection of facts has computed it.
        self.prompt_vector: QueryVector | None = None
        self.event: Event | None = None
        self.settings: dict[object, Settings] = {}


RUN: ContextVar[HookRun] = ContextVar("hook_run")


def load_local_settings(flags: Mapping[str, str], folder: Path) -> Settings:
    """Return a folder's settings without its connection. A hook loads them only once."""
    hook = RUN.get(None) or HookRun()
    key = folder, *flags.items()
    if key not in hook.settings:
        hook.settings[key] = load(flags=flags, cwd=folder)
    return hook.settings[key]


def load_settings(flags: Mapping[str, str], folder: Path) -> Settings:
    """Return the settings that reach the facts of a folder's project. Code memory uses the local settings instead."""
    config = bind_folder(load_local_settings(flags, folder), folder)
    if config.is_connection:
        require_own_process()  # The resident process never calls other machines.
    return config


def bind_folder(config: Settings, folder: Path) -> Settings:
    if not config.has_connections:
        return config
    from cortex.settings.connections import bind_settings  # most machines have no connections

    return bind_settings(config, get_default_project(config, folder))
