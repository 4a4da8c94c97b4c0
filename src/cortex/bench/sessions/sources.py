"""Readers for recorded Claude Code sessions: a folder of transcripts, or the checkpoint branch of a clone."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from cortex.base.system import git_program
from cortex.base.system.git_runner import run_git
from cortex.errors import Invalid, NotFound

# The tool Entire commits a copy of a session's transcript to this branch at each checkpoint.
CHECKPOINT_BRANCH = "entire/checkpoints/v1"
DATA_HINT = f"pass a project's folder in ~/.claude/projects, or a clone with the branch {CHECKPOINT_BRANCH}"

_TIMESTAMP = re.compile(rb'"timestamp": ?"([\w:.+-]+)')
_TRANSCRIPT = b"/full.jsonl"


class RecordedSession(NamedTuple):
    """A transcript that has not been read yet. `began` only orders the sessions."""

    name: str
    began: str
    size: int
    read: Callable[[], bytes]


class _Checkpoint(msgspec.Struct):
    session_id: str
    created_at: str


def list_sessions(source: Path) -> list[RecordedSession]:
    """Return the sessions, oldest first. Raises NotFound or Invalid if there are none, and OSError."""
    if not source.exists():
        raise NotFound(f"cannot replay {source}: it does not exist", DATA_HINT)
    if not source.is_dir():
        raise Invalid(f"cannot replay {source}: it is not a folder", DATA_HINT)
    sessions = _list_checkpoints(source) or [_describe_file(path) for path in source.glob("*.jsonl") if path.is_file()]
    if not sessions:
        raise Invalid(f"cannot replay {source}: it has no .jsonl transcripts and no checkpoints", DATA_HINT)
    # A fork begins at the same time as its parent, and is usually longer.
    return sorted(sessions, key=lambda session: (session.began, session.size, session.name))


def _describe_file(path: Path) -> RecordedSession:
    with path.open("rb") as file:
        began = next((match[1].decode() for match in map(_TIMESTAMP.search, file) if match), "")
    return RecordedSession(path.stem, began, path.stat().st_size, path.read_bytes)


def _list_checkpoints(clone: Path) -> list[RecordedSession]:
    """Return the longest copy of each session on the checkpoint branch, if the folder is a clone that has one."""
    if not ((clone / ".git").exists() or (clone / "HEAD").is_file()):
        return []
    patterns = (f"refs/heads/{CHECKPOINT_BRANCH}", f"refs/remotes/*/{CHECKPOINT_BRANCH}")
    tip = _run_git(clone, "for-each-ref", "--count=1", "--format=%(objectname)", *patterns).decode().strip()
    if not tip:
        return []
    entries = (entry.partition(b"\t") for entry in _run_git(clone, "ls-tree", "-rz", tip).split(b"\0") if entry)
    blobs = {path: attributes.split()[2] for attributes, _, path in entries}
    listing = _run_git(clone, "cat-file", "--batch-check", data=b"\n".join(blobs.values()))
    # A partial clone lacks some blobs.
    sizes = {row[0]: int(row[2]) for row in map(bytes.split, listing.splitlines()) if row[1] == b"blob"}
    descriptions = {
        blobs[described]: blob
        for path, blob in blobs.items()
        if path.endswith(_TRANSCRIPT)
        and blob in sizes
        and blobs.get(described := path.removesuffix(_TRANSCRIPT) + b"/metadata.json") in sizes
    }
    contents = _run_git(clone, "cat-file", "--batch", data=b"\n".join(descriptions))
    sessions: dict[str, RecordedSession] = {}
    end = 0
    for description, blob in descriptions.items():
        start = contents.index(b"\n", end) + 1
        end = start + sizes[description] + 1
        try:
            checkpoint = msgspec.json.decode(contents[start:end], type=_Checkpoint)
        except msgspec.DecodeError, UnicodeDecodeError:
            continue  # Without a session id, the copy cannot be told from the session's other copies.
        read = partial(_run_git, clone, "cat-file", "blob", blob.decode())
        copy = RecordedSession(checkpoint.session_id, checkpoint.created_at, sizes[blob], read)
        known = sessions.get(copy.name, copy)
        longest = max(known, copy, key=lambda session: session.size)
        sessions[copy.name] = longest._replace(began=min(known.began, copy.began))
    return list(sessions.values())


def _run_git(clone: Path, *arguments: str, data: bytes = b"") -> bytes:
    env = git_program.read_neutral_environment() | {"GIT_NO_LAZY_FETCH": "1"}
    done = run_git(clone, *arguments, stdin=data, env=env, ok_codes=None)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip().partition("\n")[0]
        raise Invalid(f"cannot read the checkpoints of {clone}: {reason}", DATA_HINT)
    return done.stdout
