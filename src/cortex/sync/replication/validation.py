"""Validation of a peer's entry ranges before they are written. It runs outside the writer and needs no database."""

import re
from collections.abc import Sequence
from typing import Annotated, Any, get_args

import msgspec
from msgspec import Meta

from cortex.base import limits, times
from cortex.errors import CortexError, TooLarge
from cortex.ledger import encoding
from cortex.memory.model import Confidence
from cortex.settings.project_detection import check_name
from cortex.sync.exchange.foreign_log import CheckedRange, hash_range, require
from cortex.sync.exchange.messages import ENTRIES_MAX, LogRange, WireLeaf, WireText

_ID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_REV = re.compile("[0-9a-f]{14}-[0-9a-f]{6,14}-[0-9a-f]{16}")
_SALT = re.compile("([0-9a-f]{2}){16,64}")
_LINE_CHARS_MAX = {
    "type": limits.TYPE_CHARS_MAX,
    "key": limits.KEY_CHARS_MAX,
    "source": limits.SOURCE_CHARS_MAX,
    "thread": limits.KEY_CHARS_MAX,
}
_Tags = Annotated[list[Annotated[str, Meta(max_length=limits.TAG_CHARS_MAX)]], Meta(max_length=limits.TAGS_MAX)]
_decode_tags = msgspec.json.Decoder(_Tags).decode
_decode_meta = msgspec.json.Decoder(dict[str, Any]).decode


def check_ranges(ranges: Sequence[LogRange]) -> tuple[list[CheckedRange], dict[str, str]]:
    """Return the valid ranges, and the error of each rejected origin. Raises TooLarge for too many entries."""
    count = sum(len(sent.leaves) for sent in ranges)
    if count > ENTRIES_MAX:
        raise TooLarge(f"too many entries in the message: {count}", f"at most {ENTRIES_MAX} are accepted")
    valid = []
    refused = {}
    for sent in ranges:
        try:
            valid.append(_check_range(sent))
        except CortexError as error:
            refused[sent.origin] = error.message[: limits.FINDING_SAID_CHARS]
    return valid, refused


def _check_range(sent: LogRange) -> CheckedRange:
    checked = hash_range(sent)
    for place, leaf in enumerate(sent.leaves):
        try:
            _check_leaf(leaf)
            if place in sent.gone:
                require(leaf.rev and times.is_stored(sent.gone[place]), "`gone` needs a revision and a time")
            elif leaf.rev is not None:
                require(place in sent.texts, "its text is missing")
                check_text(sent.texts[place], leaf.digest)
        except CortexError as error:
            error.message = f"entry {sent.start + place}: {error.message}"
            raise
    return checked


def _check_leaf(leaf: WireLeaf) -> None:
    require((leaf.rev is not None) == (leaf.kind in encoding.REVISION_KINDS), "its kind and revision do not match")
    if leaf.kind == "origin":
        return
    for name in (leaf.project, leaf.subject) if leaf.kind == "rename" else (leaf.project,):
        require(check_name(name or "") == name, "the project name is not normalized")
    require(leaf.kind == "rename" or _ID.fullmatch(leaf.subject or ""), "its subject is not an id")
    has_parent = leaf.kind in {"revise", "restore", "retract"}
    require(_REV.fullmatch(leaf.parent or "") if has_parent else leaf.parent is None, "its parent is malformed")


def check_text(text: WireText, recorded_digest: str | None) -> None:
    require(_SALT.fullmatch(text.salt), "the salt is malformed")
    digest = encoding.compute_fact_digest(bytes.fromhex(text.salt), text[:-1])
    require(digest.hex() == recorded_digest, "the text does not match its digest")
    require(0 < len(text.content.encode()) <= limits.CONTENT_BYTES_MAX, "the content is empty or too long")
    for name, chars_max in _LINE_CHARS_MAX.items():
        if (line := getattr(text, name)) is not None:
            require(0 < len(line) <= chars_max, f"the {name} is empty or too long")
            encoding.check_text(name, line)
    require(text.confidence in get_args(Confidence), "the confidence is unknown")
    require(text.seq is None or 0 <= text.seq <= limits.SEQ_MAX, "seq is out of range")
    require(times.is_stored(text.valid_from), "valid_from is not a time")
    require(text.valid_until is None or times.is_stored(text.valid_until), "valid_until is not a time")
    require(_has_valid_json(text), "tags or meta are malformed or too large")


def _has_valid_json(text: WireText) -> bool:
    if max(len(text.tags.encode()), len((text.meta or "").encode())) > limits.META_BYTES_MAX:
        return False
    try:
        encoding.check_text("a tag", "".join(_decode_tags(text.tags)))
        return text.meta is None or _fits_depth(_decode_meta(text.meta), limits.META_DEPTH_MAX)
    except msgspec.DecodeError, RecursionError:
        return False


def _fits_depth(node: object, levels: int) -> bool:
    children = node.values() if isinstance(node, dict) else node if isinstance(node, list) else ()
    return levels > 0 and all(_fits_depth(child, levels - 1) for child in children)
