"""Writes the modules that are made from the catalog: the friendly Python methods, the list of requests, and tools.

After changing an operation run `make methods`; `--check` only compares.
"""

import ast
import inspect
import re
import sys
import textwrap
import typing
from collections.abc import Iterator
from pathlib import Path

import msgspec

from cortex.cli.usage import parse_usage
from cortex.ops.catalog import MEMORY_OPERATIONS, OPERATIONS
from cortex.ops.operation import Operation

PACKAGE = Path(__file__).parent.parent / "src" / "cortex"

HEAD = '''"""The friendly Python methods, one for each operation; made by `make methods` from the operations."""

from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from msgspec import Struct

{imports}

if TYPE_CHECKING:  # code memory is imported when one of its methods is called
{code_imports}

R = TypeVar("R", bound=Struct)

# A datetime, or text such as "2026-11-12", "7d" or RFC 3339. Without an offset it is local.
Time = str | datetime


def _given(fields: dict[str, Any]) -> dict[str, Any]:
    """The arguments that were given: those left at None take the request's default."""
    return {{name: value for name, value in fields.items() if value is not None and name != "self"}}


def _make_request(operation: str, fields: dict[str, Any]) -> Request[R]:
    return BY_NAME[operation].request(**_given(fields))


class Methods:
    """Every operation as a method; `call` runs any request and returns the whole response."""

    async def call(self, request: Request[R]) -> R:
        """Run a request."""
        raise TypeError(f"{{type(self).__name__}} runs no requests")
'''


REQUESTS = '''"""Every request that `call` takes, and the types in them; made by `make methods` from the operations."""

import importlib
from typing import TYPE_CHECKING

{imports}

if TYPE_CHECKING:
{code_imports}
else:

    def __getattr__(name: str) -> type:
        """The requests of code memory are imported when one of them is asked for."""
        if name not in __all__:
            raise AttributeError(f"module {{__name__!r}} has no attribute {{name!r}}")
        modules = map(importlib.import_module, {code_modules})
        return next(getattr(module, name) for module in modules if hasattr(module, name))


__all__ = {names}
'''

READING_TOOLS = '''"""Tools by name, for who loads no operations; made by `make methods` from the operations."""

# Tools of the smallest set that only read, and soon have an answer.
READING_TOOLS = frozenset({{{names}}})
'''


def main() -> int:
    made = {"methods.py": methods(), "requests.py": requests(), "mcp/reading_tools.py": reading_tools()}
    if "--check" not in sys.argv[1:]:
        for name, text in made.items():
            (PACKAGE / name).write_text(text)
        return 0
    old = [name for name, text in made.items() if normal((PACKAGE / name).read_text()) != normal(text)]
    print(f"{', '.join(old)}: old, run `make methods`" if old else f"{', '.join(made)}: current")
    return 1 if old else 0


def normal(text: str) -> str:
    """A module as syntax with its imports in one order: the file is formatted after it is made."""
    tree = ast.parse(text)
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            node.names.sort(key=lambda alias: alias.name)
    tree.body.sort(key=lambda node: ast.dump(node) if isinstance(node, ast.ImportFrom) else "~")
    return ast.dump(tree)


def requests() -> str:
    """The text of requests.py."""
    used: dict[str, set[str]] = {}
    code: dict[str, set[str]] = {}
    for operation in OPERATIONS:
        for kind in structs_in(operation.request):
            remember(used if operation in MEMORY_OPERATIONS else code, kind)
    names = sorted({name for found in (*used.values(), *code.values()) for name in found})
    return REQUESTS.format(
        imports=import_lines(used), code_imports=guarded_imports(code, used), code_modules=sorted(code), names=names
    )


def structs_in(hint: object) -> Iterator[type]:
    """The Structs that a type is made of, itself among them."""
    for argument in typing.get_args(hint):
        yield from structs_in(argument)
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        yield hint
        for field in typing.get_type_hints(hint).values():
            yield from structs_in(field)


def reading_tools() -> str:
    """The text of mcp/reading_tools.py."""
    found = (each for each in OPERATIONS if each.mcp is not None and each.mcp.preset == "memory")
    names = sorted(operation.tool_name for operation in found if operation.effect == "read")
    return READING_TOOLS.format(names=", ".join(map(repr, names)))


def methods() -> str:
    """The text of methods.py."""
    used: dict[str, set[str]] = {"cortex.ops.operation": {"Request"}, "cortex.ops.catalog": {"BY_NAME"}}
    code: dict[str, set[str]] = {}
    bodies = [method(operation, used if operation in MEMORY_OPERATIONS else code) for operation in OPERATIONS]
    return HEAD.format(imports=import_lines(used), code_imports=guarded_imports(code, used)) + "".join(bodies)


def guarded_imports(wanted: dict[str, set[str]], imported: dict[str, set[str]]) -> str:
    """The imports below `if TYPE_CHECKING`."""
    missing = {module: rest for module, names in wanted.items() if (rest := names - imported.get(module, set()))}
    return textwrap.indent(import_lines(missing), "    ")


def import_lines(used: dict[str, set[str]]) -> str:
    """The imports of these names by module."""
    return "\n".join(f"from {module} import {', '.join(sorted(names))}" for module, names in sorted(used.items()))


def method(operation: Operation, used: dict[str, set[str]]) -> str:
    """One method."""
    fields = {field.name: field for field in msgspec.structs.fields(operation.request)}
    order = positional(operation)
    first = [parameter(operation, fields[name], used) for name in order]
    rest = [parameter(operation, field, used) for name, field in fields.items() if name not in order]
    signature = ", ".join(["self", *first, *(["*", *rest] if rest else [])])
    part = operation.returns
    returned = plain(typing.get_type_hints(operation.response)[part] if part else operation.response, used)
    about = inspect.cleandoc(operation.about).splitlines()
    doc = "\n".join(f"        {line}".rstrip() for line in about).strip()
    close = '\n        """' if len(about) > 1 else '"""'
    head = f"async def {operation.method}({signature}) -> {annotation(operation, returned)}:"
    return f'\n    {head}\n        """{doc}{close}\n{textwrap.indent(body(operation, used), " " * 8)}\n'


def body(operation: Operation, used: dict[str, set[str]]) -> str:
    """The statements of a method."""
    if operation in MEMORY_OPERATIONS:
        remember(used, operation.request)
        given = "**_given(locals())" if operation.request.__struct_fields__ else ""
        call = f"await self.call({operation.request.__name__}({given}))"
        return f"return ({call}).{operation.returns}" if operation.returns else f"return {call}"
    call = f"await self.call(_make_request({operation.name!r}, locals()))"
    if operation.returns is None:
        return f"return {call}"
    return f"response: {plain(operation.response, used)} = {call}\nreturn response.{operation.returns}"


def annotation(operation: Operation, hint: str) -> str:
    """A type in a signature: in quotes where it names a class that only type checkers import."""
    names_class = re.search(r"\b(?!(?:None|Literal|Time|Any)\b)[A-Z]", hint)
    return repr(hint) if names_class and operation not in MEMORY_OPERATIONS else hint


def positional(operation: Operation) -> tuple[str, ...]:
    """The fields that may be given without their name, in order."""
    if operation.positional is not None or not operation.cli:
        return operation.positional or ()
    line = operation.cli[0]
    fields = {shown: name for name, shown in line.rename.items()}
    return tuple(fields.get(place.field, place.field) for place in parse_usage(line.usage).positionals)


def parameter(operation: Operation, field: msgspec.structs.FieldInfo, used: dict[str, set[str]]) -> str:
    """One parameter with its type; optional ones default to None, which stands for the request's default."""
    hint = plain(typing.get_type_hints(operation.request)[field.name], used)
    if field.required:
        return f"{field.name}: {annotation(operation, hint)}"
    return f"{field.name}: {annotation(operation, hint if hint.endswith('None') else hint + ' | None')} = None"


def plain(hint: object, used: dict[str, set[str]]) -> str:
    """A type as text."""
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    origin, arguments = (list, arguments[:1]) if origin is tuple else (origin, arguments)  # callers give lists
    if origin is typing.Annotated:
        return plain(arguments[0], used)
    if origin is typing.Literal:
        return f"Literal[{', '.join(repr(value) for value in arguments)}]".replace("'", '"')
    if arguments and origin is not list and origin is not dict:
        return " | ".join(plain(argument, used) for argument in arguments)
    if origin in {list, dict}:
        return f"{origin.__name__}[{', '.join(plain(argument, used) for argument in arguments)}]"
    if hint is type(None):
        return "None"
    name = getattr(hint, "__name__", str(hint))
    if name in {"Instant", "LastInstant", "Deadline"}:
        return "Time"
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        remember(used, hint)
    return name


def remember(used: dict[str, set[str]], kind: type) -> None:
    """Note that a type has to be imported."""
    used.setdefault(kind.__module__, set()).add(kind.__name__)


if __name__ == "__main__":
    sys.exit(main())
