"""The canonical encodings that are hashed: leaves of the transactions log (RFC 8785) and digests of facts."""

import hashlib
import hmac
import json
from collections.abc import Collection
from json.encoder import encode_basestring
from typing import Any, TypedDict

from cortex.base import limits, times
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import Invalid, TooLarge
from cortex.ledger.fact_fields import FACT_FIELDS, FACT_PREFIX

VERSION = 1
# The kinds of entry that record a revision. A `restore` follows a retracted one, and so brings its fact back.
REVISION_KINDS = ("fact", "revise", "restore")
FACT_KINDS = (*REVISION_KINDS, "retract", "erase")
KINDS = frozenset({"origin", *FACT_KINDS, "rename", "import"})

_NULL_LENGTH = b"\xff" * 8
_INTEGER_MAX = limits.SEQ_MAX
_HASH = compile_lazily("[0-9a-f]{64}")
_FORBIDDEN = compile_lazily("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")

# The json module's C escaper matches RFC 8785: it escapes only quotes, backslashes and U+0000 to U+001F.
_text = encode_basestring

_hint = "use the line exactly as it was exported"


class Leaf(TypedDict):
    """The fields of a leaf, in the order in which they are encoded."""

    actor: str
    batch: int
    batch_n: int
    digest: str | None
    idx: int
    kind: str
    parent: str | None
    prev: str
    project: str | None
    rev: str | None
    subject: str | None
    ts: str
    v: int


# A leaf as the columns of a row, in the order of Leaf.
Row = tuple[
    str,
    int,
    int,
    str | None,
    int,
    str,
    str | None,
    str,
    str | None,
    str | None,
    str | None,
    str,
    int,
]


def encode_new_leaf(
    *,
    actor: str,
    batch: int,
    batch_n: int,
    digest: str | None,
    idx: int,
    kind: str,
    parent: str | None,
    prev: str,
    project: str | None,
    rev: str | None,
    subject: str | None,
    ts: str,
    v: int = VERSION,
) -> bytes:
    """Validate and encode a leaf to append. Raises Invalid for a value that the leaf format does not allow."""
    for name, number in (("batch", batch), ("batch_n", batch_n), ("idx", idx), ("v", v)):
        _check_integer(name, number)
    for name, text in (("actor", actor), ("kind", kind), ("prev", prev), ("ts", ts)):
        check_text(name, text)
    nullable = {"digest": digest, "parent": parent, "project": project, "rev": rev, "subject": subject}
    for name, optional in nullable.items():
        if optional is not None:
            check_text(name, optional)
    _check_version_and_kind(idx, kind, v)
    if not batch <= idx < batch + batch_n:
        raise Invalid(f"leaf {idx} is outside its batch", f"the batch has {batch_n} leaves from {batch}")
    _check_link(prev, ts)
    encoded = encode((actor, batch, batch_n, digest, idx, kind, parent, prev, project, rev, subject, ts, v))
    if len(encoded) > limits.BUNDLE_LINE_BYTES_MAX:
        hint = f"the limit is {limits.BUNDLE_LINE_BYTES_MAX} (BUNDLE_LINE_BYTES_MAX)"
        raise TooLarge(f"leaf {idx} is too large: {len(encoded)} bytes", hint)
    return encoded


def encode(row: Row) -> bytes:
    """Encode a stored leaf without validation. A tampered column shows up as a different hash."""
    actor, batch, batch_n, digest, idx, kind, parent, prev, project, rev, subject, ts, v = row
    return (
        f'{{"actor":{_text(actor)},"batch":{batch},"batch_n":{batch_n}'
        f',"digest":{"null" if digest is None else _text(digest)},"idx":{idx},"kind":{_text(kind)}'
        f',"parent":{"null" if parent is None else _text(parent)},"prev":{_text(prev)}'
        f',"project":{"null" if project is None else _text(project)}'
        f',"rev":{"null" if rev is None else _text(rev)}'
        f',"subject":{"null" if subject is None else _text(subject)},"ts":{_text(ts)},"v":{v}}}'
    ).encode()


def parse_leaf(line: bytes) -> Leaf:
    """Parse a leaf. Raises Invalid unless `encode_new_leaf` would produce exactly the same line."""
    if len(line) > limits.BUNDLE_LINE_BYTES_MAX:
        raise Invalid(f"the leaf is too large: {len(line)} bytes", f"the limit is {limits.BUNDLE_LINE_BYTES_MAX}")
    try:
        fields: Leaf = json.loads(line.decode())
    except ValueError, RecursionError:
        raise Invalid("the leaf is not valid JSON", _hint) from None
    if not isinstance(fields, dict) or fields.keys() != Leaf.__annotations__.keys():
        raise Invalid("the leaf has missing or unknown fields", _hint)
    if encode_new_leaf(**fields) != line:
        raise Invalid("the leaf is not in canonical form", _hint)
    return fields


def hash_origin(origin: str) -> str:
    """Return the `prev` of a log's first leaf, which is the hash of the log's origin."""
    return hashlib.sha256(origin.encode()).hexdigest()


def compute_fact_digest(salt: bytes, fields: Collection[Any]) -> bytes:
    """Return the HMAC-SHA-256 of the stored FACT_FIELDS. Length prefixes make the encoding unambiguous."""
    if len(fields) != len(FACT_FIELDS):
        raise Invalid(f"wrong number of fact fields: {len(fields)}", f"pass {', '.join(FACT_FIELDS)}")
    parts = [FACT_PREFIX]
    for field in fields:
        if field is None:
            parts.append(_NULL_LENGTH)
            continue
        try:
            stored = str(field).encode()
        except UnicodeEncodeError:
            name = list(FACT_FIELDS)[len(parts) - 1]
            raise Invalid(f"{name} contains a lone surrogate", "pass text that is valid UTF-8") from None
        parts.append(len(stored).to_bytes(8) + stored)
    return hmac.digest(salt, b"".join(parts), "sha256")


def _check_integer(name: str, number: object) -> None:
    if type(number) is not int or not 0 <= number <= _INTEGER_MAX:
        raise Invalid(f"invalid {name}: {ascii(number)[:40]}", "pass an integer from 0 to 2^53 - 1")


def check_text(name: str, text: object) -> None:
    """Raise Invalid if the text contains control characters or lone surrogates, which a leaf cannot hold."""
    if not isinstance(text, str):
        raise Invalid(f"invalid {name}: {ascii(text)[:40]}", "pass a string")
    forbidden = None if text.isprintable() else _FORBIDDEN().search(text)
    if forbidden is not None:
        raise Invalid(
            f"{name} contains the character U+{ord(forbidden[0]):04X}", "remove control characters and lone surrogates"
        )


def _check_version_and_kind(idx: int, kind: str, v: int) -> None:
    if v != VERSION:
        raise Invalid(f"unsupported leaf version {v}", f"this release supports version {VERSION}")
    if kind not in KINDS:
        raise Invalid(f"unknown leaf kind {kind[:40]!r}", f"known: {', '.join(sorted(KINDS))}")
    if (idx == 0) != (kind == "origin"):
        raise Invalid(f"leaf {idx} cannot be of kind {kind}", "the first leaf, and no other, must be of kind origin")


def _check_link(prev: str, ts: str) -> None:
    if _HASH().fullmatch(prev) is None:
        raise Invalid(f"invalid prev: {prev[:70]!r}", "pass 64 lowercase hex digits")
    stored = times.to_stored(ts)
    if stored != ts:
        raise Invalid(f"the time {ts[:40]!r} is not in canonical form", f"write it as {stored}")
