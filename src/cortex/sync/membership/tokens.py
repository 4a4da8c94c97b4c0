"""Join tokens. A token pins the key of the member that issued it, and only that member can redeem it."""

import base64
import hashlib
import secrets
import struct
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.system import private_files
from cortex.errors import Invalid, TooLarge, Unauthenticated, Unavailable
from cortex.sync.membership.roster import RosterEntry

TOKENS_MAX = 100

_PREFIX = "ctxjoin_"
# The issuer's id, the secret, the issuer's port, and the length of the host name that follows.
_HEAD = struct.Struct("!32s16sHB")
_HINT = "run `cortex cluster token` on a member to get a new token"


class ParsedToken(Struct, frozen=True):
    """The fields of a join token."""

    issuer: str
    secret: bytes
    host: str
    port: int


class _IssuedToken(Struct):
    expires_at: str
    uses: int
    used_by: list[str] = []


def issue_token(path: Path, issuer: RosterEntry, *, uses: int, now: str, expires_at: str) -> str:
    secret = secrets.token_bytes(16)
    host = issuer.host.encode()
    with private_files.lock_exclusively(path):
        issued = {digest: token for digest, token in _read_issued_tokens(path).items() if token.expires_at > now}
        if len(issued) >= TOKENS_MAX:
            raise TooLarge(f"too many unexpired join tokens (limit {TOKENS_MAX})", f"delete {path} to revoke them all")
        issued[hashlib.sha256(secret).hexdigest()] = _IssuedToken(expires_at, uses)
        private_files.replace(path, msgspec.json.encode(issued).decode())
    packed = _HEAD.pack(bytes.fromhex(issuer.id), secret, issuer.port, len(host)) + host
    return _PREFIX + base64.urlsafe_b64encode(packed).decode().rstrip("=")


def parse_token(text: str) -> ParsedToken:
    """Parse a token. Raises Invalid, without quoting the token."""
    text = text.strip()
    try:
        packed = base64.urlsafe_b64decode(text.removeprefix(_PREFIX) + "==")
        issuer, secret, port, length = _HEAD.unpack_from(packed)
        if text.startswith(_PREFIX) and len(packed) == _HEAD.size + length:
            return ParsedToken(issuer.hex(), secret, packed[_HEAD.size :].decode("ascii"), port)
    except ValueError, struct.error:
        pass
    raise Invalid(f"the join token is malformed or incomplete (it must start with {_PREFIX})", _HINT)


def check_token(path: Path, secret: bytes, joiner: str, now: str) -> None:
    """Raise Unauthenticated unless the token admits this node. A node may retry its own interrupted join."""
    _find_valid_token(_read_issued_tokens(path), secret, joiner, now)


def redeem_token(path: Path, secret: bytes, joiner: str, now: str) -> None:
    """Check the token as `check_token` does, and record this use."""
    with private_files.lock_exclusively(path):
        issued = _read_issued_tokens(path)
        token = _find_valid_token(issued, secret, joiner, now)
        token.used_by = sorted({*token.used_by, joiner})
        private_files.replace(path, msgspec.json.encode(issued).decode())


def _find_valid_token(issued: dict[str, _IssuedToken], secret: bytes, joiner: str, now: str) -> _IssuedToken:
    token = issued.get(hashlib.sha256(secret).hexdigest())
    if token is None:
        raise Unauthenticated("the token is unknown or has expired", _HINT)
    if token.expires_at <= now:
        raise Unauthenticated(f"the token expired at {token.expires_at}", _HINT)
    if joiner not in token.used_by and len(token.used_by) >= token.uses:
        raise Unauthenticated("the token has no uses left", _HINT)
    return token


def _read_issued_tokens(path: Path) -> dict[str, _IssuedToken]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, _IssuedToken])
    except FileNotFoundError:
        return {}
    except OSError, ValueError, msgspec.DecodeError:
        raise Unavailable(f"cannot read the member's {path.name}", f"delete it, then {_HINT}") from None
