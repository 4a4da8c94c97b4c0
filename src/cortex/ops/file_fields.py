"""The request fields that name files, and how an operation uses each file.

A path always refers to the caller's machine. If the operation runs on a server, input files are uploaded with the
request and output files are returned with the response. Private keys are never sent.
"""

import functools
from dataclasses import dataclass
from typing import Any, Literal

from msgspec import inspect

from cortex.ops.operation import Request

Use = Literal["read", "made", "private"]


@dataclass(frozen=True)
class FileField:
    """A field that names one or more files."""

    name: str
    use: Use


@functools.cache
def file_fields(request: type[Request[Any]]) -> tuple[FileField, ...]:
    described = inspect.type_info(request)
    assert isinstance(described, inspect.StructType)
    uses = ((field.encode_name, _find_use(field.type)) for field in described.fields)
    return tuple(FileField(name, use) for name, use in uses if use is not None)


def list_paths(value: object) -> list[str]:
    if isinstance(value, str):
        return [value]
    return [path for path in value if isinstance(path, str)] if isinstance(value, list | tuple) else []


def _find_use(kind: inspect.Type) -> Use | None:
    match kind:
        case inspect.Metadata(type=inner, extra=extra):
            use: Use | None = (extra or {}).get("file")
            return use or _find_use(inner)
        case inspect.UnionType(types=types):
            return next(filter(None, map(_find_use, types)), None)
        case inspect.ListType(item_type=item):
            return _find_use(item)
        case _:
            return None
