"""The files of agents' private keys: their paths, and creating, loading, importing and rotating them.

In Cortex's home folder, `agents/<log>/NAME.key` is an agent's own key, `custody/<log>/NAME.key` is a key that the
server signs with on its behalf, and `admin/<log>.key` is the admin key. Only a rotation overwrites a key.
"""

import base64
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from nacl.signing import SigningKey

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.system import files, private_files
from cortex.errors import Conflict, Corrupt, CortexError, Invalid, Unavailable
from cortex.ledger.checkpoint import SEED_BYTES
from cortex.settings.value_types import AGENT_PATTERN

Custody = Literal["agent", "server"]

SEED_PATTERN = "[A-Za-z0-9+/]{43}="

_NAME = compile_lazily(AGENT_PATTERN)
_ORIGIN = compile_lazily("cortex/votes/([0-9a-f]{16})/([0-9a-f]{16})")
_KEY = compile_lazily(f"cortex-agent-key/v1 ([^ ]+) ([^ ]+) ({SEED_PATTERN})")
_SEED = compile_lazily(SEED_PATTERN)
_SEED_HEX = compile_lazily("[0-9a-fA-F]{64}")
# Windows treats these names as devices, whatever their extension.
_DEVICES = compile_lazily("(?:con|prn|aux|nul|com[0-9]|lpt[0-9])(?=\\.|$)")
_UPPER = compile_lazily("[A-Z]")

_hint = "restore the correct file, or register the agent with another key"
_MISSING_HINT = "create one with `cortex agent add NAME`, or pass the file with `--key FILE`"


@dataclass(frozen=True, slots=True)
class AgentKey:
    """An agent's name and the seed of its Ed25519 key."""

    name: str
    seed: bytes = field(repr=False)

    def __post_init__(self) -> None:
        check_name(self.name)
        if len(self.seed) != SEED_BYTES:
            raise Invalid(f"invalid seed length: {len(self.seed)} bytes", f"pass {SEED_BYTES} bytes")

    @property
    def public(self) -> bytes:
        return bytes(SigningKey(self.seed).verify_key)

    def sign(self, message: bytes) -> bytes:
        return SigningKey(self.seed).sign(message).signature


@dataclass(frozen=True, slots=True)
class FoundKey:
    """A key found on this machine. `custody` says who holds it."""

    key: AgentKey
    custody: Custody


def check_name(name: str) -> None:
    if _NAME().fullmatch(name) is None or name in {".", ".."}:
        raise Invalid(
            f"invalid agent name {ascii(name)[:80]}", "use 1 to 64 letters, digits, dots, dashes, '_' and '@'"
        )


def get_log_folder(origin: str) -> str:
    matched = _ORIGIN().fullmatch(origin)
    if matched is None:
        raise Corrupt(
            f"invalid vote ledger origin {ascii(origin)[:80]}",
            "the form is cortex/votes/<16 hex>/<16 hex>; run `cortex vote-ledger verify` to see what was changed",
        )
    return f"{matched[1]}-{matched[2]}"


def get_agent_path(home: Path, origin: str, name: str) -> Path:
    return home / "agents" / get_log_folder(origin) / f"{_to_file_stem(name)}.key"


def get_receipts_path(home: Path, origin: str, name: str) -> Path:
    return home / "agents" / get_log_folder(origin) / f"{_to_file_stem(name)}.receipts"


def get_custody_path(home: Path, origin: str, name: str) -> Path:
    return home / "custody" / get_log_folder(origin) / f"{_to_file_stem(name)}.key"


def get_admin_path(home: Path, origin: str) -> Path:
    return home / "admin" / f"{get_log_folder(origin)}.key"


def make(path: Path, name: str, origin: str, new: AgentKey | None = None) -> AgentKey:
    """Load the key file. If it is missing, create it from `new` or a random key. Racing processes get one key."""
    check_name(name)
    get_log_folder(origin)
    try:
        private_files.make(path, _encode(new or AgentKey(name, os.urandom(SEED_BYTES)), origin))
    except Conflict:
        pass
    return load(path, name, origin)


def install(path: Path, key: AgentKey, origin: str) -> None:
    """Store `key` in the file. If the file holds a different key, keep that one beside it, as a rotation does."""
    if make(path, key.name, origin, key) == key:
        return
    with _lock_for_rotation(path) as (current, _):
        if current != key:
            private_files.replace(private_files.locate_next_key(path), _encode(key, origin))
            private_files.take_next(path, keep_old=True)


def load(path: Path, name: str | None = None, origin: str | None = None) -> AgentKey:
    """Load a key file, and check that it belongs to `name` and `origin` if they are set.

    Raises NotFound if it is missing, Unavailable if it is unusable, and Conflict if it has another owner.
    """
    key, log = _read(path)
    _check_owner(path, key.name, log, name, origin)
    return key


def find(home: Path, origin: str, name: str) -> FoundKey | None:
    if files.stat_or_none(own := get_agent_path(home, origin, name)) is not None:
        return FoundKey(load(own, name, origin), "agent")
    if files.stat_or_none(in_custody := get_custody_path(home, origin, name)) is not None:
        return FoundKey(load(in_custody, name, origin), "server")
    return None


def import_key(path: Path, name: str | None = None, origin: str | None = None) -> AgentKey:
    """Load a key file, or a file with only a seed in hex or base64. A bare seed needs a `name`."""
    text = private_files.read(path, "pass the path of a key file")
    seed = _parse_bare_seed(text)
    if seed is None:
        key, log = _parse(path, text)
        _check_owner(path, key.name, log, name, origin)
        return key
    if name is None:
        raise Invalid(f"{path} does not name the key's agent", "pass the agent's name")
    return AgentKey(name, seed)


def prepare_next(path: Path, new: AgentKey | None = None) -> AgentKey:
    with _lock_for_rotation(path) as (current, origin):
        return make(private_files.locate_next_key(path), current.name, origin, new)


def take_next(path: Path, *, keep_old: bool = False) -> AgentKey:
    with _lock_for_rotation(path) as (current, origin):
        prepared = _load_next(path, current.name, origin)
        private_files.take_next(path, keep_old=keep_old)
        return prepared


def iter_old_keys(path: Path, name: str, origin: str) -> Iterator[tuple[Path, AgentKey]]:
    """Yield the agent's rotated-out keys next to `path`, newest first. Skip files that are not its keys."""
    for old in private_files.list_old_keys(path):
        try:
            key = load(old, name, origin)
        except CortexError:
            continue
        yield old, key


def put_back(path: Path, old: Path) -> Path:
    """Reinstate an old key. Return the path to which the newer key was moved."""
    with _lock_for_rotation(path):
        return private_files.put_back(path, old)


def decode_seed(text: str) -> bytes | None:
    """Decode a base64 seed. Return None unless the text is the canonical encoding."""
    if _SEED().fullmatch(text) is None:
        return None
    seed = base64.b64decode(text)
    return seed if base64.b64encode(seed).decode() == text else None


def _to_file_stem(name: str) -> str:
    """Encode an agent's name as a file name.

    On a case-insensitive file system, two names must not share a key file. Rejecting the second name would let the
    first registrant block others. A capital letter is therefore written as a plus sign and the lowercase letter, and
    names cannot contain a plus sign. A Windows device name gets a plus sign appended.
    """
    check_name(name)
    lowercase = _UPPER().sub(lambda letter: f"+{letter[0].lower()}", name)
    return (
        _DEVICES().sub(lambda device: f"{device[0]}+", lowercase, count=1) if _DEVICES().match(lowercase) else lowercase
    )


def _encode(key: AgentKey, origin: str) -> str:
    return f"cortex-agent-key/v1 {key.name} {origin} {base64.b64encode(key.seed).decode()}\n"


def _read(path: Path) -> tuple[AgentKey, str]:
    return _parse(path, private_files.read(path, _MISSING_HINT))


def _parse(path: Path, text: str) -> tuple[AgentKey, str]:
    matched = _KEY().fullmatch(text)
    seed = decode_seed(matched[3]) if matched else None
    if matched is None or seed is None:
        raise Unavailable(f"{path} is not an agent key file", _hint)
    try:
        get_log_folder(matched[2])
        return AgentKey(matched[1], seed), matched[2]
    except (Corrupt, Invalid) as error:
        raise Unavailable(f"{path} is not an agent key file: {error.message}", _hint) from None


def _check_owner(path: Path, has_name: str, has_origin: str, name: str | None, origin: str | None) -> None:
    if name not in {None, has_name}:
        raise Conflict(f"{path} holds the key of {has_name}, not of {name}", _hint)
    if origin not in {None, has_origin}:
        raise Conflict(f"{path} holds a key for the log {has_origin}, not for {origin}", _hint)


def _parse_bare_seed(text: str) -> bytes | None:
    return bytes.fromhex(text) if _SEED_HEX().fullmatch(text) else decode_seed(text)


def _load_next(path: Path, name: str, origin: str) -> AgentKey:
    next_path = private_files.locate_next_key(path)
    key, log = _parse(next_path, private_files.read(next_path, "prepare the next key first"))
    _check_owner(next_path, key.name, log, name, origin)
    return key


@contextmanager
def _lock_for_rotation(path: Path) -> Iterator[tuple[AgentKey, str]]:
    _read(path)  # avoid creating a lock file for a missing key
    with private_files.lock_exclusively(path):
        private_files.refuse_link(path)
        yield _read(path)
