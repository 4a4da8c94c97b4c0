"""Writes a response to a file that the caller named."""

import msgspec
from msgspec import Struct

from cortex.base.system import files
from cortex.ops import fields


def write_answer(response: Struct, path: str) -> str:
    target = fields.parse_path(path)
    files.write_atomically(target, msgspec.json.format(msgspec.json.encode(response)))
    return str(target.absolute())
