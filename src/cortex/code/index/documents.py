"""The search document for each symbol in a blob. This runs in a parser process during indexing."""

import hashlib
import re
import struct
import zlib
from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from cortex.code.index.terms import list_shape_terms, list_terms, split_words
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, Unit

# The weight of a word in a name or docstring. Words in the signature and body have weight 1.
NAME_WEIGHT = 4
DOCSTRING_WEIGHT = 2

ORDINAL_BITS = 20
# For each symbol: the key of its description (0 if it is not embedded), its length in terms, its kind, and whether it
# is defined inside a function.
UNIT_RECORD = struct.Struct("<qII?")

_SUMMARY_CHARS_MAX = 300
_CODE_BYTES_MAX = 600
_CODE_WORDS_MAX = 32
_EMBEDDED_KINDS = CALLABLE_KINDS | TYPE_KINDS
# The point at which a docstring's summary ends and its parameters or examples begin.
_DETAILS = re.compile(r"\n\s*(?:[:@]\w|>>>|```|(?:Args|Arguments|Parameters|Returns|Raises|Examples?):?\s*\n)")


class BlobDocuments(Struct, frozen=True):
    """A `UNIT_RECORD` per symbol, and the tokens to index by ordinal. A token is `term` or `term!<count>`."""

    records: bytes = b""
    tokens: dict[int, str] = {}


def make_documents(units: Sequence[Unit], source: bytes) -> BlobDocuments:
    """Build a file's search documents. Every word of `source` appears in at least one of them."""
    units = units[: 1 << ORDINAL_BITS]
    records = [bytes(UNIT_RECORD.size)] * len(units)
    tokens = {}
    for ordinal, text in _divide_source(units, source).items():
        unit = units[ordinal]
        terms = _list_weighted_terms(unit, text)
        key = _hash_description(unit, source)
        parent = units[unit.parent or MODULE_UNIT]
        is_local = parent.kind in CALLABLE_KINDS and is_searchable(parent)
        records[ordinal] = UNIT_RECORD.pack(key, len(terms), encode_kind(unit.kind), is_local)
        counted = [term if count == 1 else f"{term}!{count}" for term, count in Counter(terms).items()]
        tokens[ordinal] = " ".join(counted + list_shape_terms(text) if unit.kind in CALLABLE_KINDS else counted)
    return BlobDocuments(b"".join(records), tokens)


def describe_unit(unit: Unit, source: bytes) -> str:
    """Return the text to embed: the name split into words, then the start of the docstring or else of the code."""
    name = " ".join(split_words(unit.qualified_name))
    detail = _choose_detail(unit, source)
    if not unit.docstring:
        detail = " ".join([word for word in dict.fromkeys(split_words(detail)) if len(word) > 1][:_CODE_WORDS_MAX])
    return f"{name}. {detail}"


def encode_kind(kind: str) -> int:
    return zlib.crc32(kind.encode())


def is_searchable(unit: Unit) -> bool:
    """Check whether a symbol has its own document. An anonymous symbol's text belongs to the enclosing symbol."""
    return unit.parent is None or not (unit.name.startswith("<") and unit.name[1:2].isalpha())


def _divide_source(units: Sequence[Unit], source: bytes) -> dict[int, bytes]:
    """Return each searchable symbol's text, excluding its members. An outermost function keeps all of its text."""
    owners = [MODULE_UNIT] * len(units)
    members: dict[int, list[Unit]] = {MODULE_UNIT: []}
    nested: set[int] = set()
    for ordinal, unit in enumerate(units[1:], 1):
        owner = owners[ordinal] = owners[unit.parent or MODULE_UNIT]
        if not is_searchable(unit):
            continue
        owners[ordinal] = ordinal
        members[ordinal] = []
        is_in_function = units[owner].kind in CALLABLE_KINDS
        if is_in_function or owner in nested:
            nested.add(ordinal)
        if not is_in_function or owner in nested:
            members[owner].append(unit)
    return {ordinal: _cut_members(units[ordinal], inner, source) for ordinal, inner in members.items()}


def _cut_members(unit: Unit, members: Sequence[Unit], source: bytes) -> bytes:
    start, end = (0, len(source)) if unit.parent is None else (unit.start_byte, unit.end_byte)
    pieces = []
    for member_start, member_end in sorted((member.start_byte, member.end_byte) for member in members):
        pieces.append(source[start : min(member_start, end)])
        start = max(start, member_end)
    return b"\n".join([*pieces, source[start:end]])


def _list_weighted_terms(unit: Unit, text: bytes) -> list[str]:
    terms = list_terms(text)
    if unit.parent is not None:
        # The qualified name already counts the name once, and also adds the words of the class name.
        terms += list_terms(unit.qualified_name.encode()) + list_terms(unit.name.encode()) * (NAME_WEIGHT - 1)
    if docstring := unit.docstring.encode(errors="replace"):
        is_in_text = docstring.partition(b"\n")[0] in text
        terms += list_terms(docstring) * (DOCSTRING_WEIGHT - is_in_text)
    return terms


def _choose_detail(unit: Unit, source: bytes) -> str:
    if unit.docstring:
        return _DETAILS.split(unit.docstring[:_SUMMARY_CHARS_MAX], maxsplit=1)[0]
    return source[unit.start_byte : min(unit.end_byte, unit.start_byte + _CODE_BYTES_MAX)].decode(errors="ignore")


def _hash_description(unit: Unit, source: bytes) -> int:
    """Hash the inputs of `describe_unit`, which is much faster than building its text."""
    if not unit.docstring and unit.kind not in _EMBEDDED_KINDS:
        return 0
    text = f"{unit.qualified_name}\n{_choose_detail(unit, source)}".encode(errors="replace")
    return int.from_bytes(hashlib.blake2b(text, digest_size=8).digest(), signed=True)
