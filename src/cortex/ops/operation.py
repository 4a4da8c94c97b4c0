"""What an operation is, and the decorator that declares one.

A request is a frozen Struct that names its response (`class ShowFact(Request[FactView])`), so `call` is typed. The
faces are generated from the declaration: `cli` gives the command lines, `mcp` the tool, `method` the friendly Python
method, `http` the routes. Field descriptions are written once, with `Annotated[..., Meta(description=...)]`.
"""

import inspect
import typing
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypeVar

from msgspec import Struct

from cortex.base.request_base import FileUse, Instant, Order, Request, decode_custom, encode_custom
from cortex.ops.context import Context
from cortex.ops.permissions import Scope

__all__ = [
    "Cli",
    "FileUse",
    "Instant",
    "Operation",
    "Order",
    "Output",
    "Request",
    "Tool",
    "decode_custom",
    "encode_custom",
    "operation",
]

R = TypeVar("R", bound=Struct)
Q = TypeVar("Q", bound="Request[Any]")

Effect = Literal["read", "write"]


def schema_custom(kind: type) -> dict[str, Any]:
    """What a JSON schema says of the types of requests that are ours."""
    if issubclass(kind, Instant):
        # Not the format date-time: a client that validates would refuse "2026-11-12" and "7d".
        return {"type": "string", "examples": ["2026-11-12", "7d", "2026-11-12T09:00:00Z"]}
    raise NotImplementedError(f"{kind} has no schema")


def json_pattern(pattern: str) -> str:
    """A pattern as JSON Schema has it, which is ECMAScript's: the ends of a text are written in another way there."""
    return pattern.replace(r"\A", "^").replace(r"\Z", "$")


@dataclass(frozen=True)
class Cli:
    """A command line: `usage` is its words and its positional fields, `[OPTIONAL]` ones in brackets.

    `rename` gives fields another option name, and `stdin` names the field that `-` reads from standard input. Values of
    positional fields may begin with a dash; `also` names those that may be an option too.
    """

    usage: str
    rename: Mapping[str, str] = field(default_factory=dict)
    stdin: str | None = None
    also: tuple[str, ...] = ()
    # With this, standard input is taken byte for byte: as base64, which the field of this name is set to.
    stdin_encoding: str | None = None


@dataclass(frozen=True)
class Tool:
    """An MCP tool. `preset` is the smallest preset that has it; `hidden` fields are not for models to give."""

    preset: Literal["memory", "trust", "code", "all"]
    title: str
    destructive: bool = False
    idempotent: bool = False
    hidden: tuple[str, ...] = ()


@dataclass(frozen=True)
class Output:
    """How a response is shown, for an operation that the faces do not import. Each function takes the response."""

    # Lines for the terminal and for models.
    text: Callable[[Any], Iterable[str]]
    # Lines for standard error, also with --json. Models get them before the text.
    notes: Callable[[Any], Iterable[str]] = lambda _response: ()
    # The value that --json prints.
    json: Callable[[Any], object] = lambda response: response
    # The part of it that a test of size accepts, for a response that MCP's general way of cutting would make untrue.
    shorten: Callable[[Any, Callable[[Any], bool]], Any] = lambda response, _fits: response
    # The exact bytes that go to a pipe or file in place of `text`.
    raw: Callable[[Any], bytes] | None = None


@dataclass(frozen=True)
class Operation:
    """One thing that Cortex can do."""

    name: str
    request: type["Request[Any]"]
    response: type[Struct]
    run: Callable[[Context, Any], Awaitable[Struct]]
    effect: Effect
    order: Order
    method: str
    # What the method takes without its name, in order. None: the places of the first command.
    positional: tuple[str, ...] | None
    # The field of the response that the method returns alone; None: the whole response.
    returns: str | None
    cli: tuple[Cli, ...]
    mcp: Tool | None
    # Whether it changes or removes what cannot be had back.
    destructive: bool
    file: FileUse
    # `METHOD /path/{field}`, the first being the one that clients of ours use. Parts in braces are fields.
    http: tuple[str, ...]
    # What a caller must be granted.
    scope: Scope
    # Whether it keeps to the projects that a caller may see. What does not is refused to callers limited to some.
    confined: bool
    # Whether it takes much memory or much of the processor, and can wait: it is refused while memory is short.
    heavy: bool
    # Whether it lets the file grow: a node refuses it while its disk is nearly full. What forgets, retracts or revokes
    # never is, whatever it writes.
    growing: bool
    # Whether it takes longer the more the file holds: a node's deadline does not end it, and whoever asked waits.
    slow: bool
    # Whether its answer holds a secret, which is shown once: it is not kept for a client that sends the request again.
    secret: bool
    # A request that the documents of REST show, as plain data.
    example: Mapping[str, Any] | None
    output: Output | None = None

    @property
    def about(self) -> str:
        """What it does, from its docstring: the first line is a summary."""
        return inspect.getdoc(self.run) or ""

    @property
    def tool_name(self) -> str:
        """`cortex_` and the method's name: what hosts of models accept."""
        return f"cortex_{self.method}"


def operation(
    name: str,
    *,
    effect: Effect,
    order: Order,
    method: str,
    positional: tuple[str, ...] | None = None,
    returns: str | None = None,
    cli: tuple[Cli, ...] = (),
    mcp: Tool | None = None,
    file: FileUse | None = None,
    http: tuple[str, ...] = (),
    scope: Scope | None = None,
    confined: bool = False,
    heavy: bool = False,
    growing: bool = False,
    slow: bool = False,
    secret: bool = False,
    example: Mapping[str, Any] | None = None,
    output: Output | None = None,
) -> Callable[[Callable[[Context, Q], Awaitable[R]]], Operation]:
    """Declare an operation. Request and response are read from the function's annotations.

    Unless `file` says otherwise, what writes makes the file and what reads needs it; unless `scope` does, callers need
    the scope that is named like the effect. What follows from the other properties stands at the fields of `Operation`.
    """

    def declare(run: Callable[[Context, Q], Awaitable[R]]) -> Operation:
        hints = typing.get_type_hints(run)
        return Operation(
            name=name,
            request=hints["request"],
            response=hints["return"],
            run=run,
            effect=effect,
            order=order,
            method=method,
            positional=positional,
            returns=returns,
            cli=cli,
            mcp=mcp,
            destructive=mcp is not None and mcp.destructive,
            file=file or ("made" if effect == "write" else "needed"),
            http=http,
            scope=scope or effect,
            confined=confined,
            heavy=heavy,
            growing=growing,
            slow=slow,
            secret=secret,
            example=example,
            output=output,
        )

    return declare
