"""The client that submits checkpoints to witnesses (a file, git or C2SP tlog-witness), and compares a log with them."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Literal
from urllib.parse import urlsplit

from msgspec import Struct

from cortex.base import limits, urls
from cortex.db.connect import Tx
from cortex.errors import Conflict, Corrupt, Invalid, Unavailable
from cortex.ledger import chain, checkpoint, merkle
from cortex.ledger import checkpoint as checkpoints
from cortex.ledger.chain import LogState
from cortex.ledger.checkpoint import Checkpoint
from cortex.ledger.findings import PASSING, UNFORESEEN, Findings, report_unexpected_errors
from cortex.ledger.stored_log import StoredLog
from cortex.trust.witnesses import cosignature, file_witness, git_witness

if TYPE_CHECKING:
    from cortex.base.system.http_post import HttpFailure, HttpReply

WITNESS_TIMEOUT_MS = 10_000
WITNESS_ANSWER_BYTES_MAX = limits.NOTE_BYTES_MAX
WITNESS_ATTEMPTS_MAX = 3
WITNESS_RETRY_MS = 60_000

# A function that returns the consistency proof from a smaller size to the note's size.
ProofFrom = Callable[[int], list[bytes]]

_SIZE = re.compile(rb"(0|[1-9][0-9]{0,18})\n?")
_ML_DSA_COSIGNATURE_BYTES = 8 + 2420  # a timestamp and an ML-DSA-44 signature
_TRANSIENT_RETRY_MS = 5_000
_URL_HINT = "check that the URL points to a witness"
_HINTS: dict[int, str] = {
    HTTPStatus.NOT_FOUND: "ask the witness's operator to add this log's key",
    HTTPStatus.FORBIDDEN: "ask the witness's operator to add this log's current key",
}
_LOCAL_WITNESSES = {"file": file_witness, "git": git_witness}


@dataclass(frozen=True, slots=True)
class WitnessTarget:
    """The location of a witness. `vkey` is the key that an HTTP witness signs with."""

    kind: Literal["file", "git", "http"]
    place: str
    vkey: str | None = None

    def __str__(self) -> str:
        return f"{self.place} {self.vkey}" if self.kind == "http" else f"{self.kind}:{self.place}"


@dataclass(frozen=True, slots=True)
class WitnessReply:
    """A witness's acceptance of a checkpoint. `lines` are its cosignatures, each ending in a newline."""

    target: WitnessTarget
    size: int
    lines: tuple[str, ...] = ()


def parse_target(text: str) -> WitnessTarget:
    for kind in ("file", "git"):
        place = text.removeprefix(f"{kind}:")
        if place != text:
            if not place.strip() or "\0" in place:
                raise Invalid(f"invalid path in the {kind} witness {ascii(text)[:80]}", f"use {kind}:PATH")
            return WitnessTarget("file" if kind == "file" else "git", place)
    url, _, vkey = text.strip().partition(" ")
    if not url.startswith(("http://", "https://")):
        raise Invalid(
            f"invalid witness {ascii(text)[:80]}", "use file:PATH, git:PATH, or a URL followed by the witness's key"
        )
    _check_url(url)
    if not vkey:
        raise Invalid(
            f"the witness's key is missing after {ascii(url)[:80]}", "use `URL VKEY`; the witness prints its key"
        )
    cosignature.parse_witness_vkey(vkey.strip())
    return WitnessTarget("http", url.rstrip("/"), vkey.strip())


def _check_url(url: str) -> None:
    if urls.parse_host(url) is None or "#" in url or urlsplit(url).query:
        raise Invalid(
            f"invalid witness URL {ascii(url)[:80]}",
            "use an http:// or https:// URL without a password or a query",
        )


def read_last_note(target: WitnessTarget, origin: str) -> str | None:
    """Return a file or git witness's last note for a log. Return None if it has none, or is an HTTP witness."""
    return None if target.kind == "http" else _LOCAL_WITNESSES[target.kind].read_last_note(Path(target.place), origin)


def submit(target: WitnessTarget, note: str, proof_from: ProofFrom) -> WitnessReply:
    """Submit a checkpoint to a witness. `proof_from(size)` proves consistency with the witness's last size.

    Raises Conflict (ROLLBACK, SPLIT_VIEW or HISTORY_REWRITTEN) if the witness has seen a different history, Corrupt if
    its response is invalid, and Unavailable if it cannot be reached.
    """
    head, _ = checkpoints.parse(note)
    if target.kind == "http":
        return _submit_over_http(target, note, head, proof_from)

    def is_newer(last: str | None) -> bool:
        return last is None or _is_extension(checkpoints.parse(last)[0], head, target, proof_from)

    _LOCAL_WITNESSES[target.kind].store_note(Path(target.place), head.origin, note, is_newer)
    return WitnessReply(target, head.size)


def _is_extension(last: Checkpoint, head: Checkpoint, target: WitnessTarget, proof_from: ProofFrom) -> bool:
    """Check whether `head` has more leaves than `last`. Raises Conflict if the histories differ."""
    if last.origin != head.origin:
        raise Corrupt(
            f"{target} holds a checkpoint of another log: {ascii(last.origin)[:80]}",
            "restore the witness's previous contents",
        )
    if head.size < last.size:
        raise _make_rollback_error(target, last.size, head.size)
    if head.size == last.size:
        if head.root != last.root:
            raise _make_split_view_error(target, head.size)
        return False
    if last.size:
        proof = proof_from(last.size)
        try:
            merkle.verify_consistency(last.size, head.size, proof, last.root, head.root)
        except Corrupt as error:
            raise _make_rewrite_error(target, last.size, head.size, error.message) from None
    return True


def _submit_over_http(target: WitnessTarget, note: str, head: Checkpoint, proof_from: ProofFrom) -> WitnessReply:
    """Submit with old size 0, and retry from the size that the witness reports.

    Another process may submit in between, so more than two attempts can be needed.
    """
    old = 0
    for _ in range(WITNESS_ATTEMPTS_MAX):
        response = _post_checkpoint(target, note, head, old, proof_from)
        if response.status == HTTPStatus.OK:
            return WitnessReply(target, head.size, _extract_cosignatures(target, note, response.body))
        if response.status != HTTPStatus.CONFLICT:
            raise _make_refusal_error(target, response, old, head.size)
        known = _SIZE.fullmatch(response.body)
        size = int(known[1]) if known is not None else old
        if size > head.size:
            raise _make_rollback_error(target, size, head.size)
        if size == old == head.size:
            raise _make_split_view_error(target, size)
        if size == old:
            raise Corrupt(
                f"{_describe_witness(target)} rejects the old size {old}, which it reported itself",
                f"its response was {response.format_body_excerpt()}",
            )
        old = size
    raise Unavailable(
        f"{_describe_witness(target)} is receiving checkpoints of this log from another process",
        "try again",
        WITNESS_RETRY_MS,
    )


def _post_checkpoint(target: WitnessTarget, note: str, head: Checkpoint, old: int, proof_from: ProofFrom) -> HttpReply:
    from cortex.base.system import http_post  # every agent session imports this module, and few have a witness

    proof = proof_from(old) if 0 < old < head.size else []
    lines = "".join(f"{checkpoints.encode_base64(node)}\n" for node in proof)
    response = http_post.post(
        f"{target.place}/add-checkpoint",
        f"old {old}\n{lines}\n{note}".encode(),
        kind=http_post.TEXT,
        max_bytes=WITNESS_ANSWER_BYTES_MAX,
        seconds=WITNESS_TIMEOUT_MS / 1000,
    )
    if isinstance(response, http_post.HttpFailure):
        raise _make_request_error(urls.parse_host(target.place), response)
    return response


def _make_request_error(host: str | None, failure: HttpFailure) -> Unavailable:
    match failure.kind:
        case "large":
            return Unavailable(f"{host} returned more than {WITNESS_ANSWER_BYTES_MAX} bytes", _URL_HINT)
        case "slow":
            return Unavailable(
                f"{host} did not answer in time", "check that the witness is running", _TRANSIENT_RETRY_MS
            )
        case "unreachable":
            hint = "check the URL, and that the witness is running"
            return Unavailable(f"cannot reach {host}: {failure.why}", hint, _TRANSIENT_RETRY_MS)


def _extract_cosignatures(target: WitnessTarget, note: str, body: bytes) -> tuple[str, ...]:
    """Return the verified signature lines of the witness's own key, ignoring those of other keys."""
    assert target.vkey is not None, "an HTTP witness has a key"
    key = cosignature.parse_witness_vkey(target.vkey)
    try:
        response_text = body.decode()
    except UnicodeDecodeError:
        raise Corrupt(f"the response of {_describe_witness(target)} is not UTF-8 text", _URL_HINT) from None
    if not response_text.endswith("\n"):
        raise Corrupt(f"the response of {_describe_witness(target)} does not end in a newline", _URL_HINT)
    own = []
    has_ml_dsa = False
    for line in response_text.removesuffix("\n").split("\n"):
        signature = checkpoints.parse_signature(line)
        if (signature.name, signature.key_id) == (key.name, key.key_id):
            own.append(f"{line}\n")
        has_ml_dsa |= len(signature.signature) == _ML_DSA_COSIGNATURE_BYTES
    if not own and has_ml_dsa:
        raise Unavailable(
            f"{_describe_witness(target)} cosigned with an ML-DSA-44 key, which Cortex cannot check yet, instead of "
            "the configured key",
            "ask its operator for an Ed25519 key",
        )
    if not own:
        raise Corrupt(
            f"the response of {_describe_witness(target)} has no signature by {key.name}",
            "ask its operator for its current key",
        )
    text, _ = checkpoints.split_note(note)
    # Verify only the new lines. Otherwise an earlier signature by this witness could make them pass.
    cosignature.verify_cosignature("".join((text, "\n", *own)), target.vkey)
    return tuple(own)


def _make_refusal_error(target: WitnessTarget, response: HttpReply, old: int, size: int) -> Conflict | Unavailable:
    if response.status == HTTPStatus.UNPROCESSABLE_ENTITY and old:
        return (
            _make_split_view_error(target, size)
            if old == size
            else _make_rewrite_error(target, old, size, response.format_body_excerpt())
        )
    is_transient = (
        response.status == HTTPStatus.TOO_MANY_REQUESTS or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    )
    message = f"{_describe_witness(target)} returned status {response.status}: {response.format_body_excerpt()}"
    return Unavailable(
        message, _HINTS.get(response.status, "contact its operator"), WITNESS_RETRY_MS if is_transient else None
    )


def _describe_witness(target: WitnessTarget) -> str:
    return f"the witness {target.place}"


def _make_rollback_error(target: WitnessTarget, seen: int, size: int) -> Conflict:
    return Conflict(
        f"ROLLBACK: {_describe_witness(target)} has seen {seen} leaves of this log, but the log has only {size}",
        "the log lost leaves, or an old copy of it is in use; verify it",
        reason="rollback",
    )


def _make_split_view_error(target: WitnessTarget, size: int) -> Conflict:
    return Conflict(
        f"SPLIT_VIEW: {_describe_witness(target)} has seen a different root over {size} leaves",
        "two histories exist; keep both checkpoints and verify the log",
        reason="split_view",
    )


def _make_rewrite_error(target: WitnessTarget, seen: int, size: int, why: str) -> Conflict:
    return Conflict(
        f"HISTORY_REWRITTEN: {_describe_witness(target)} has seen {seen} leaves that are not a prefix of the current"
        f" {size} ({why})",
        "earlier leaves were changed; keep both checkpoints and verify the log",
        reason="history_rewritten",
    )


# Comparison of a log with the last checkpoints that its witnesses hold. The witnesses are read first, and the log
# afterwards. A log only grows, so any entry that a witness saw and the log lacks has been lost.


class WitnessNote(Struct, frozen=True):
    """The last checkpoint of a log that a witness has stored."""

    witness: str
    origin: str
    note: str


def compare(tx: Tx, states: Iterable[LogState], notes: Iterable[WitnessNote], findings: Findings) -> None:
    known = {state.origin: state for state in states}
    for note in notes:
        if (state := known.get(note.origin)) is not None:  # another check reports a missing log
            with report_unexpected_errors(
                findings, f"the checkpoint of the witness {note.witness}", origin=note.origin
            ):
                compare_note(chain.open_log(tx, state.id), state.size, note, findings, partial(_explain_loss, state))


def _explain_loss(state: LogState, entry: int) -> str:
    # A log ends when the file is restored from a backup, or is used without its signing key.
    has_ended_before = not state.active and entry >= state.size
    return "; the ledger has since continued under another origin" if has_ended_before else ""


def compare_note(
    log: StoredLog, size: int, witness_note: WitnessNote, findings: Findings, explain_loss: Callable[[int], str]
) -> None:
    """Compare one note with a log of `size` entries.

    `explain_loss` returns the end of the message for an entry that is missing or changed, such as a known restore.
    """

    def fail(code: str, message: str, entry: int | None = None) -> None:
        findings.add(code, f"the witness {witness_note.witness} {message}", origin=witness_note.origin, entry=entry)

    try:
        head, _ = checkpoint.parse(witness_note.note)
    except Corrupt as error:
        fail("HISTORY_REWRITTEN", f"holds an invalid checkpoint: {error.message}")
        return
    if head.origin != witness_note.origin:
        fail("SPLIT_VIEW", f"holds a checkpoint of another log: {head.origin[:200]}")
    elif head.size > size:
        fail("ROLLBACK", f"has seen {head.size} entries, but the log has only {size}{explain_loss(head.size - 1)}")
    elif _find_root(log, head.size) != head.root:
        code = "SPLIT_VIEW" if log.has_signed_other_root(head.size, head.root) else "HISTORY_REWRITTEN"
        fail(code, f"has seen a different root over {head.size} entries{explain_loss(head.size - 1)}", head.size)


def _find_root(log: StoredLog, size: int) -> bytes | None:
    """Return the root of the first `size` entries. Return None for a damaged tree; the integrity pass reports it."""
    try:
        return log.compute_root(size)
    except PASSING:
        raise
    except UNFORESEEN:
        return None
