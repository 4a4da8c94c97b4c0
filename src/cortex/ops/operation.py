"""The definition of an operation, and the decorator that declares one.

A request is a frozen Struct that names its response (`class ShowFact(Request[FactView])`), so `call` is typed. All
interfaces are generated from the declaration: commands from `cli`, the tool from `mcp`, the Python method from
`method`, and routes from `http`. Each field is described once, with `Annotated[..., Meta(description=...)]`.

The other options are in groups, one for each step that reads them. An option names a step of a higher layer with a
literal, and that layer imports the step's code when it needs it.
"""

import inspect
import typing
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Literal

from msgspec import Struct, structs

from cortex.base.request_base import FileUse, Instant, Order, Request, RunsOn, decode_custom, encode_custom
from cortex.ops.context import Context
from cortex.ops.permissions import Scope

__all__ = ["FileUse", "Instant", "Order", "Request", "decode_custom", "encode_custom"]  # re-exported


Effect = Literal["read", "write"]
WaitsFor = Literal["nothing", "cluster", "hub"]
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
    "accept",
    "activity",
    "backup",
    "doctor",
    "enable",
    "episodes",
    "import",
    "invite",
    "share",
    "signing",
    "status",
    "verify",
    "verify_votes",
]
RouteName = Literal[
    "by_id", "by_project", "both", "vote", "votes", "verify", "record_episode", "shown_facts",
    "store", "store_batch", "move", "unretract", "rename_project", "revise", "retract_many", "review",
    "show", "history", "facts", "projects", "episodes", "patterns", "status", "doctor",
    "share", "export", "import", "list_documents", "end_documents", "team_links",
]  # fmt: skip


def schema_custom(kind: type) -> dict[str, Any]:
    if issubclass(kind, Instant):
        # Avoid the format date-time, because a validating client would reject "2026-11-12" and "7d".
        return {"type": "string", "examples": ["2026-11-12", "7d", "2026-11-12T09:00:00Z"]}
    raise NotImplementedError(f"{kind} has no schema")


def to_json_pattern(pattern: str) -> str:
    """Convert a Python regular expression to JSON Schema's ECMAScript dialect, whose string anchors differ."""
    return pattern.replace(r"\A", "^").replace(r"\Z", "$")


class Cli(Struct, frozen=True):
    """A CLI command. `usage` has its name and positional fields, with `[OPTIONAL]` ones in brackets.

    `rename` maps fields to other option names. `stdin` names the field that reads standard input when its value is `-`.
    `also` lists the positional fields that can be passed as options too. Positional values may begin with a dash.
    """

    usage: str
    rename: Mapping[str, str] = {}
    stdin: str | None = None
    also: tuple[str, ...] = ()
    # A second option name for a field.
    aliases: Mapping[str, str] = {}
    # If set, standard input is read as bytes and base64-encoded. The field named here is then set to "base64".
    stdin_encoding: str | None = None
    # The kind of value with which the shell completes the positional fact ids or project names.
    completes: Literal["id", "project"] | None = None


class Tool(Struct, frozen=True):
    """An MCP tool. `preset` is the smallest preset that includes it. Models cannot set the `hidden` fields."""

    preset: Literal["memory", "trust", "code", "all"]
    title: str
    destructive: bool = False
    idempotent: bool = False
    hidden: tuple[str, ...] = ()
    # True if a model may also pass `limit`, although the request has only a token budget.
    takes_limit: bool = False
    # Its effect on the workspace that the client's later requests use by default.
    default_workspace: Literal["set", "clear"] | None = None


class Output(Struct, frozen=True):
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


class Access(Struct, frozen=True, kw_only=True):
    """The callers that may run an operation. The permission check in `dispatch/invoke` reads it."""

    # The scope that a caller needs.
    scope: Scope | None = None  # `Operation.scope` adds the default
    # The scope that a user's view needs, if it is not `scope`.
    user_scope: Scope | None = None
    # True if it enforces project access. Other operations are refused to callers limited to some projects.
    confined: bool = False
    # False if an OAuth access token may not run it, because it yields a credential, a channel or the whole database.
    allows_tokens: bool = True
    # True if its request names a user of an application. It runs confined to that user, and Python has it in the view.
    for_user: bool = False
    # True if it imports files. In a reviewed project, a publisher may run it without being a maintainer.
    publishes: bool = False


class Serving(Struct, frozen=True, kw_only=True):
    """The properties that a server's load control, deadlines and retries read."""

    # True if it needs much memory or CPU and can wait. It is refused while memory is low.
    heavy: bool = False
    # True if it grows the database. A server refuses such operations when the disk is nearly full. Operations that
    # forget, retract or revoke never set this, even though they write.
    growing: bool = False
    # True if its run time grows with the database. A server's request deadline does not apply to it.
    slow: bool = False
    # True if its response may contain a secret or forgotten text. Such a response is not saved for retries.
    secret: bool = False
    # True if it revokes or restores access. It then runs despite overload or a full disk.
    changes_access: bool = False


class Steps(Struct, frozen=True, kw_only=True):
    """The steps of the request pipeline (dispatch/DESIGN.md) that an operation needs, in their order."""

    # The changes that must have arrived first: the other cluster members', or the hub's after a restore.
    waits_for: WaitsFor | None = None  # `Operation.waits_for` adds the default
    # True if other machines' renames of projects are applied to private facts and followed files first.
    follows_renames: bool = False
    # True if the unfinished work of this machine's agent sessions is added to its briefing.
    hands_over: bool = False
    # True if the episodes in its response get their prompts from the kept turns.
    joins_prompts: bool = False
    # The step of `trust/repository/steps` that checks its facts against the caller's clone.
    repository: RepositoryStep | None = None
    # The step of `documents/following/steps` that keeps followed files up to date.
    following: FollowingStep | None = None  # `Operation.following` adds the default
    # How it removes facts, if it does.
    removes: Literal["erase", "retract"] | None = None
    # The role of the request's fact keys, types and tags, which get the spelling of existing ones.
    labels: Literal["new", "revised", "filter"] | None = None


class Private(Struct, frozen=True, kw_only=True):
    """An operation's way to the private database. `dispatch/routing` reads it. The default is the shared one only."""

    # The route that divides a request between the two databases.
    route: RouteName | None = None
    # True if it reads all the caller's sources itself (memory/ops/sources.py), so it needs no route.
    reads_sources: bool = False
    # How it treats the former private id of a shared fact: "follow" uses the new id, and "report" names it in the
    # error. A revision must not follow, because it would publish the new text.
    shared_ids: Literal["follow", "report"] | None = None


class Remote(Struct, frozen=True, kw_only=True):
    """An operation's behaviour if the facts are on a server or a hub. A client or a device reads it."""

    # The step of `client/server_backend` that a server's client runs instead of only sending the request.
    on_client: ClientStep | None = None
    # If it can answer from this machine while its server is away: the response's field that is then true.
    outage_flag: Literal["incomplete", "partial"] | None = None
    # A device has no vote ledger. It asks its hub for reads of that log, and refuses changes that would reach no one.
    on_device: Literal["run", "ask_hub", "refuse"] = "run"


class Terminal(Struct, frozen=True, kw_only=True):
    """An operation's behaviour on the command line. `cli/run` reads it, and so need not import other operations."""

    # The step of `cli/run` that runs before, after or instead of sending the request.
    step: Literal["activity", "hub", "import", "invite", "merge", "recall", "verify"] | None = None
    # True if its command also runs on PostgreSQL.
    accepts_postgres: bool = False
    # True if its command has the option --user, with which it also runs on PostgreSQL.
    takes_user: bool = False
    # True if it needs the hosts' embedder there.
    needs_embedder: bool = False
    # True if it needs the current project although its request has no field for one.
    uses_project: bool = False
    # Builds the response from the current project while nothing is stored, so that no database is created.
    empty: Callable[[str], Struct] | None = None
    # The response's field that lists a project's facts. If it is empty, a note names the project.
    lists: Literal["hits", "facts"] | None = None
    # True if it stores one fact. The resident process runs no other write, because only this one may be repeated.
    is_store: bool = False
    # True if, on a running cluster member, the command ends only once a second member has its change.
    waits_for_copy: bool = False
    # True if a user may ask their own cluster member for it without an API key.
    uses_member_secret: bool = False
    # True if it only reads, but checks something. In a connected clone, it names its target as a change does.
    verifies: bool = False
    # True if its result says where the facts are, so that it needs no note about its target.
    shows_target: bool = False


class Declaration(Struct, frozen=True):
    """The decorator `@operation(...)`, which turns a function into an `Operation`."""

    name: str
    effect: Effect
    # It has no default, because a wrong guess would silently act on the wrong database.
    runs_on: RunsOn

    # The interfaces are generated from these fields.
    method: str
    # The Python method's positional parameters. None means the positional fields of the first command.
    positional: tuple[str, ...] | None = None
    # The response field that the Python method returns. None means the complete response.
    returns: str | None = None
    cli: tuple[Cli, ...] = ()
    mcp: Tool | None = None
    # Routes as `METHOD /path/{field}`, with request fields in braces. Cortex's own clients use the first.
    http: tuple[str, ...] = ()
    # An example request for the REST documentation, as plain data.
    example: Mapping[str, Any] | None = None
    output: Output | None = None

    # A write must declare its order. By default, a read is "local".
    order: Order | None = None
    # By default, a write creates the database and a read requires it.
    file: FileUse | None = None
    access: Access = Access()
    serving: Serving = Serving()
    steps: Steps = Steps()
    private: Private = Private()
    remote: Remote = Remote()
    terminal: Terminal = Terminal()

    def __call__[Q: Request[Any]](self, run: Callable[[Context, Q], Awaitable[Struct]]) -> Operation:
        assert self.order or self.effect == "read", f"{self.name} writes, so it must declare its order"
        hints = typing.get_type_hints(run)
        options = structs.asdict(self)
        options["order"] = self.order or "local"
        options["file"] = self.file or ("made" if self.effect == "write" else "needed")
        return Operation(request=hints["request"], response=hints["return"], run=run, **options)


class Operation(Declaration, frozen=True, kw_only=True):
    """A declaration with its function, whose annotations are the types. Every interface is generated from it."""

    request: type[Request[Any]]
    response: type[Struct]
    run: Callable[[Context, Any], Awaitable[Struct]]
    # These two now have their defaults.
    order: Order
    file: FileUse

    @property
    def about(self) -> str:
        """The description from the function's docstring. Its first line is the summary."""
        return inspect.getdoc(self.run) or ""

    @property
    def tool_name(self) -> str:
        """The MCP tool name: `cortex_` plus the method name, since many clients reject dots."""
        return f"cortex_{self.method}"

    @property
    def destructive(self) -> bool:
        return self.mcp is not None and self.mcp.destructive

    @property
    def scope(self) -> Scope:
        return self.access.scope or self.effect

    @property
    def waits_for(self) -> WaitsFor:
        return self.steps.waits_for or ("cluster" if self.order == "consensus" else "nothing")

    @property
    def following(self) -> FollowingStep:
        return self.steps.following or ("facts" if self.effect == "read" and self.file == "needed" else "none")

    @property
    def names_target(self) -> bool:
        """Whether its command says where it runs in a connected clone. Queries of facts and of code are quiet."""
        if self.terminal.shows_target:
            return False
        is_query = self.effect == "read" and (self.runs_on == "project" or self.order == "home")
        return self.terminal.verifies or not is_query


operation = Declaration
