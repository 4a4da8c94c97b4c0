"""Writing of a response to a file that the caller named."""

import msgspec
from msgspec import Struct

from cortex.base.system import files
from cortex.ops import fields


def write_answer(response: Struct, path: str) -> str:
    """Write a response as JSON to a new file, atomically. Return its absolute path."""
    target = fields.parse_path(path)
    files.write_atomically(target, msgspec.json.format(msgspec.json.encode(response)))
    return str(target.absolute())
