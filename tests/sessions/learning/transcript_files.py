"""Transcripts in the formats and locations of Claude Code, Codex and Gemini CLI."""

import hashlib
import json
import uuid
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from cortex.base.system.client_folders import locate_claude_notes

CLIENTS = ("claude-code", "codex", "gemini")

Line = dict[str, Any]
# A prompt, a prompt with its answer, or a line in the client's own format.
Turn = str | tuple[str, str] | Line


class _Session(NamedTuple):
    home: Path
    folder: Path
    id: str
    started: datetime


def write_transcript(
    home: Path,
    folder: Path,
    turns: Sequence[Turn],
    *,
    client: str = "claude-code",
    session: str | None = None,
    at: str | datetime | None = None,
) -> Path:
    """Write a session that ran in `folder`, and return its file.

    The first turn is at `at` (default: an hour ago), and each other turn one second later. To continue a session, write
    it again with the same `session` and `at`, and more turns.
    """
    started = datetime.fromisoformat(at) if isinstance(at, str) else at or datetime.now(UTC) - timedelta(hours=1)
    build = {"claude-code": _build_claude, "codex": _build_codex, "gemini": _build_gemini}[client]
    path, lines = build(_Session(home, folder.resolve(), session or str(uuid.uuid4()), started), turns)
    path.unlink(missing_ok=True)
    append_lines(path, lines)
    return path


def append_lines(path: Path, lines: Iterable[Line]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8", newline="\n") as file:
        file.writelines(json.dumps(line, ensure_ascii=False, separators=(",", ":")) + "\n" for line in lines)


def _format_time(time: datetime) -> str:
    return time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _list_messages(session: _Session, turns: Sequence[Turn]) -> Iterator[tuple[str, str, str, Any]]:
    """Yield the id, time, role and content of each message. A ready-made line has no role."""
    for number, turn in enumerate(turns):
        time = _format_time(session.started + timedelta(seconds=number))
        contents: Line = {"": turn}
        if isinstance(turn, str):
            contents = {"user": turn, "assistant": "Done."}
        elif isinstance(turn, tuple):
            contents = {"user": turn[0], "assistant": turn[1]}
        for role, content in contents.items():
            if content:
                yield str(uuid.uuid5(uuid.NAMESPACE_OID, f"{session.id} {number} {role}")), time, role, content


def _build_claude(session: _Session, turns: Sequence[Turn]) -> tuple[Path, list[Line]]:
    lines = []
    parent = None
    for key, time, role, content in _list_messages(session, turns):
        line = {"parentUuid": parent, "isSidechain": False, "uuid": key, "timestamp": time}
        fields = content
        if role:
            parts = content if role == "user" else [{"type": "text", "text": content}]
            fields = {"type": role, "message": {"role": role, "content": parts}}
        lines.append({**line, "cwd": str(session.folder), "sessionId": session.id, **fields})
        parent = key
    return locate_claude_notes(session.home / ".claude", session.folder).with_name(f"{session.id}.jsonl"), lines


def _build_codex(session: _Session, turns: Sequence[Turn]) -> tuple[Path, list[Line]]:
    started = _format_time(session.started)
    header = {"id": session.id, "timestamp": started, "cwd": str(session.folder), "source": "cli"}
    lines: list[Line] = [{"timestamp": started, "type": "session_meta", "payload": header}]
    for key, time, role, content in _list_messages(session, turns):
        if not role:
            lines.append({"timestamp": time, **content})
            continue
        raw_kind, kind = ("input_text", "UserMessage") if role == "user" else ("output_text", "AgentMessage")
        raw = {"type": "message", "role": role, "content": [{"type": raw_kind, "text": content}]}
        item = {"type": kind, "id": key, "content": [{"type": "text", "text": content}]}
        lines.append({"timestamp": time, "type": "response_item", "payload": raw})
        lines.append({"timestamp": time, "type": "event_msg", "payload": {"type": "item_completed", "item": item}})
    name = f"{session.started:%Y/%m/%d/rollout-%Y-%m-%dT%H-%M-%S}-{session.id}.jsonl"
    return session.home / ".codex/sessions" / name, lines


def _build_gemini(session: _Session, turns: Sequence[Turn]) -> tuple[Path, list[Line]]:
    digest = hashlib.sha256(str(session.folder).encode()).hexdigest()
    project = session.home / ".gemini/tmp" / f"{session.folder.name}-{digest[:6]}"
    project.mkdir(parents=True, exist_ok=True)
    (project / ".project_root").write_text(str(session.folder), encoding="utf-8")
    started = _format_time(session.started)
    lines: list[Line] = [{"sessionId": session.id, "projectHash": digest, "startTime": started, "kind": "main"}]
    for key, time, role, content in _list_messages(session, turns):
        fields = {
            "user": {"type": "user", "content": [{"text": content}]},
            "assistant": {"type": "gemini", "content": content},
        }
        lines.append({"id": key, "timestamp": time, **fields.get(role, content)})
    return project / "chats" / f"session-{session.started:%Y-%m-%dT%H-%M}-{session.id}.jsonl", lines
