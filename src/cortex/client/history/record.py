"""A clone's record of its server's history. Hooks read it, so this module imports little."""

import binascii
from contextlib import suppress
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct

from cortex.base.system import files, private_files
from cortex.ledger.heads import Head, parse_head, parse_header

# The heads that wait for a check. Beyond that, a sample of them is kept.
SEEN_HEADS_MAX = 1_000
RECORD_BYTES_MAX = 4 << 20

Breach = Literal["rolled_back", "rewritten", "key_changed"]
HistoryState = Literal[Breach, "failed_verification", "key_rotated", "restored", "unchecked", "ok"]

_RECORD = "history.json"
_SEEN = "seen"
_SHOWN = "shown"


class Alarm(Struct, frozen=True):
    """A contradiction in the server's history."""

    breach: Breach
    cause: str


class RestoreNotice(Struct, frozen=True):
    """The restores that the server has declared since the user last accepted its history."""

    restored_at: str
    backup_at: str
    is_blind: bool


class ServerHistory(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The record of one server. `alarm`, `restore` and `former_key` stay until the user accepts the history."""

    # The pinned verifier key, and the last signed checkpoint of each log by origin, and the time of the first check.
    key: str | None = None
    notes: dict[str, str] = {}
    since: str = ""
    checked_at: str | None = None
    attempted_at: str | None = None
    # A restore up to this time, on the server's clock, is already known.
    settled_at: str | None = None
    # The heads that a member of a cluster did not have yet, with the time when each was first missed.
    awaited: dict[str, str] = {}
    alarm: Alarm | None = None
    restore: RestoreNotice | None = None
    former_key: str | None = None
    is_intact: bool = True
    # The number of this clone's recent writes that the server lacks.
    missing_writes: int = 0
    # Why the last check failed, and since when all checks have.
    problem: str | None = None
    failing_since: str | None = None

    @property
    def state(self) -> HistoryState:
        if self.alarm is not None:
            return self.alarm.breach
        if not self.is_intact:
            return "failed_verification"
        if self.former_key is not None:
            return "key_rotated"
        if self.restore is not None:
            return "restored"
        return "ok" if self.key and not self.problem else "unchecked"

    @property
    def awaits_acceptance(self) -> bool:
        return bool(self.alarm or self.restore or self.former_key)

    @property
    def marks_facts(self) -> bool:
        """Whether the server's facts are in doubt. Anyone who runs a server can declare a new key, so that counts."""
        return bool(self.alarm or self.former_key) or not self.is_intact


def read_history(folder: Path) -> ServerHistory:
    """Read a server's record. One that cannot be read raises the alarm, because it may have held one."""
    try:
        return msgspec.json.decode(files.read_start(folder / _RECORD, RECORD_BYTES_MAX), type=ServerHistory)
    except FileNotFoundError, NotADirectoryError:
        return ServerHistory()
    except OSError, ValueError, msgspec.DecodeError:
        return make_damaged_history(folder)


def make_damaged_history(folder: Path) -> ServerHistory:
    return ServerHistory(alarm=Alarm("key_changed", f"cannot be recognized, because {folder / _RECORD} is damaged"))


def write_history(folder: Path, history: ServerHistory) -> None:
    files.replace_atomically(folder / _RECORD, msgspec.json.encode(history))


def list_nodes(history: ServerHistory) -> set[str]:
    """List the nodes whose logs are known. An origin is its node and a random suffix."""
    return {origin.rpartition("/")[0] for origin in history.notes}


def mark_shown(folder: Path, history: ServerHistory) -> None:
    """Record that the user was shown an alarm or a new key. It is a file of its own, because hooks take no lock."""
    if not was_shown(folder, history):
        with suppress(OSError):  # `ledger accept` then shows it again
            (folder / _SHOWN).write_bytes(_describe_doubts(history))


def was_shown(folder: Path, history: ServerHistory) -> bool:
    if not (history.alarm or history.former_key):
        return True
    with suppress(OSError):
        return (folder / _SHOWN).read_bytes() == _describe_doubts(history)
    return False


def _describe_doubts(history: ServerHistory) -> bytes:
    return msgspec.json.encode((history.since, history.alarm, history.former_key and format_key(history.key)))


def format_key(vkey: str | None) -> str:
    """Return the public key, with which each `log` line of the operator's trust file ends."""
    return str(vkey).split("+", 2)[-1]


def note_heads(folder: Path, header: str) -> int:
    """Note the heads in a response's header, unless they are verified. Return the number that wait for a check.

    Each is an empty file, so that concurrent processes lose none. Raises OSError.
    """
    history = read_history(folder)
    new = [head for head in parse_header(header) if not _is_verified(history, head)]
    if history.alarm is not None or not new:
        return 0
    private_files.make_folder(folder / _SEEN)
    waiting = list_seen_heads(folder)
    surplus = len(waiting) + len(new) - SEEN_HEADS_MAX
    if surplus > 0:
        remove_seen_heads(folder, sorted(waiting, key=lambda head: head.root)[:surplus])
    for head in new:
        _locate_head(folder, head).touch(0o600)
    return len(waiting)


def _is_verified(history: ServerHistory, head: Head) -> bool:
    """Compare with the text of the checkpoint, because its parser is too slow to import."""
    root = binascii.b2a_base64(bytes.fromhex(head.root), newline=False).decode()
    return history.notes.get(head.origin, "").startswith(f"{head.origin}\n{head.size}\n{root}\n")


def list_seen_heads(folder: Path) -> list[Head]:
    names = (path.name.replace("+", "/") for path in (folder / _SEEN).glob("*"))
    return list(filter(None, map(parse_head, names)))


def remove_seen_heads(folder: Path, heads: list[Head]) -> None:
    for head in heads:
        with suppress(FileNotFoundError):
            _locate_head(folder, head).unlink()


def _locate_head(folder: Path, head: Head) -> Path:
    return folder / _SEEN / head.format().replace("/", "+")
