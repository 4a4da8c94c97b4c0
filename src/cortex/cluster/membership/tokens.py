"""Join tokens. Each pins the key of the member that issued it, and only that member knows and redeems it."""

import base64
import hashlib
import secrets
import struct
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base.system import private_files
from cortex.cluster.membership.roster import RosterEntry
from cortex.errors import Invalid, TooLarge, Unauthenticated, Unavailable

TOKENS_MAX = 100

_PREFIX = "ctxjoin_"
# The issuer's id, the secret, the issuer's port and the length of its host, which follows.
_HEAD = struct.Struct("!32s16sHB")
_HINT = "`cortex cluster token` on a member prints a new one"


class ParsedToken(Struct, frozen=True):
    """What a token holds."""

    issuer: str
    secret: bytes
    host: str
    port: int


class _Issued(Struct):
    expires_at: str
    uses: int
    used_by: list[str] = []


def issue_token(path: Path, issuer: RosterEntry, *, uses: int, now: str, expires_at: str) -> str:
    """Make a token, and record its digest in the file `path`."""
    secret, host = secrets.token_bytes(16), issuer.host.encode()
    with private_files.exclusive(path):
        issued = {digest: token for digest, token in _read(path).items() if token.expires_at > now}
        if len(issued) >= TOKENS_MAX:
            raise TooLarge(f"{TOKENS_MAX} tokens have not expired yet", f"delete {path} to withdraw them all")
        issued[hashlib.sha256(secret).hexdigest()] = _Issued(expires_at, uses)
        private_files.replace(path, msgspec.json.encode(issued).decode())
    packed = _HEAD.pack(bytes.fromhex(issuer.id), secret, issuer.port, len(host)) + host
    return _PREFIX + base64.urlsafe_b64encode(packed).decode().rstrip("=")


def parse_token(text: str) -> ParsedToken:
    """Read a token. Raises Invalid, without repeating the text."""
    text = text.strip()
    try:
        packed = base64.urlsafe_b64decode(text.removeprefix(_PREFIX) + "==")
        issuer, secret, port, length = _HEAD.unpack_from(packed)
        if text.startswith(_PREFIX) and len(packed) == _HEAD.size + length:
            return ParsedToken(issuer.hex(), secret, packed[_HEAD.size :].decode("ascii"), port)
    except (ValueError, struct.error):
        pass
    raise Invalid(f"this is not a whole join token, which begins with {_PREFIX}", _HINT)


def check_token(path: Path, secret: bytes, joiner: str, now: str) -> None:
    """Raise Unauthenticated unless the token admits this node. A node may repeat its own interrupted join."""
    _find_valid(_read(path), secret, joiner, now)


def redeem_token(path: Path, secret: bytes, joiner: str, now: str) -> None:
    """As `check_token`, and count the use."""
    with private_files.exclusive(path):
        issued = _read(path)
        token = _find_valid(issued, secret, joiner, now)
        token.used_by = sorted({*token.used_by, joiner})
        private_files.replace(path, msgspec.json.encode(issued).decode())


def _find_valid(issued: dict[str, _Issued], secret: bytes, joiner: str, now: str) -> _Issued:
    token = issued.get(hashlib.sha256(secret).hexdigest())
    if token is None:
        raise Unauthenticated("the token is unknown, or has expired", _HINT)
    if token.expires_at <= now:
        raise Unauthenticated(f"the token expired at {token.expires_at}", _HINT)
    if joiner not in token.used_by and len(token.used_by) >= token.uses:
        raise Unauthenticated("the token is used up", _HINT)
    return token


def _read(path: Path) -> dict[str, _Issued]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, _Issued])
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, msgspec.DecodeError):
        raise Unavailable(f"the member's {path.name} cannot be read", f"delete it; {_HINT}") from None
