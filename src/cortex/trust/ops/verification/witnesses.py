"""Submission of either log's checkpoints to witnesses and to a timestamp authority."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Literal, Protocol

from msgspec import Meta, Struct, structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.result import Result
from cortex.base.system.files import read_start
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Invalid, Reason, Unavailable
from cortex.ledger import chain, checkpoint, merkle
from cortex.ledger.stored_log import StoredLog
from cortex.ops.context import Context
from cortex.settings import Settings
from cortex.trust.votes import log as logs
from cortex.trust.witnesses import client, cosignature
from cortex.trust.witnesses.client import WitnessTarget

LogName = Literal["transactions", "votes"]
Code = Literal["ROLLBACK", "SPLIT_VIEW", "HISTORY_REWRITTEN"]

_CODES: dict[Reason | None, Code] = {
    "rollback": "ROLLBACK",
    "split_view": "SPLIT_VIEW",
    "history_rewritten": "HISTORY_REWRITTEN",
}

Witness = Annotated[bool, Meta(description="Send the checkpoint to the configured witnesses (default: on).")]
Timestamp = Annotated[bool, Meta(description="Ask the configured authority for an RFC 3161 timestamp.")]


class WitnessResult(Result, frozen=True, kw_only=True):
    """One witness's outcome: it `cosigned` or `kept` the checkpoint, has `seen` a different history, or `failed`."""

    witness: str
    outcome: Literal["cosigned", "kept", "seen", "failed"]
    code: Code | None = None
    told: str | None = None


class StampedNote(Result, frozen=True, kw_only=True):
    """A checkpoint's timestamp. `at` and `by` are set if it was verified against root certificates."""

    bytes: int
    at: str | None
    by: str | None
    told: str | None


@dataclass(frozen=True, slots=True)
class StoredCheckpoint:
    """A stored checkpoint and the log that it belongs to."""

    log: LogName
    number: int
    size: int
    note: str

    def open_log(self, tx: Tx) -> StoredLog:
        return logs.open_log(tx) if self.log == "votes" else chain.open_log(tx, self.number)


class InTransaction(Protocol):
    """A callable that runs a function in a transaction and waits for its result."""

    def __call__[T](self, run: Callable[[Tx], T], /) -> T: ...


def list_witnesses(settings: Settings) -> list[WitnessTarget]:
    return [client.parse_target(text) for text in settings.witnesses]


def list_last_checkpoints(tx: Tx) -> list[StoredCheckpoint]:
    state = chain.find_active_log(tx)
    checkpoints = []
    if state is not None and state.checkpoints:
        note = _read_note(chain.open_log(tx, state.id), state.sealed_size)
        checkpoints.append(StoredCheckpoint("transactions", state.id, state.sealed_size, note))
    if (last := logs.open_log(tx).find_last_checkpoint()) is not None:
        checkpoints.append(StoredCheckpoint("votes", 0, last[1], last[0]))
    return checkpoints


def _read_note(log: StoredLog, size: int) -> str:
    note: str | None = log.read_checkpoint_column(size, "note")
    if note is None:
        raise Conflict(
            f"the checkpoint of {format_count(size, 'entry', 'entries')} no longer exists", "create a new checkpoint"
        )
    return note


def is_missing_at(target: WitnessTarget, stored: StoredCheckpoint) -> bool:
    head, signatures = checkpoint.parse(stored.note)
    if target.kind != "http":
        last = client.read_last_note(target, head.origin)
        return last is None or checkpoint.parse(last)[0].size < head.size
    assert target.vkey is not None, "an HTTP witness has a key"
    key = cosignature.parse_witness_vkey(target.vkey)
    return (key.name, key.key_id) not in {(line.name, line.key_id) for line in signatures}


def submit_checkpoint(
    target: WitnessTarget, stored: StoredCheckpoint, read: InTransaction, write: InTransaction
) -> WitnessResult:
    """Submit a checkpoint to a witness, and add its cosignatures to the stored note. Blocks for up to a minute."""
    name = target.place if target.kind == "http" else str(target)
    try:
        reply = client.submit(target, stored.note, lambda old: read(lambda tx: _prove_consistency(tx, stored, old)))
        if reply.lines:
            write(lambda tx: _add_lines(tx, stored, reply.lines))
    except Conflict as error:
        code = _CODES.get(error.reason)
        return WitnessResult(witness=name, outcome="failed" if code is None else "seen", code=code, told=error.message)
    except CortexError as error:
        return WitnessResult(witness=name, outcome="failed", told=error.message)
    return WitnessResult(witness=name, outcome="cosigned" if reply.lines else "kept")


async def attest_head[Head: Struct](
    ctx: Context, head: Head, stored: StoredCheckpoint, *, witness: bool | None, timestamped: bool
) -> Head:
    results = await ask_witnesses(ctx, stored, wanted=witness)
    stamp = await timestamp_checkpoint(ctx, stored) if timestamped else None
    note = await ctx.database.read(lambda tx: _read_note(stored.open_log(tx), stored.size))
    return structs.replace(head, note=note, witnesses=results, timestamp=stamp)


async def ask_witnesses(ctx: Context, stored: StoredCheckpoint, *, wanted: bool | None) -> list[WitnessResult]:
    targets = list_witnesses(ctx.settings) if wanted is not False else []
    if wanted and not targets:
        raise Invalid("no witnesses are configured", "set `witnesses`, see docs/guides/verify.md")
    loop = asyncio.get_running_loop()

    def read[T](run: Callable[[Tx], T], /) -> T:
        return asyncio.run_coroutine_threadsafe(ctx.database.read(run), loop).result()

    def write[T](run: Callable[[Tx], T], /) -> T:
        return asyncio.run_coroutine_threadsafe(ctx.database.write(run), loop).result()

    return list(
        await asyncio.gather(*(asyncio.to_thread(submit_checkpoint, target, stored, read, write) for target in targets))
    )


async def timestamp_checkpoint(ctx: Context, stored: StoredCheckpoint) -> StampedNote:
    from cortex.trust.witnesses import timestamp  # it loads the HTTP client, which agent sessions do not need

    token: bytes | None = await ctx.database.read(lambda tx: _read_token(tx, stored))
    text = checkpoint.split_note(stored.note)[0].encode()
    if token is None:
        url = ctx.settings.timestamp_url
        if url is None:
            raise Invalid(
                "no timestamp authority is configured", "set timestamp.url to the URL of an RFC 3161 authority"
            )
        token = await asyncio.to_thread(timestamp.request_timestamp, url, text)
        new_token = token
        token = await ctx.database.write(lambda tx: _store_token(tx, stored, new_token))
    if ctx.settings.timestamp_roots is None:
        return StampedNote(bytes=len(token), at=None, by=None, told="not checked: timestamp.roots is not set")
    checked = timestamp.check(token, text, _read_roots(ctx.settings.timestamp_roots))
    return StampedNote(bytes=len(token), at=checked.at, by=checked.by, told=None)


def compute_exit_code(results: list[WitnessResult]) -> int:
    """Return 1 if a witness has seen a different history, 3 if one failed, and otherwise 0."""
    outcomes = {each.outcome for each in results}
    return 1 if "seen" in outcomes else 3 if "failed" in outcomes else 0


def _prove_consistency(tx: Tx, stored: StoredCheckpoint, old: int) -> list[bytes]:
    return merkle.build_consistency_proof(old, stored.size, stored.open_log(tx).read_node)


def _add_lines(tx: Tx, stored: StoredCheckpoint, lines: tuple[str, ...]) -> None:
    """Add cosignatures to the currently stored note, since other witnesses may have added theirs meanwhile."""
    log = stored.open_log(tx)
    log.write_checkpoint_column(stored.size, "note", cosignature.add_lines(_read_note(log, stored.size), lines))


def _read_token(tx: Tx, stored: StoredCheckpoint) -> bytes | None:
    token: bytes | None = stored.open_log(tx).read_checkpoint_column(stored.size, "external_proof")
    return token


def _store_token(tx: Tx, stored: StoredCheckpoint, token: bytes) -> bytes:
    """Store a timestamp token unless one exists, and return the stored one. An earlier time is stronger evidence."""
    existing = _read_token(tx, stored)
    if existing is None:
        stored.open_log(tx).write_checkpoint_column(stored.size, "external_proof", token)
    return existing or token


def _read_roots(path: Path) -> bytes:
    try:
        return read_start(path, limits.TIMESTAMP_ROOTS_BYTES_MAX + 1)
    except OSError as error:
        raise Unavailable(f"cannot read {path}: {error.strerror}", "check the timestamp.roots setting") from None
