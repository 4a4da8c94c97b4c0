"""Having others vouch for checkpoints: witnesses take them, an authority says when they were there. Both logs alike."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal, Protocol, TypeVar

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.plurals import counted
from cortex.base.system.files import read_start
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Invalid, Unavailable
from cortex.ledger import chain, checkpoint, merkle
from cortex.ledger.stored_log import StoredLog
from cortex.ledger.witnesses import client, cosignature, timestamp
from cortex.ledger.witnesses.client import WitnessTarget
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.votes import log as logs

T = TypeVar("T")
Head = TypeVar("Head", bound=Struct)

LogName = Literal["transactions", "votes"]
Code = Literal["ROLLBACK", "SPLIT_VIEW", "HISTORY_REWRITTEN"]

CODES: tuple[Code, ...] = ("ROLLBACK", "SPLIT_VIEW", "HISTORY_REWRITTEN")

Witness = Annotated[bool, Meta(description="Have the configured witnesses take it, which they do unless this is off.")]
Timestamp = Annotated[bool, Meta(description="Ask the configured authority for an RFC 3161 timestamp.")]


class WitnessResult(Struct, frozen=True, kw_only=True):
    """What became of a checkpoint at one witness: it signed or kept it, has `seen` another history, or `failed`."""

    witness: str
    outcome: Literal["cosigned", "kept", "seen", "failed"]
    code: Code | None = None
    told: str | None = None


class StampedNote(Struct, frozen=True, kw_only=True):
    """A timestamp of a checkpoint's text; `at` and `by` where it was checked with root certificates."""

    bytes: int
    at: str | None
    by: str | None
    told: str | None


@dataclass(frozen=True, slots=True)
class StoredCheckpoint:
    """A checkpoint that is stored, and where."""

    log: LogName
    number: int
    size: int
    note: str

    def open_log(self, tx: Tx) -> StoredLog:
        return logs.open_log(tx) if self.log == "votes" else chain.open_log(tx, self.number)


class InTransaction(Protocol):
    """Runs a function in a transaction and waits for its result."""

    def __call__(self, run: Callable[[Tx], T], /) -> T: ...


def configured_witnesses(settings: Settings) -> list[WitnessTarget]:
    """The configured witnesses."""
    return [client.parse_target(text) for text in settings.witnesses]


def last_checkpoints(tx: Tx) -> list[StoredCheckpoint]:
    """The newest checkpoint of each log that this file appends to."""
    state, found = chain.active_log(tx), []
    if state is not None and state.checkpoints:
        note = _read_note(chain.open_log(tx, state.id), state.sealed_size)
        found.append(StoredCheckpoint("transactions", state.id, state.sealed_size, note))
    if (last := logs.open_log(tx).find_last_checkpoint()) is not None:
        found.append(StoredCheckpoint("votes", 0, last[1], last[0]))
    return found


def _read_note(log: StoredLog, size: int) -> str:
    note: str | None = log.read_checkpoint_column(size, "note")
    if note is None:
        raise Conflict(f"there is no checkpoint of {counted(size, 'entry', 'entries')} any more", "make one anew")
    return note


def is_missing_at(target: WitnessTarget, found: StoredCheckpoint) -> bool:
    """Whether a witness has not taken a checkpoint yet, as far as that can be seen from here."""
    head, signatures = checkpoint.parse(found.note)
    if target.kind != "http":
        last = client.last_note(target, head.origin)
        return last is None or checkpoint.parse(last)[0].size < head.size
    assert target.vkey is not None, "an HTTP witness has a key"
    key = cosignature.parse_witness_vkey(target.vkey)
    return (key.name, key.key_id) not in {(line.name, line.key_id) for line in signatures}


def submit_checkpoint(
    target: WitnessTarget, found: StoredCheckpoint, read: InTransaction, write: InTransaction
) -> WitnessResult:
    """Have a witness take a checkpoint; its lines are added to the stored note. Blocks, up to a minute."""
    shown = target.place if target.kind == "http" else str(target)
    try:
        taken = client.submit(target, found.note, lambda old: read(lambda tx: _consistency(tx, found, old)))
        if taken.lines:
            write(lambda tx: _add_lines(tx, found, taken.lines))
    except Conflict as error:
        code = next((code for code in CODES if error.message.startswith(f"{code}:")), None)
        return WitnessResult(witness=shown, outcome="failed" if code is None else "seen", code=code, told=error.message)
    except CortexError as error:
        return WitnessResult(witness=shown, outcome="failed", told=error.message)
    return WitnessResult(witness=shown, outcome="cosigned" if taken.lines else "kept")


async def attest_head(
    ctx: Context, head: Head, stored: StoredCheckpoint, *, witness: bool | None, timestamped: bool
) -> Head:
    """Send a new checkpoint to the witnesses and the timestamp authority, and add the results to `head`."""
    results = await ask_witnesses(ctx, stored, wanted=witness)
    stamp = await timestamp_checkpoint(ctx, stored) if timestamped else None
    note = await ctx.database.read(lambda tx: _read_note(stored.open_log(tx), stored.size))
    return structs.replace(head, note=note, witnesses=results, timestamp=stamp)


async def ask_witnesses(ctx: Context, found: StoredCheckpoint, *, wanted: bool | None) -> list[WitnessResult]:
    """What each configured witness says to a checkpoint: none are asked where that is not `wanted`."""
    asked = configured_witnesses(ctx.settings) if wanted is not False else []
    if wanted and not asked:
        raise Invalid("no witnesses are configured", "set `witnesses`, see docs/ledger.md")
    loop = asyncio.get_running_loop()

    def read(run: Callable[[Tx], T], /) -> T:
        return asyncio.run_coroutine_threadsafe(ctx.database.read(run), loop).result()

    def write(run: Callable[[Tx], T], /) -> T:
        return asyncio.run_coroutine_threadsafe(ctx.database.write(run), loop).result()

    return list(
        await asyncio.gather(*(asyncio.to_thread(submit_checkpoint, target, found, read, write) for target in asked))
    )


async def timestamp_checkpoint(ctx: Context, found: StoredCheckpoint) -> StampedNote:
    """A timestamp of a checkpoint's text: the one it has, else a new one, which is kept with the checkpoint."""
    token: bytes | None = await ctx.database.read(lambda tx: _token(tx, found))
    text = checkpoint.split_note(found.note)[0].encode()
    if token is None:
        url = ctx.settings.timestamp_url
        if url is None:
            raise Invalid("no timestamp authority is configured", "set timestamp.url to that of an RFC 3161 authority")
        token = await asyncio.to_thread(timestamp.request_timestamp, url, text)
        given = token
        token = await ctx.database.write(lambda tx: _keep_token(tx, found, given))
    if ctx.settings.timestamp_roots is None:
        return StampedNote(bytes=len(token), at=None, by=None, told="not checked: timestamp.roots is not set")
    checked = timestamp.check(token, text, _roots(ctx.settings.timestamp_roots))
    return StampedNote(bytes=len(token), at=checked.at, by=checked.by, told=None)


def exit_code(found: list[WitnessResult]) -> int:
    """1 where a witness has seen another history, 3 where one could not be had, else 0."""
    outcomes = {each.outcome for each in found}
    return 1 if "seen" in outcomes else 3 if "failed" in outcomes else 0


def _consistency(tx: Tx, found: StoredCheckpoint, old: int) -> list[bytes]:
    return merkle.consistency_proof(old, found.size, found.open_log(tx).read_node)


def _add_lines(tx: Tx, found: StoredCheckpoint, lines: tuple[str, ...]) -> None:
    """Add to the note as it is now: others may have added theirs meanwhile."""
    log = found.open_log(tx)
    log.write_checkpoint_column(found.size, "note", cosignature.add_lines(_read_note(log, found.size), lines))


def _token(tx: Tx, found: StoredCheckpoint) -> bytes | None:
    token: bytes | None = found.open_log(tx).read_checkpoint_column(found.size, "external_proof")
    return token


def _keep_token(tx: Tx, found: StoredCheckpoint, token: bytes) -> bytes:
    """The token that is kept: the first one, whose time says more."""
    kept = _token(tx, found)
    if kept is None:
        found.open_log(tx).write_checkpoint_column(found.size, "external_proof", token)
    return kept or token


def _roots(path: Path) -> bytes:
    try:
        return read_start(path, limits.TIMESTAMP_ROOTS_BYTES_MAX + 1)
    except OSError as error:
        raise Unavailable(f"{path} cannot be read ({error.strerror})", "see timestamp.roots") from None
