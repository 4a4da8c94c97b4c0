"""The mirror's records as plain data."""

import hashlib
from typing import Any

import msgspec
from msgspec import Struct

NODE_TABLES = ("fact", "entity", "vnode", "vnode_version", "code_unit")
EDGE_TABLES = ("mentions", "relates_to", "depends_on")


class RecordKey(Struct, frozen=True, array_like=True):
    """The id of a record in SurrealDB."""

    table: str
    id: str | tuple[str | int, ...]

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()


decode_key = msgspec.json.Decoder(RecordKey).decode


class MirrorRecord(Struct, frozen=True):
    """A record and its owner: the fact, entity, file or symbol that it derives from. `bytes` fields are vectors."""

    key: RecordKey
    owner: str
    fields: dict[str, Any]


def make_edge(
    table: str, owner: str, source: RecordKey, target: RecordKey, fields: dict[str, Any], label: str = ""
) -> MirrorRecord:
    name = hashlib.blake2b(msgspec.json.encode((owner, source, target, label)), digest_size=12).hexdigest()
    return MirrorRecord(RecordKey(table, name), owner, {"in": source, "out": target, **fields})
