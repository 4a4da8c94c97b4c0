"""A witness's responses to `add-checkpoint` and monitoring requests (C2SP tlog-witness), without the HTTP server."""

import logging
import re
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from cortex.base import limits
from cortex.base.system.files import read_start
from cortex.errors import Corrupt, CortexError, Invalid, Unavailable
from cortex.ledger import checkpoint as checkpoints
from cortex.ledger.checkpoint import Checkpoint
from cortex.trust.witness_server.state import CosignDecision, WitnessState
from cortex.trust.witnesses import trust_file
from cortex.trust.witnesses.cosignature import WitnessSigner
from cortex.trust.witnesses.trust_file import TrustedKey

TEXT = "text/plain; charset=utf-8"
SIZE = "text/x.tlog.size"

logger = logging.getLogger("cortex.witness.protocol")

_REQUEST = re.compile(
    rf"old (0|[1-9][0-9]{{0,18}})\n((?:[A-Za-z0-9+/]{{43}}=\n){{0,{limits.WITNESS_PROOF_LINES_MAX}}})\n(.+)", re.DOTALL
)
_STATUSES = {
    "cosigned": HTTPStatus.OK,
    "stale": HTTPStatus.CONFLICT,
    "forked": HTTPStatus.UNPROCESSABLE_ENTITY,
    "unproven": HTTPStatus.UNPROCESSABLE_ENTITY,
}


@dataclass(frozen=True, slots=True)
class Reply:
    """An HTTP status and a text body."""

    status: HTTPStatus
    text: str
    content_type: str = TEXT


class AcceptedLogs:
    """The logs in a trust file. The file is small and may change, so it is read again for every request."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read: tuple[bytes, tuple[TrustedKey, ...]] = (b"", ())
        self._last_warning = ""

    def list_vkeys(self, origin: str) -> list[str]:
        return [log.vkey for log in self._read_logs() if log.name == origin]

    def check(self) -> None:
        self._read_logs()

    def _read_logs(self) -> tuple[TrustedKey, ...]:
        try:
            content = read_start(self._path, limits.TRUST_FILE_BYTES_MAX + 1)
            known, logs = self._read
            if content != known:
                logs = trust_file.parse_logs(content.decode())
                self._read = content, logs
        except (OSError, UnicodeDecodeError, Invalid) as error:
            # Do not fall back to the previous contents, since the edit may have been meant to remove a key.
            message = f"cannot use the trust file {self._path}: {error}"
            if message != self._last_warning:
                logger.warning("%s", message)
            self._last_warning = message
            raise Unavailable(message, "fix the file; it is reloaded automatically") from None
        self._last_warning = ""
        return logs


def handle_add_checkpoint(body: bytes, state: WitnessState, logs: AcceptedLogs, signer: WitnessSigner) -> Reply:
    try:
        old, proof, note = _parse_request(body)
        head, _ = checkpoints.parse(note)
    except Corrupt as error:
        return Reply(HTTPStatus.BAD_REQUEST, f"{error.message}\n")
    try:
        vkeys = logs.list_vkeys(head.origin)
        if not vkeys:
            return Reply(HTTPStatus.NOT_FOUND, "unknown log\n")
        vkey = _find_signing_key(note, vkeys)
        if vkey is None:
            return Reply(HTTPStatus.FORBIDDEN, "no signature by a known key of this log\n")
        if old > head.size:
            return Reply(
                HTTPStatus.BAD_REQUEST, f"the old size {old} is larger than the checkpoint's size {head.size}\n"
            )
        decision = state.advance(head, _drop_unknown_signatures(note, vkeys), vkey, old, proof, signer)
    except Unavailable:
        return Reply(HTTPStatus.SERVICE_UNAVAILABLE, "the witness is temporarily unavailable\n")
    except CortexError:
        logger.exception("cannot process a checkpoint of %a", head.origin)
        return Reply(HTTPStatus.INTERNAL_SERVER_ERROR, "internal error: see the witness's server log\n")
    return _build_reply(decision, head, note)


def answer_monitor(origin_hash: str, state: WitnessState, signer: WitnessSigner) -> Reply:
    try:
        note = state.find_cosigned(origin_hash, signer)
    except Unavailable:
        return Reply(HTTPStatus.SERVICE_UNAVAILABLE, "the witness is temporarily unavailable\n")
    except CortexError:
        logger.exception("cannot read the checkpoint of %s", origin_hash)
        return Reply(HTTPStatus.INTERNAL_SERVER_ERROR, "internal error: see the witness's server log\n")
    if note is None:
        return Reply(HTTPStatus.NOT_FOUND, "no checkpoint of this log was cosigned\n")
    return Reply(HTTPStatus.OK, note)


def _drop_unknown_signatures(note: str, vkeys: list[str]) -> str:
    """Remove unverified signatures. Anyone can add one, and a bad one would make a monitor reject the note."""
    text, signatures = checkpoints.split_note(note)
    known = {(key.name, key.key_id) for key in map(checkpoints.parse_vkey, vkeys)}
    lines = [line for line in dict.fromkeys(signatures) if (line.name, line.key_id) in known]
    return f"{text}\n" + "".join(
        f"— {line.name} {checkpoints.encode_base64(line.key_id + line.signature)}\n" for line in lines
    )


def _build_reply(decision: CosignDecision, head: Checkpoint, note: str) -> Reply:
    status = _STATUSES[decision.outcome]
    if decision.outcome == "forked":
        # This note and the stored one prove that the log signed two histories. A bad consistency proof would not show
        # that, because anyone can attach one to a valid note.
        logger.warning("SPLIT_VIEW: %a signed a different root over %s leaves: %a", head.origin, head.size, note)
    if status == HTTPStatus.CONFLICT:
        return Reply(status, f"{decision.size}\n", SIZE)
    return Reply(status, decision.text if decision.outcome == "cosigned" else f"{decision.text}\n")


def _parse_request(body: bytes) -> tuple[int, list[bytes], str]:
    try:
        matched = _REQUEST.fullmatch(body.decode())
    except UnicodeDecodeError:
        matched = None
    if matched is None:
        raise Corrupt("malformed request: expected an old size, a proof, a blank line and a checkpoint")
    proof = [checkpoints.decode_base64(line) for line in matched[2].splitlines()]
    return int(matched[1]), proof, matched[3]


def _find_signing_key(note: str, vkeys: list[str]) -> str | None:
    """Return the first of `vkeys` that signed the note. Return None if none did, or if a signature is invalid."""
    try:
        checkpoints.verify(note, vkeys)
    except Corrupt:
        return None
    names = {(line.name, line.key_id) for line in checkpoints.parse(note)[1]}
    keys = [(vkey, checkpoints.parse_vkey(vkey)) for vkey in vkeys]
    return next(vkey for vkey, key in keys if (key.name, key.key_id) in names)
