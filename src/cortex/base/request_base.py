"""The base class of requests. It is separate from the operations so that the code worker need not import them."""

from collections.abc import Awaitable, Mapping
from datetime import date
from typing import Annotated, ClassVar, Literal, Protocol

from msgspec import Meta, Struct, structs

from cortex.base import times
from cortex.errors import Invalid

# How a command uses the database: "made" creates it if it is missing, "needed" requires it, and "unused" never opens
# it. "beside" uses only the files next to the database, so the request still goes to the server if one is configured.
FileUse = Literal["made", "needed", "unused", "beside"]
# The ordering that a request needs in a cluster. "local": this machine only. "gossip": facts, in any order.
# "consensus": one order for all nodes. "home": the node that holds the workspace.
Order = Literal["local", "gossip", "consensus", "home"]
# Where an operation or a command runs if its project is connected to a server.
# "project": wherever the projects and facts that its request names are. That includes the private database.
# "server": on the current project's server. It concerns that whole database, such as its API keys or its ledger.
# "server_machine": nowhere. It concerns the server, but a connection must not run it, so it is refused.
# "machine": on this machine.
RunsOn = Literal["project", "server", "server_machine", "machine"]
# The name or folder of a workspace or a tree.
PlaceName = Annotated[
    str, Meta(min_length=1, max_length=4096, pattern=r"\A[^\x00]*\Z", extra={"form": "text without NUL"})
]


class Request[R: Struct](Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The base of every request, generic in its response."""

    # The field with search words, if any. Validation cuts it to QUERY_READ_CHARS.
    query_field: ClassVar[str | None] = None

    def check(self) -> None:
        """Raise Invalid or TooLarge if the request breaks a constraint that its field types cannot express."""

    def opens(self, usual: FileUse) -> FileUse:
        """Return how this request uses the database. `usual` is its operation's default."""
        return usual

    def needs_following(self) -> bool:
        """Check whether this request needs its operation's `following` step even if no file is followed."""
        return False

    def choose_default_project(self, current: str) -> str:
        """Return the caller's default project during this request. Only a request about a user changes it."""
        return current

    # The remaining methods tell `client/connected` whether this machine or a server has the request's facts.
    def list_projects(self) -> list[str | None]:
        """List the projects that this request reads or changes. None stands for the caller's project."""
        project = get_project(self)
        return [project] if project else []

    def list_fact_ids(self) -> list[str]:
        """List the facts that this request is about, as the caller wrote their ids."""
        name = get_fact_id(self)
        return [name] if name else list(getattr(self, "ids", ()))

    def spans_projects(self) -> bool:
        """Check whether this request covers all projects, or all that have a prefix."""
        return get_project(self) is None and (spans_all_projects(self) or get_project_prefix(self) is not None)

    def get_new_project_name(self) -> str | None:
        """Return the name that this request gives to its project, if it renames one."""
        return None

    def list_targets(self, default_project: str) -> list[str]:
        """List the projects that this request selects by name, rather than through a fact's id."""
        names = self.list_projects()
        if not names and has_project(self) and not (self.list_fact_ids() or self.spans_projects()):
            return [default_project]
        return [name or default_project for name in names]


class Run(Protocol):
    """A function that runs any request and returns its response."""

    def __call__[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Run the request."""


# The fields `project`, `project_prefix`, `all_projects` and `private` mean the same in every request that has them.
def has_project(request: Struct) -> bool:
    return "project" in request.__struct_fields__


def get_project(request: Struct) -> str | None:
    """Return the project that a request names. None means the caller's project, or that it has no such field."""
    return getattr(request, "project", None)


def get_project_prefix(request: Struct) -> str | None:
    return getattr(request, "project_prefix", None)


def get_fact_id(request: Struct) -> str | None:
    """Return the fact that a request is about. The ledgers' histories call the field `fact`."""
    return getattr(request, "id", None) or getattr(request, "fact", None)


def replace_projects[R: Struct](request: R, names: Mapping[str, str]) -> R:
    """Replace these project names in a request, and in the facts of a batch."""
    facts = getattr(request, "facts", None) or ()
    if any(get_project(fact) in names for fact in facts):
        request = structs.replace(request, facts=[replace_projects(fact, names) for fact in facts])
    project = get_project(request)
    return structs.replace(request, project=names[project]) if project and project in names else request


def spans_all_projects(request: Struct) -> bool:
    return getattr(request, "all_projects", False)


def asks_for_private(request: Struct) -> bool:
    return bool(getattr(request, "private", False))


class Instant(str):
    """A time in a request. A date means the start of that day, and a duration counts back from now.

    Decoding converts any of `times.ACCEPTED_FORMS` to the stored form, using this process's clock and time zone.
    """

    __slots__ = ("relative",)
    # The original text, if its meaning depends on the clock, such as "7d" or "today".
    relative: str

    @staticmethod
    def resolve(text: str, now: str) -> str:
        """Return the stored form of a time. Raises Invalid."""
        return times.read_span(text, now)[0]


class LastInstant(Instant):
    """The inclusive end of a time range. A date means the last microsecond of that day."""

    __slots__ = ()

    @staticmethod
    def resolve(text: str, now: str) -> str:
        start, end = times.read_span(text, now)
        return start if start == end else times.add_seconds(end, seconds=-1e-6)


class Cutoff(Instant):
    """The age from which facts are removed. `6m` is refused, because it takes far more than the six months meant."""

    __slots__ = ()


class LastCutoff(Cutoff, LastInstant):
    """A `Cutoff` that includes its day."""

    __slots__ = ()


class ViewInstant(Instant):
    """The time that a read looks at. A date means the start of that day, but `today` means now."""

    __slots__ = ()

    @staticmethod
    def resolve(text: str, now: str) -> str:
        return now if text.strip().lower() == "today" else Instant.resolve(text, now)


class Deadline(Instant):
    """The time at which something ends. A date includes that day, and a duration counts forward from now."""

    __slots__ = ()

    @staticmethod
    def resolve(text: str, now: str) -> str:
        return times.read_span(text, now, ahead=True)[1]


def decode_custom(kind: type, value: object) -> object:
    """Decode Cortex's own request types. This is msgspec's `dec_hook`."""
    if issubclass(kind, Instant):
        if isinstance(value, str | date):
            try:
                return _decode_time(kind, value if isinstance(value, str) else value.isoformat())
            except Invalid as error:
                # msgspec adds the field's path only to ValueError and TypeError. Our own error is kept as the cause.
                raise ValueError(error.message) from error
        raise TypeError("Expected `datetime`")
    raise TypeError(f"cannot decode the type {kind}")


def _decode_time(kind: type[Instant], text: str) -> Instant:
    if times.is_stored(text):
        return kind(text)
    if issubclass(kind, Cutoff):
        times.refuse_ambiguous_unit(text, "m")
    instant = kind(kind.resolve(text, times.now()))
    if text.strip()[4:5] != "-":
        instant.relative = text
    return instant


def encode_as_typed(value: object) -> object:
    """Encode like `encode_custom`, but keep "7d" as "7d", so that a request compares equal when it is sent again."""
    return getattr(value, "relative", None) or encode_custom(value)


def encode_custom(value: object) -> object:
    """Encode Cortex's own request types. This is msgspec's `enc_hook`."""
    if isinstance(value, Instant):
        return str(value)
    raise TypeError(f"cannot encode the type {type(value)}")
