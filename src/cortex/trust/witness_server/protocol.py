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
from cortex.trust.witnesses.cosignature import WitnessSigner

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

TRUST_NAMES_MAX = 256

_CONTROL = re.compile("[\x00-\x08\x0b-\x1f\x7f]")
_BLANK = re.compile("[ \t]+")
_OTHER_LINES = ("genesis", "witness", "group", "quorum", "threshold")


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
                logs = parse_logs(content.decode())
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


# The parser for trust files, which list the logs that a witness accepts. Lines meant for verifiers (C2SP tlog-policy)
# are ignored here, and only `verify.py` reads them. The output of `cortex vote-ledger checkpoint` is therefore a valid
# trust file.


@dataclass(frozen=True, slots=True)
class TrustedKey:
    """A trusted signing key of a log. `name` is the log's origin."""

    name: str
    vkey: str


def parse_logs(text: str) -> tuple[TrustedKey, ...]:
    if len(text) > limits.TRUST_FILE_BYTES_MAX:
        raise Invalid(
            f"the trust file is too long: {len(text)} characters", f"the limit is {limits.TRUST_FILE_BYTES_MAX}"
        )
    logs: list[TrustedKey] = []
    known: set[tuple[str, bytes]] = set()
    for number, line in enumerate(text.split("\n"), start=1):
        try:
            words = _split_words(line)
            if words and words[0] == "log":
                logs.append(_parse_log_line(words[1:], known))
            elif words and words[0] not in _OTHER_LINES:
                lines = ", ".join(("log", *_OTHER_LINES))
                raise Invalid(f"unknown keyword {ascii(words[0])[:80]}", f"start each line with one of: {lines}")
        except Invalid as error:
            raise Invalid(f"line {number}: {error.message}", error.hint) from None
    return tuple(logs)


def _split_words(line: str) -> list[str]:
    control = _CONTROL.search(line)
    if control is not None:
        raise Invalid(f"unexpected control character U+{ord(control[0]):04X}", "use LF line endings, spaces and tabs")
    stripped = line.strip(" \t")
    return [] if not stripped or stripped.startswith("#") else _BLANK.split(stripped)


def _parse_log_line(words: list[str], known: set[tuple[str, bytes]]) -> TrustedKey:
    if len(words) not in {1, 2}:
        raise Invalid(f"expected 1 or 2 words after `log`, got {len(words)}", "the form is log <vkey> [<url>]")
    key = checkpoints.parse_vkey(words[0])
    # A node signs all its logs with one key, so only the same key under the same origin is a duplicate.
    if (key.name, key.public) in known:
        raise Invalid("duplicate key", "list each key once")
    if len(known) >= TRUST_NAMES_MAX:
        raise Invalid(f"more than {TRUST_NAMES_MAX} logs", "split the file")
    known.add((key.name, key.public))
    return TrustedKey(key.name, words[0])
