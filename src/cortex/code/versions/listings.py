"""Immutable file listings, stored once for each revision. They outlive the commits that they were read from."""

import sys
from collections.abc import Mapping

from msgspec import msgpack

from cortex.code.compression import compress, decompress
from cortex.code.trees.model import FileEntry, compare_files
from cortex.code.trees.tree import Tree
from cortex.db.connect import Tx
from cortex.errors import Corrupt

# Store a full listing instead of a delta if more than this fraction of its files differ from the last full one.
_DIFFERING_SHARE_MAX = 0.25
_decoder = msgpack.Decoder(dict[str, tuple[str, int] | None])


def store_listing(tx: Tx, tree: Tree) -> None:
    if tx.execute("SELECT 1 FROM listing WHERE revision = ?", (tree.revision,)).get:
        return
    parent = tx.execute("SELECT revision FROM listing WHERE parent IS NULL ORDER BY rowid DESC LIMIT 1").get
    changes = compare_files(read_listing(tx, parent) if parent else {}, tree.files)
    files: Mapping[str, FileEntry | None] = {change.path: change.new for change in changes}
    if len(files) > len(tree.files) * _DIFFERING_SHARE_MAX:
        parent, files = None, tree.files
    packed = msgpack.encode({path: entry and (entry.blob, entry.mode) for path, entry in files.items()})
    tx.execute("INSERT INTO listing VALUES (?, ?, ?)", (tree.revision, parent, compress(packed)))


def read_listing(db: Tx, revision: str) -> dict[str, FileEntry]:
    row = db.execute("SELECT parent, files FROM listing WHERE revision = ?", (revision,)).get
    packed = decompress(row[1]) if row else None
    if packed is None:
        raise Corrupt(f"the list of files {revision} in {db.filename} is damaged", "restore a backup")
    files = read_listing(db, row[0]) if row[0] else {}
    for path, entry in _decoder.decode(packed).items():
        if entry is None:
            del files[path]
        else:
            files[sys.intern(path)] = FileEntry(sys.intern(entry[0]), entry[1])
    return files


def delete_unused_listings(tx: Tx) -> None:
    tx.execute(
        "DELETE FROM listing WHERE revision NOT IN (SELECT base FROM tree"
        " UNION SELECT parent FROM listing JOIN tree ON tree.base = listing.revision WHERE parent NOT NULL)"
    )
