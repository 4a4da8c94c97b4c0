"""Reconstruction of the hook events that Claude Code would have sent while it wrote a transcript.

This does not use the hooks' own parser, so that a fault in that parser cannot hide from the benchmark.
"""

import json
import re
from datetime import datetime
from pathlib import Path
from typing import Any

from msgspec import Struct

from cortex.base.surrogates import replace_lone_surrogates

# Claude Code records these as the user's messages, but runs no prompt hook for them.
_NOT_TYPED = re.compile(
    r"\s*(?:\[Request interrupted|Operation stopped by hook|Tool loaded\.|Unknown skill:"
    r"|<(?:local-command|bash-|task-notification|teammate-message))"
)
_BUILT_IN = re.compile("clear|compact|model|exit|context|usage|status|login|mcp|resume|config|cost|plugin|effort|plan")
_COMMAND = re.compile("<command-name>/?(.*?)</command-name>")
_ARGUMENTS = re.compile("<command-args>(.*?)</command-args>", re.DOTALL)
_FOLDER = re.compile(rb'"cwd": ?"([^"\n]{4,})"')


class HookCall(Struct, frozen=True):
    """One event. `at` is a Unix time, and `size` is the transcript's length in bytes at that time."""

    at: float
    session: int
    name: str
    fields: dict[str, str]
    size: int


class ReplayedSession(Struct, frozen=True):
    """A session's name, and the numbers of the sessions whose messages it inherited by resuming or forking."""

    name: str
    parents: set[int]


class Timeline(Struct):
    """The sessions to replay and their events. `first_seen` maps a message's id to the session that wrote it."""

    sessions: list[ReplayedSession] = []
    calls: list[HookCall] = []
    first_seen: dict[str, int] = {}

    def add_session(self, name: str, transcript: bytes) -> bool:
        """Add a transcript's events. Return False if it has no prompt of its own in Claude Code's format."""
        reader = _CallReader(len(self.sessions))
        parents = set()
        own: dict[str, int] = {}
        for raw in transcript.split(b"\n"):
            if (parsed := _parse_line(raw)) is not None:
                line, at = parsed
                if line["uuid"] in self.first_seen:
                    parents.add(self.first_seen[line["uuid"]])
                    reader.source = "resume"
                elif line["uuid"] not in own:
                    own[line["uuid"]] = reader.session
                    reader.read_line(line, at)
            reader.size += len(raw) + 1
        if not reader.calls:
            return False
        reader.end_session()
        self.sessions.append(ReplayedSession(name, parents))
        self.calls += reader.calls
        self.first_seen |= own
        return True


class _CallReader:
    def __init__(self, session: int) -> None:
        self.session = session
        self.calls: list[HookCall] = []
        self.size = 0
        self.source = "startup"
        self._now = 0.0
        self._answer = ""

    def read_line(self, line: dict[str, Any], at: float) -> None:
        at = max(at, self._now)
        if prompt := _read_prompt(line):
            self._end_turn()
            self._now = at
            if not self.calls:
                self._add("SessionStart", source=self.source)
            self._add("UserPromptSubmit", prompt=prompt)
        elif self.calls and line.get("subtype") == "compact_boundary":
            self._now = at
            self._add("PreCompact")
            self._add("SessionStart", source="compact")
        elif self.calls and line.get("type") == "assistant":
            self._now = at
            self._answer = _read_text(line)

    def end_session(self) -> None:
        self._end_turn()
        self._now += 1
        self._add("SessionEnd", reason="other")

    def _end_turn(self) -> None:
        if self._answer:
            self._add("Stop", last_assistant_message=self._answer)
        self._answer = ""

    def _add(self, name: str, **fields: str) -> None:
        self.calls.append(HookCall(self._now, self.session, name, fields, self.size))


def move_transcript(transcript: bytes, repository: Path) -> bytes:
    """Replace the session's working directory with `repository`."""
    folder = _FOLDER.search(transcript)
    if folder is None:
        return transcript
    return transcript.replace(folder[1], json.dumps(str(repository))[1:-1].encode())


def _parse_line(raw: bytes) -> tuple[dict[str, Any], float] | None:
    """Return a line of the main conversation and its time, or None for any other line."""
    try:
        line = json.loads(replace_lone_surrogates(raw).decode(errors="replace"))
        at = datetime.fromisoformat(line["timestamp"]).timestamp()
    except ValueError, KeyError, TypeError, RecursionError, OverflowError, OSError:
        return None
    if line.get("isSidechain") or not isinstance(line.get("uuid"), str):
        return None
    return line, at


def _read_text(line: dict[str, Any]) -> str:
    match line.get("message"):
        case {"content": str(text)}:
            return text
        case {"content": list(parts)}:
            return "\n".join(str(part["text"]) for part in parts if isinstance(part, dict) and "text" in part)
    return ""


def _read_prompt(line: dict[str, Any]) -> str:
    if line.get("type") != "user" or line.get("isMeta") or line.get("isCompactSummary"):
        return ""
    text = _read_text(line)
    command = _COMMAND.search(text)
    if command is None:
        return "" if _NOT_TYPED.match(text) else text.strip()
    if _BUILT_IN.fullmatch(command[1]):
        return ""
    return " ".join([f"/{command[1]}", *_ARGUMENTS.findall(text)[:1]]).strip()
