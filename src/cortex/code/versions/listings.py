"""Immutable file listings, stored once for each revision. They outlive the commits that they were read from."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from io import BufferedIOBase

from msgspec import msgpack

from cortex.code.compression import STREAM_ERRORS, compress, open_compressed
from cortex.code.trees.tree import Tree
from cortex.db.connect import Tx
from cortex.errors import Corrupt
from cortex.git.model import FileEntry, compare_files
from cortex.git.packed_files import TreeFiles, collect_files

# Store a full listing instead of a delta if more than this fraction of its files differ from the last full one.
_DIFFERING_SHARE_MAX = 0.25
# A listing is a MessagePack map from paths to [blob, mode], or to nil for a deleted file. Converting it in one call
# would need 300 bytes a file, so this module frames the entries itself. These are the format's type bytes.
_NIL = 0xC0
_MAP_32 = 0xDF
# The width of the length or number that follows each type byte. Smaller ones are part of the type byte itself.
_WIDTHS = {0xDE: 2, _MAP_32: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4, 0xCC: 1, 0xCD: 2, 0xCE: 4}
_SHORT_MAP_MASK = 0x0F
_SHORT_STRING_MASK = 0x1F
_SHORT_INTEGER_MASK = 0x7F


def store_listing(tx: Tx, tree: Tree) -> None:
    if tx.execute("SELECT 1 FROM listing WHERE revision = ?", (tree.revision,)).get:
        return
    parent = tx.execute("SELECT revision FROM listing WHERE parent IS NULL ORDER BY rowid DESC LIMIT 1").get
    files: Mapping[str, FileEntry | None] = tree.files
    if parent:
        files = {change.path: change.new for change in compare_files(read_listing(tx, parent), tree.files)}
    if len(files) > len(tree.files) * _DIFFERING_SHARE_MAX:
        parent = None
        files = tree.files
    packed = bytearray([_MAP_32, *len(files).to_bytes(4)])
    for path, entry in files.items():
        packed += msgpack.encode(path) + msgpack.encode(entry and (entry.blob, entry.mode))
    tx.execute("INSERT INTO listing VALUES (?, ?, ?)", (tree.revision, parent, compress(packed)))


def read_listing(db: Tx, revision: str) -> TreeFiles:
    row = db.execute("SELECT parent, files FROM listing WHERE revision = ?", (revision,)).get
    if row:
        # The checksum comes last, so damage can first appear as an invalid entry.
        with suppress(*STREAM_ERRORS, LookupError, ValueError, OverflowError), open_compressed(row[1]) as stream:
            files = _read_files(db, row[0], stream)
            if not stream.read(1):
                return files
    raise Corrupt(f"the list of files {revision} in {db.filename} is damaged", "restore a backup")


def _read_files(db: Tx, parent: str | None, stream: BufferedIOBase) -> TreeFiles:
    if not parent:
        return collect_files((path, entry) for path, entry in _read_entries(stream) if entry)
    files = read_listing(db, parent)
    for path, entry in _read_entries(stream):
        if entry is None:
            del files[path]
        else:
            files[sys.intern(path)] = entry
    return files


def _read_entries(stream: BufferedIOBase) -> Iterator[tuple[str, FileEntry | None]]:
    for _ in range(_read_number(stream, _SHORT_MAP_MASK)):
        path = _read_string(stream)
        if stream.read(1)[0] == _NIL:
            yield path, None
        else:
            yield path, FileEntry(_read_string(stream), _read_number(stream, _SHORT_INTEGER_MASK))


def _read_string(stream: BufferedIOBase) -> str:
    return stream.read(_read_number(stream, _SHORT_STRING_MASK)).decode()


def _read_number(stream: BufferedIOBase, short_mask: int) -> int:
    kind = stream.read(1)[0]
    return int.from_bytes(stream.read(_WIDTHS[kind])) if kind in _WIDTHS else kind & short_mask


def delete_unused_listings(tx: Tx) -> None:
    tx.execute(
        "DELETE FROM listing WHERE revision NOT IN (SELECT base FROM tree"
        " UNION SELECT parent FROM listing JOIN tree ON tree.base = listing.revision WHERE parent NOT NULL)"
    )
