"""The stored encoding of a file's intermediate representation (IR), which is read one record at a time.

As Python objects, the IR takes about twenty times as much memory as its source. So it stays in a few byte strings after
loading, and each expression is decoded when it is needed. Recently read expressions are kept.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate, chain
from typing import Literal
from zlib import crc32

from msgspec import Struct, msgpack

from cortex.code.form import keys
from cortex.code.form.expressions import AnyExpression, Expression
from cortex.code.form.scopes import FormBlock, FormScope, FormUnit

# A link packs an operand's index and the distance to an expression that uses it. Links sort by operand.
LINK_SHIFT = 32
# A link is computed as `operand * LINK_FACTOR + consumer`.
LINK_FACTOR = (1 << LINK_SHIFT) - 1
_SCOPE_BYTES = 1000
_BINDING_BYTES = 300
_FORM_OVERHEAD_BYTES = 3000
_DECODED_EXPRESSIONS_MAX = 4096
_BATCH_RECORDS = 512
# The start of a MessagePack array, which is followed by its length in four bytes.
_ARRAY_MARK = b"\xdd"

_encode = msgpack.Encoder().encode


class _Table(Struct, array_like=True):
    offsets: bytes
    records: bytes


class _StoredForm(Struct, array_like=True):
    expressions: _Table
    scopes: _Table
    blocks: _Table
    units: _Table
    lists: _Table
    list_hashes: bytes
    links: bytes


_FORM = msgpack.Decoder(_StoredForm)
_EXPRESSION: msgpack.Decoder[Expression] = msgpack.Decoder(AnyExpression)
_EXPRESSIONS: msgpack.Decoder[list[Expression]] = msgpack.Decoder(list[AnyExpression])
_SCOPE = msgpack.Decoder(FormScope)
_BLOCK = msgpack.Decoder(FormBlock)
_UNIT = msgpack.Decoder(FormUnit)
_LIST = msgpack.Decoder(tuple[str, list[int]])


def encode_form(
    expressions: Sequence[Expression],
    scopes: Sequence[FormScope],
    blocks: Sequence[FormBlock],
    units: Sequence[FormUnit],
    lists: Mapping[str, list[int]],
    links: Iterable[int],
) -> bytes:
    hashed = sorted([(crc32(key.encode()), key) for key in lists])
    return _encode(
        _StoredForm(
            _encode_table(expressions),
            _encode_table(scopes),
            _encode_table(blocks),
            _encode_table(units),
            _encode_table([(key, lists[key]) for _, key in hashed]),
            array("I", [code for code, _ in hashed]).tobytes(),
            _pack_numbers("Q", sorted(links)),
        )
    )


def _encode_table(records: Iterable[object]) -> _Table:
    encoded = list(map(_encode, records))
    return _Table(_pack_numbers("I", list(accumulate(map(len, encoded), initial=0))), b"".join(encoded))


def _pack_numbers(code: Literal["I", "Q"], numbers: Iterable[int]) -> bytes:
    """Store all first bytes, then all second bytes, and so on, which makes increasing numbers compress well."""
    packed = array(code, numbers)
    data = packed.tobytes()
    return b"".join([data[place :: packed.itemsize] for place in range(packed.itemsize)])


def _unpack_numbers(code: Literal["I", "Q"], planes: bytes) -> array[int]:
    data = bytearray(len(planes))
    width = array(code).itemsize
    count = len(planes) // width
    for place in range(width):
        data[place::width] = planes[place * count : (place + 1) * count]
    return array(code, data)


class _TableReader[Record]:
    def __init__(self, table: _Table, decoder: msgpack.Decoder[Record]) -> None:
        self._offsets = _unpack_numbers("I", table.offsets)
        self._records = table.records
        self._decode = decoder.decode
        self.count = len(self._offsets) - 1

    def read(self, index: int) -> Record:
        return self._decode(self._records[self._offsets[index] : self._offsets[index + 1]])

    def join_records(self, start: int, end: int) -> bytes:
        """Return a range of records as one encoded list, which is faster to decode than each record alone."""
        return _ARRAY_MARK + (end - start).to_bytes(4) + self._records[self._offsets[start] : self._offsets[end]]


class _DecodedExpressions(dict[int, Expression]):
    """Expressions by index. A missing one is decoded."""

    __slots__ = ("_read",)

    def __init__(self, read: Callable[[int], Expression]) -> None:
        self._read = read

    def __missing__(self, index: int) -> Expression:
        if len(self) >= _DECODED_EXPRESSIONS_MAX:
            self.clear()
        expression = self[index] = self._read(index)
        return expression


class Form:
    """A file's loaded intermediate representation. `expression`, `scope`, `block` and `unit` read a record by index."""

    def __init__(self, encoded: bytes) -> None:
        stored = _FORM.decode(encoded)
        expressions = _TableReader(stored.expressions, _EXPRESSION)
        units = _TableReader(stored.units, _UNIT)
        self._expressions = expressions
        self.decoded_expressions = _DecodedExpressions(expressions.read)
        self.expression = self.decoded_expressions.__getitem__
        self.expression_count = expressions.count
        self.unit = units.read
        self.unit_count = units.count
        self.block = _TableReader(stored.blocks, _BLOCK).read
        # An estimate, which grows as scopes are decoded.
        self.size_bytes = _FORM_OVERHEAD_BYTES + len(encoded)
        self._scopes = _TableReader(stored.scopes, _SCOPE)
        self.scope_count = self._scopes.count
        self._decoded_scopes: dict[int, FormScope] = {}
        self._lists = _TableReader(stored.lists, _LIST)
        self._list_hashes = array("I", stored.list_hashes)
        self._packed_links = stored.links

    @cached_property
    def _links(self) -> array[int]:
        links = _unpack_numbers("Q", self._packed_links)
        self._packed_links = b""
        return links

    def scope(self, index: int) -> FormScope:
        scope = self._decoded_scopes.get(index)
        if scope is None:
            scope = self._decoded_scopes[index] = self._scopes.read(index)
            self.size_bytes += _SCOPE_BYTES + _BINDING_BYTES * (len(scope.bindings) + len(scope.stores))
        return scope

    def list_by_key(self, key: str) -> list[int]:
        code = crc32(key.encode(errors="replace"))
        position = bisect_left(self._list_hashes, code)
        while position < self._lists.count and self._list_hashes[position] == code:
            stored_key, expressions = self._lists.read(position)
            if stored_key == key:
                return expressions
            position += 1
        return []

    def list_uses(self, name: str) -> list[int]:
        """List all expressions that contain a name, including reads of local variables."""
        return self.list_by_key(name) + self.list_by_key(keys.LOCAL + name)

    def read_scope(self, index: int) -> Iterator[tuple[int, Expression]]:
        """Yield the index and expression of everything in a scope, including nested scopes."""
        scope = self.scope(index)
        end = min(scope.end, self.expression_count)
        batches = (
            _EXPRESSIONS.decode(self._expressions.join_records(start, min(start + _BATCH_RECORDS, end)))
            for start in range(scope.start, end, _BATCH_RECORDS)
        )
        return enumerate(chain.from_iterable(batches), scope.start)

    def list_consumers(self, operand: int) -> list[int]:
        links = self._links
        first = operand << LINK_SHIFT
        indexes = []
        position = bisect_left(links, first)
        while position < len(links) and links[position] >> LINK_SHIFT == operand:
            indexes.append(operand + links[position] - first)
            position += 1
        return indexes
