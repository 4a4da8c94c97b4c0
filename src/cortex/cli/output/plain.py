"""Generic `name  value` output for responses that have no renderer of their own."""

from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec import Struct, structs

from cortex.cli.terminal import Screen, count_cells, format_block, one_line

_DEPTH_MAX = 4
_INDENT = "  "


def render_fields(result: Struct, screen: Screen) -> Iterator[str]:
    yield from _format_fields(_list_fields(result), "", 0)


def render_nonempty_fields(result: Struct, screen: Screen) -> Iterator[str]:
    yield from _format_fields([(name, value) for name, value in _list_fields(result) if value not in (None, [])], "", 0)


def render_fields_except(result: Struct, excluded: Iterable[str]) -> Iterator[str]:
    labels = {name.replace("_", " ") for name in excluded}
    yield from _format_fields([(name, value) for name, value in _list_fields(result) if name not in labels], "", 0)


def format_pairs(pairs: Iterable[tuple[str, str]]) -> Iterator[str]:
    rows = list(pairs)
    width = max((count_cells(name) for name, _ in rows), default=0)
    for name, value in rows:
        yield f"{name}{' ' * (width - count_cells(name))}  {one_line(value)}".rstrip()


def _format_fields(pairs: list[tuple[str, object]], indent: str, depth: int) -> Iterator[str]:
    short = [name for name, value in pairs if not _is_long(value, depth)]
    width = max(map(count_cells, short), default=0)
    for name, value in pairs:
        if _is_long(value, depth):
            yield f"{indent}{name}:"
            yield from _format_nested(value, indent + _INDENT, depth + 1)
        else:
            yield f"{indent}{name}{' ' * (width - count_cells(name))}  {_format_scalar(value)}".rstrip()


def _format_nested(value: object, indent: str, depth: int) -> Iterator[str]:
    if isinstance(value, str):
        yield from format_block(value, indent)
    elif isinstance(value, list | tuple | set | frozenset):
        for item in value:
            yield indent + _format_list_item(item, depth)
    else:
        yield from _format_fields(_list_fields(value), indent, depth)


def _format_list_item(item: object, depth: int) -> str:
    if isinstance(item, Struct | Mapping) and depth < _DEPTH_MAX:
        shown = ((name, _format_scalar(value)) for name, value in _list_fields(item) if value not in (None, "", [], {}))
        return ", ".join(f"{name}: {value}" for name, value in shown)
    return _format_scalar(item)


def _list_fields(value: object) -> list[tuple[str, object]]:
    if isinstance(value, Struct):
        return [(name.replace("_", " "), item) for name, item in structs.asdict(value).items()]
    assert isinstance(value, Mapping)
    return [(one_line(str(name)), item) for name, item in value.items()]


def _is_long(value: object, depth: int) -> bool:
    """Check whether a value needs its own lines."""
    if depth >= _DEPTH_MAX or not value:
        return False
    if isinstance(value, str):
        return "\n" in value.strip()
    if isinstance(value, list | tuple | set | frozenset):
        return any(isinstance(item, Struct | Mapping | list | tuple) for item in value)
    return isinstance(value, Struct | Mapping)


def _format_scalar(value: object) -> str:
    match value:
        case None:
            return "-"
        case bool():
            return "yes" if value else "no"
        case str():
            return one_line(value)
        case bytes():
            return value.hex()
        case list() | tuple() | set() | frozenset() if all(isinstance(item, str | int | float) for item in value):
            return ", ".join(map(_format_scalar, value)) or "-"
        case int() | float():
            return str(value)
        case _:
            return one_line(msgspec.json.encode(value, enc_hook=str).decode())
