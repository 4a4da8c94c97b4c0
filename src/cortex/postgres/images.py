"""The image of a working copy: a cache in PostgreSQL that spares the next host from indexing all of a user's texts.

It is encrypted, so that only a host can write it. An erasure deletes it, and the next one has no trace of the text.
"""

import hashlib
from compression import zstd
from functools import cache

import msgspec
from msgspec import Struct, structs
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from cortex.base.version import __version__
from cortex.db.connect import query_integer
from cortex.db.migrate import load_migrations
from cortex.ledger.checkpoint import Signer
from cortex.postgres.connections import Connection
from cortex.postgres.tables import LOG_ID, ChainRow
from cortex.postgres.working_copy import WorkingCopy

# A user below both of these loads faster from their rows. An empty copy has half a megabyte.
IMAGE_REVISIONS_MIN = 128
_IMAGE_BYTES_MIN = 1 << 20
IMAGE_BYTES_MAX = 256 << 20
# An image is replaced after this many new entries, or after this fraction of the user's revisions if that is more.
_NEW_ENTRIES_MIN = 16
_NEW_ENTRIES_ONE_IN = 16
_COUNT_NEW_ERASURES = f"SELECT count(*) FROM transactions WHERE log = {LOG_ID} AND idx >= ? AND kind = 'erase'"


class _Image(Struct, array_like=True):
    row: ChainRow
    parts: set[str]
    pages: memoryview


_DECODER = msgspec.msgpack.Decoder(_Image)


def is_due(copy: WorkingCopy) -> bool:
    if copy.row is None:
        return False
    size = query_integer(copy.tx, "SELECT ifnull(max(size), 0) FROM ledger_log")  # includes the unsaved entries
    loses_image = query_integer(copy.tx, _COUNT_NEW_ERASURES, (copy.row.size,)) > 0
    new_entries = size - (0 if copy.has_foreign_image or loses_image else copy.row.image_size)
    if new_entries < _NEW_ENTRIES_MIN:
        return False
    revisions = query_integer(copy.tx, "SELECT count(*) FROM revision")
    if not revisions or revisions > new_entries * _NEW_ENTRIES_ONE_IN:
        return False
    size_bytes = copy.measure_bytes()
    return (revisions >= IMAGE_REVISIONS_MIN or size_bytes >= _IMAGE_BYTES_MIN) and size_bytes <= IMAGE_BYTES_MAX


def save_image(copy: WorkingCopy, signer: Signer) -> None:
    """Replace the user's image. This needs their lock, or it could bring back what an erasure has just deleted."""
    assert copy.row is not None, "the copy is loaded"
    assert copy.connection is not None, "the user is locked"
    encoded = msgspec.msgpack.encode(_Image(copy.row, copy.parts, memoryview(copy.serialize())))
    copy.connection.execute(
        "INSERT INTO cortex.image VALUES (%s, %b) ON CONFLICT (project) DO UPDATE SET data = excluded.data",
        (copy.project, bytes(_make_box(signer).encrypt(zstd.compress(encoded, 1)))),
    )
    copy.row = structs.replace(copy.row, image_size=copy.row.size)
    copy.has_foreign_image = False


def load_image(connection: Connection, copy: WorkingCopy, signer: Signer) -> bool:
    """Put a copy into the state of the user's image. Return False if there is none that this version can use."""
    query = "SELECT data FROM cortex.image WHERE project = %s"
    row = connection.execute(query, (copy.project,), binary=True).fetchone()
    if row is None:
        return False
    try:
        image = _DECODER.decode(zstd.decompress(_make_box(signer).decrypt(row[0])))
    except CryptoError:
        return False
    copy.deserialize(image.pages)
    copy.row = image.row
    copy.parts = image.parts
    return True


def _make_box(signer: Signer) -> SecretBox:
    """Derive a key that opens only the images of this user and this version of Cortex."""
    return SecretBox(
        hashlib.blake2b(f"{_name_format()} {signer.name}".encode(), key=signer.seed, digest_size=32).digest()
    )


@cache
def _name_format() -> str:
    return f"cortex-scrubbed-image {__version__} {load_migrations()[-1].digest} {ChainRow.__struct_fields__}"
