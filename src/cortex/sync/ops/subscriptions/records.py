"""The subscriptions of this machine, each in a private file next to the database.

A file holds an API key, which backups must not contain, and the verified history, which a restore must not roll back.
It also changes with every refresh, and a commit would invalidate cached results.
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.base.subscribed_projects import PREFIX
from cortex.base.system import file_lock, files, private_files
from cortex.db.connect import Tx
from cortex.errors import Unavailable
from cortex.settings import Settings
from cortex.settings.project_detection import check_name
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.sync.subscriptions import copies
from cortex.sync.subscriptions.checking import KnownHistory
from cortex.sync.subscriptions.feed import compute_digest

SUBSCRIPTIONS_MAX = 100
RECORD_BYTES_MAX = 4 << 20
WRONG_PROOF = "wrong_proof"
_LOCK_POLL_SECONDS = 0.05

_LOST = "this machine has the copy, but not its subscription, as after a restore on a new machine"
_LOST_HINT = "run `cortex project subscribe` again, or `cortex project unsubscribe`"


class TurnTaken(Unavailable):
    """Another process or thread is changing the subscription."""


class SubscriptionRecord(Struct, frozen=True, kw_only=True):
    """A publisher's address and project, the copy's name, and the outcome of the last refresh."""

    name: str
    url: str
    project: str
    key: str
    # PEM certificates to trust instead of the system's.
    ca: str | None = None
    # None until the publisher has answered for the first time.
    history: KnownHistory | None = None
    # A digest of the publisher's erasures that the copy has followed.
    erasures: str = ""
    created_at: str
    attempted_at: str | None = None
    refreshed_at: str | None = None
    error: str | None = None
    hint: str = ""
    # The finding of the last alert, as long as it lasts.
    finding: str | None = None

    def __repr__(self) -> str:
        return f"SubscriptionRecord({self.name!r})"

    @property
    def is_stopped(self) -> bool:
        return self.finding not in (None, WRONG_PROOF)


def name_copy(url: str, project: str) -> str:
    address = urlsplit(url)
    name = f"{PREFIX}{address.netloc.lower()}{address.path.rstrip('/')}/{check_name(project)}"
    if len(name) > limits.NAME_CHARS_MAX:
        digest = compute_digest(name.lower())
        name = f"{name[: limits.NAME_CHARS_MAX - len(digest) - 1]}-{digest}"
    return check_name(name)


def locate_record(settings: Settings, name: str) -> Path:
    """Return the path of a record. Letter case is ignored, as it is when a project is looked up."""
    return settings.subscriptions_folder / f"{compute_digest(name.lower())}.json"


def list_paths(settings: Settings) -> list[Path]:
    return sorted(settings.subscriptions_folder.glob("*.json"))


def read_record(path: Path) -> SubscriptionRecord | None:
    try:
        return msgspec.json.decode(files.read_start(path, RECORD_BYTES_MAX), type=SubscriptionRecord)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "check the file's permissions") from None
    except ValueError, msgspec.DecodeError:
        raise Unavailable(f"{path} is damaged", "delete it, then run `cortex project subscribe` again") from None


def write_record(settings: Settings, record: SubscriptionRecord) -> None:
    path = locate_record(settings, record.name)
    try:
        files.replace_atomically(path, msgspec.json.encode(record))
    except OSError as error:
        raise Unavailable(f"cannot write {path} ({error.strerror})", "check the disk and the permissions") from None


def delete_record(settings: Settings, name: str) -> None:
    path = locate_record(settings, name)
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        raise Unavailable(f"cannot remove {path} ({error.strerror})", "check who owns it") from None


@asynccontextmanager
async def take_turn(settings: Settings, name: str, *, wait_seconds: float) -> AsyncIterator[None]:
    """Keep other processes and threads from changing a subscription. Raises TurnTaken if one is doing so."""
    private_files.make_folder(settings.subscriptions_folder)
    path = locate_record(settings, name).with_suffix(".lock")
    deadline = time.monotonic() + wait_seconds
    with os.fdopen(private_files.open_private(path, os.O_RDWR | os.O_CREAT, ""), "rb") as file:
        while True:
            with file_lock.try_lock(file.fileno()) as has_turn:
                if has_turn:
                    yield
                    return
            if time.monotonic() >= deadline:
                raise TurnTaken(f"{name!r} is being refreshed by another process", "try again later", 5_000)
            await asyncio.sleep(_LOCK_POLL_SECONDS)


def describe_record(tx: Tx, record: SubscriptionRecord) -> SubscriptionState:
    return SubscriptionState(
        name=record.name,
        url=record.url,
        project=record.project,
        key=record.history.key if record.history else None,
        facts=copies.count_current(tx, record.name),
        refreshed_at=record.refreshed_at,
        stopped=record.is_stopped,
        error=record.error,
        hint=record.hint,
    )


def list_states(tx: Tx, settings: Settings) -> list[SubscriptionState]:
    states = {}
    for path in list_paths(settings):
        try:
            if record := read_record(path):
                states[record.name] = describe_record(tx, record)
        except Unavailable as error:
            states[path.name] = SubscriptionState(name=path.name, error=error.message, hint=error.hint)
    for name in set(copies.list_copies(tx)) - states.keys():
        states[name] = SubscriptionState(name=name, facts=copies.count_current(tx, name), error=_LOST, hint=_LOST_HINT)
    return [states[name] for name in sorted(states)]
