"""The definition of an operation, and the decorator that declares one.

A request is a frozen Struct that names its response (`class ShowFact(Request[FactView])`), so `call` is typed. All
interfaces are generated from the declaration: commands from `cli`, the tool from `mcp`, the Python method from
`method`, and routes from `http`. Each field is described once, with `Annotated[..., Meta(description=...)]`.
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
Removal = Literal["erase", "retract"]
SharedIds = Literal["follow", "report"]
Labels = Literal["new", "revised", "filter"]
WaitsFor = Literal["nothing", "cluster", "hub"]
OutageFlag = Literal["incomplete", "partial"]
DeviceStep = Literal["run", "ask_hub", "refuse"]
RepositoryStep = Literal[
    "facts", "briefing", "hook_facts", "audit", "listing", "revision", "review_queue", "review_decision"
]
FollowingStep = Literal[
    "none",
    "facts",
    "briefing",
    "sync",
    "audit",
    "doctor",
    "import",
    "list_documents",
    "end_documents",
    "rename_project",
]
ClientStep = Literal[
    "activity",
    "backup",
    "briefing",
    "doctor",
    "enable",
    "end_documents",
    "import",
    "review",
    "share",
    "signing",
    "status",
]


def schema_custom(kind: type) -> dict[str, Any]:
    if issubclass(kind, Instant):
        # Avoid the format date-time, because a validating client would reject "2026-11-12" and "7d".
        return {"type": "string", "examples": ["2026-11-12", "7d", "2026-11-12T09:00:00Z"]}
    raise NotImplementedError(f"{kind} has no schema")


def to_json_pattern(pattern: str) -> str:
    """Convert a Python regular expression to JSON Schema's ECMAScript dialect, whose string anchors differ."""
    return pattern.replace(r"\A", "^").replace(r"\Z", "$")


@dataclass(frozen=True)
class Cli:
    """A CLI command. `usage` has its name and positional fields, with `[OPTIONAL]` ones in brackets.

    `rename` maps fields to other option names. `stdin` names the field that reads standard input when its value is `-`.
    `also` lists the positional fields that can be passed as options too. Positional values may begin with a dash.
    """

    usage: str
    rename: Mapping[str, str] = field(default_factory=dict)
    stdin: str | None = None
    also: tuple[str, ...] = ()
    # A second option name for a field.
    aliases: Mapping[str, str] = field(default_factory=dict)
    # If set, standard input is read as bytes and base64-encoded. The field named here is then set to "base64".
    stdin_encoding: str | None = None


@dataclass(frozen=True)
class Tool:
    """An MCP tool. `preset` is the smallest preset that includes it. Models cannot set the `hidden` fields."""

    preset: Literal["memory", "trust", "code", "all"]
    title: str
    destructive: bool = False
    idempotent: bool = False
    hidden: tuple[str, ...] = ()


@dataclass(frozen=True)
class Output:
    """Response formatters for an operation whose module the interfaces do not import. Each takes the response."""

    # Lines for the terminal and for models.
    text: Callable[[Any], Iterable[str]]
    # Lines for standard error, also with --json. Models get them before the text.
    notes: Callable[[Any], Iterable[str]] = lambda _response: ()
    # The value that --json prints.
    json: Callable[[Any], object] = lambda response: response
    # Shortens the response until it fits. Set this if MCP's generic truncation would make the response misleading.
    shorten: Callable[[Any, Callable[[Any], bool]], Any] = lambda response, _fits: response
    # True if MCP shortens the text separately from the JSON, so that it holds more. Each must say where it ends.
    shortens_text_separately: bool = False
    # The exact bytes to write to a pipe or file instead of `text`.
    raw: Callable[[Any], bytes] | None = None


@dataclass(frozen=True)
class Operation:
    """The declaration of one operation, from which every interface is generated."""

    name: str
    request: type["Request[Any]"]
    response: type[Struct]
    run: Callable[[Context, Any], Awaitable[Struct]]
    effect: Effect
    order: Order
    method: str
    # The Python method's positional parameters. None means the positional fields of the first command.
    positional: tuple[str, ...] | None
    # The response field that the Python method returns. None means the complete response.
    returns: str | None
    cli: tuple[Cli, ...]
    mcp: Tool | None
    # True if it changes or removes data irreversibly.
    destructive: bool
    # By default, a write creates the database and a read requires it.
    file: FileUse
    # Routes as `METHOD /path/{field}`, with request fields in braces. Cortex's own clients use the first.
    http: tuple[str, ...]
    # The scope that a caller needs. By default it equals the effect.
    scope: Scope
    # True if it enforces project access. Other operations are refused to callers limited to some projects.
    confined: bool
    # True if it needs much memory or CPU and can wait. It is refused while memory is low.
    heavy: bool
    # True if it grows the database. A server refuses such operations when the disk is nearly full. Operations that
    # forget, retract or revoke never set this, even though they write.
    growing: bool
    # True if its run time grows with the database. A server's request deadline does not apply to it.
    slow: bool
    # True if its response may contain a secret or forgotten text. Such a response is not saved for retries.
    secret: bool
    # An example request for the REST documentation, as plain data.
    example: Mapping[str, Any] | None
    output: Output | None = None
    # The scope that a user's view needs, if it is not `scope`.
    user_scope: Scope | None = None
    # True if its request names a user of an application. It runs confined to that user, and Python has it in the view.
    for_user: bool = False
    # How it removes facts, if it does.
    removes: Removal | None = None
    # False if an OAuth access token may not run it, because it yields a credential, a channel or the whole database.
    allows_tokens: bool = True
    # True if it revokes or restores access. It then runs despite overload or a full disk.
    changes_access: bool = False

    # The remaining fields drive the request pipeline (dispatch/DESIGN.md), in the order of its steps.
    # The changes that must have arrived first: the other cluster members', or the hub's after a restore.
    # By default, a change by consensus waits for the cluster.
    waits_for: WaitsFor = "nothing"
    # True if it runs on the server that its project is connected to. Other operations concern this machine.
    # By default, `confined` operations do, except those of code memory.
    follows_connections: bool = False
    # True if other machines' renames of projects are applied to private facts and followed files first.
    follows_renames: bool = False
    # The step of `repository/steps` that checks its facts against the caller's clone.
    repository: RepositoryStep | None = None
    # The step of `ingest/following/steps` that keeps followed files up to date. Reads default to "facts".
    following: FollowingStep = "none"
    # The function that divides a request between the two databases, as "module:function" within Cortex. It is imported
    # on first use. Without a route or `reads_sources`, the operation uses only the shared database.
    route: str | None = None
    # True if it reads all the caller's sources itself (ops/sources.py), so it needs no route to the private database.
    reads_sources: bool = False
    # How it treats the former private id of a shared fact: "follow" uses the new id, and "report" names it in the
    # error. A revision must not follow, because it would publish the new text.
    shared_ids: SharedIds | None = None
    # The step of `client/server_backend` that a server's client runs instead of only sending the request.
    on_client: ClientStep | None = None
    # If it can answer from this machine while its server is away: the response's field that is then true.
    outage_flag: OutageFlag | None = None
    # The role of the request's fact keys, types and tags, which get the spelling of existing ones.
    labels: Labels | None = None
    # A device has no votes log. It asks its hub for reads of that log, and refuses changes that would reach no one.
    on_device: DeviceStep = "run"

    @property
    def about(self) -> str:
        """The description from the function's docstring. Its first line is the summary."""
        return inspect.getdoc(self.run) or ""

    @property
    def tool_name(self) -> str:
        """The MCP tool name: `cortex_` plus the method name, since many clients reject dots."""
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
    user_scope: Scope | None = None,
    removes: Removal | None = None,
    allows_tokens: bool = True,
    changes_access: bool = False,
    waits_for: WaitsFor | None = None,
    follows_connections: bool | None = None,
    follows_renames: bool = False,
    repository: RepositoryStep | None = None,
    following: FollowingStep | None = None,
    route: str | None = None,
    reads_sources: bool = False,
    shared_ids: SharedIds | None = None,
    on_client: ClientStep | None = None,
    outage_flag: OutageFlag | None = None,
    labels: Labels | None = None,
    on_device: DeviceStep = "run",
) -> Callable[[Callable[[Context, Q], Awaitable[R]]], Operation]:
    """Declare an operation, whose types are the function's annotations. `Operation` documents the options."""
    file = file or ("made" if effect == "write" else "needed")
    scope = scope or effect
    waits_for = waits_for or ("cluster" if order == "consensus" else "nothing")
    following = following or ("facts" if effect == "read" and file == "needed" else "none")
    if follows_connections is None:
        follows_connections = confined and order != "home"
    options = dict(locals())  # each parameter is a field of `Operation`

    def declare(run: Callable[[Context, Q], Awaitable[R]]) -> Operation:
        hints = typing.get_type_hints(run)
        destructive = mcp is not None and mcp.destructive
        return Operation(
            request=hints["request"], response=hints["return"], run=run, destructive=destructive, **options
        )

    return declare
