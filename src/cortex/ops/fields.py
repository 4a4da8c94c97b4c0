"""Fields shared by requests, each with its description and limits."""

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base import limits
from cortex.base.request_base import Deadline, Instant, LastInstant, Request, ViewInstant
from cortex.base.system import files
from cortex.base.user_projects import is_user_project
from cortex.errors import Forbidden, Invalid, TooLarge
from cortex.ledger.fact_fields import FACT_FIELDS, list_fields_of_type
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.states import Purpose
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import get_fact_fields
from cortex.ops.context import Context
from cortex.sessions.kept import session_turns
from cortex.settings import project_detection
from cortex.settings.value_types import AGENT_PATTERN
from cortex.trust.votes import events

_NOT_IN_REASONS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def pattern(pattern: str, words: str, description: str | None = None) -> Meta:
    """Return a constraint that a string must match `pattern`. `words` describes the format in error messages."""
    return Meta(description=description, pattern=rf"\A{pattern}\Z", extra={"form": words})


AGENT = AGENT_PATTERN
AGENT_FORM = f"1 to {limits.AGENT_CHARS_MAX} letters, digits, dots, dashes, '_' and '@'"
UUID = events.UUID

Signature = Annotated[str, pattern(r"[0-9a-f]{128}", "128 lowercase hex digits")]
Salt = Annotated[
    str,
    pattern(events.SALT, "32 to 128 lowercase hex digits", "The salt of reason_digest, in hex."),
]

UnitAddress = Annotated[str, Meta(min_length=1, max_length=1_000)]
Content = Annotated[str, Meta(description="The fact: one self-contained statement, in plain text.")]
Project = Annotated[
    str, Meta(description="Project name. Default: the current project.", max_length=limits.NAME_CHARS_MAX)
]
Type = Annotated[
    str,
    Meta(
        description="Kind of fact: knowledge, decision, error, preference, task, episode, pattern, or your own word.",
        min_length=1,
        max_length=limits.TYPE_CHARS_MAX,
    ),
]
Tag = Annotated[str, Meta(min_length=1, max_length=limits.TAG_CHARS_MAX)]
Tags = Annotated[list[Tag], Meta(description="Tags.", max_length=limits.TAGS_MAX)]
Key = Annotated[
    str,
    Meta(
        description="Names a value that changes. A newer fact with the same key and project replaces the older one.",
        min_length=1,
        max_length=limits.KEY_CHARS_MAX,
    ),
]
Source = Annotated[
    str, Meta(description="Where the fact comes from.", min_length=1, max_length=limits.SOURCE_CHARS_MAX)
]
MetaObject = Annotated[dict[str, Any], Meta(description="Extra data, as a JSON object.")]
Thread = Annotated[
    str, Meta(description="The fact's conversation or document.", min_length=1, max_length=limits.KEY_CHARS_MAX)
]
Seq = Annotated[int, Meta(description="Position in the thread.", ge=0, le=limits.SEQ_MAX)]
ValidFrom = Annotated[Instant, Meta(description="When it became true: a date, a time or 7d (ago). Default: now.")]
ValidUntil = Annotated[Deadline, Meta(description="When it stops being true: its last day, a time or 7d (from now).")]
Since = Annotated[Instant, Meta(description="Only facts dated at or after this: a date, a time or 7d (ago).")]
Until = Annotated[LastInstant, Meta(description="Only facts dated up to this time. A date includes that day.")]
FactId = Annotated[
    str,
    Meta(description="The fact's id, or its last 8 hex digits.", min_length=1, max_length=64),
]
IfRevision = Annotated[
    int, Meta(description="Fail unless the fact is still at this revision.", ge=1, le=limits.SEQ_MAX)
]
AsOf = Annotated[ViewInstant, Meta(description="Show facts true at this date, time or 7d (ago). Default: now.")]
KnownAt = Annotated[
    ViewInstant, Meta(description="Show facts as recorded at this date, time or 7d (ago). Default: now.")
]
Types = Annotated[list[Type], Meta(description="Only these types.", max_length=limits.TAGS_MAX)]
HasTags = Annotated[list[Tag], Meta(description="Only facts that have all of these tags.", max_length=limits.TAGS_MAX)]
ByAgent = Annotated[
    str,
    Meta(
        description="Only facts by this agent, person or API key. `codex` includes `codex@laptop`.",
        min_length=1,
        max_length=limits.AGENT_CHARS_MAX,
    ),
]
FromSource = Annotated[
    str,
    Meta(
        description="Only facts whose source contains this, such as a file name.",
        min_length=1,
        max_length=limits.SOURCE_CHARS_MAX,
    ),
]
WaitForSweep = Annotated[bool, Meta(description="Scrub the raw files now. If false, a later sweep does it.")]
AllProjects = Annotated[bool, Meta(description="Include all projects.")]
Related = Annotated[
    bool, Meta(description="Set to false to leave out each hit's near duplicates and later facts, which is faster.")
]
ProjectPrefix = Annotated[
    str,
    Meta(
        description="Read the projects whose names begin with this.",
        min_length=1,
        max_length=limits.NAME_CHARS_MAX,
    ),
]
HasMeta = Annotated[
    dict[str, Any], Meta(description='Only facts whose meta matches, such as {"kind": "a", "n": {"$gt": 3}}.')
]
Limit = Annotated[int, Meta(description="Maximum number of results.", ge=1, le=limits.PAGE_MAX)]
# Paths refer to the caller's machine. See `file_fields.py` for how files are sent over a network.
FilePath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "read"})]
NewPath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "made"})]
KeyPath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "private"})]
Cursor = Annotated[str, Meta(description="The `next` value of the previous page.", max_length=limits.CURSOR_CHARS_MAX)]


def parse_path(text: str) -> Path:
    """Convert a string to a path. Raises Invalid if it is not valid Unicode, and Unavailable if it is inaccessible."""
    try:
        text.encode()
    except UnicodeEncodeError:
        raise Invalid(f"invalid path {ascii(text)[:80]}", "use a name that is valid UTF-8") from None
    path = Path(text)
    files.stat_or_none(path)
    return path


def project_name(ctx: Context, project: str | None) -> str:
    """Return the requested project, or the caller's by default. Raises Forbidden if the caller may not access it."""
    if project is not None:
        name = project_detection.check_name(project)
        ctx.caller.grant.check_project(name)
        return name
    if not ctx.reach.includes(ctx.caller.project):
        # Do not name the project, because the name may come from a folder on the server.
        raise Forbidden(
            f"{ctx.caller.grant.credential} has no access to the default project",
            f"specify a project; {ctx.caller.grant.reached}",
        )
    return ctx.caller.project


def list_projects(ctx: Context, project: str | None, *, every: bool) -> tuple[str, ...] | None:
    if every and project is not None:
        raise Invalid("`project` and `all_projects` cannot be combined", "pass only one of them")
    return None if every else (project_name(ctx, project),)


def search_projects(ctx: Context, project: str | None, *, every: bool) -> tuple[str, ...] | None:
    """Return the projects that a search covers, including `user` if accessible, or None for all projects."""
    names = list_projects(ctx, project, every=every)
    if names is None or is_user_project(names[0]):
        return names
    if project_detection.USER in names or ctx.hides_user or not ctx.reach.includes(project_detection.USER):
        return names
    return (*names, project_detection.USER)


def filters(
    ctx: Context,
    purpose: Purpose,
    names: tuple[str, ...] | None,
    types: Sequence[str] = (),
    tags: Sequence[str] = (),
    key: str | None = None,
    thread: str | None = None,
) -> Filters:
    """Build the filters of a request. Raises Invalid for a value that no fact can have."""
    for kind in types:
        check_name("a type", kind)
    for tag in tags:
        check_name("a tag", tag)
    check_name("key", key)
    check_name("thread", thread)
    reader = ctx.describe_reader(purpose, names[0] if names else None)
    return Filters(reader=reader, projects=names, types=tuple(types), tags=tuple(tags), key=key, thread=thread)


class FilteredRequest[R: Struct](Request[R], frozen=True, kw_only=True):
    """The filters that search, recall and list share. A new one needs a field here and a line in `build_filters`.

    A subclass without `kw_only` lists its own fields before these in schemas and help texts.
    """

    project: Project | None = None
    all_projects: AllProjects = False
    project_prefix: ProjectPrefix | None = None
    types: Types = []
    tags: HasTags = []
    meta: HasMeta | None = None
    source: FromSource | None = None

    def __post_init__(self) -> None:
        # A request with a prefix is routed like one for all projects. The prefix then narrows it.
        if self.project_prefix is not None:
            msgspec.structs.force_setattr(self, "all_projects", True)  # noqa: FBT003  # it takes no keywords

    def check(self) -> None:
        check_filters(self)
        check_name("source", self.source)

    def build_filters(
        self,
        ctx: Context,
        purpose: Purpose,
        projects: tuple[str, ...] | None,
        key: str | None = None,
        thread: str | None = None,
    ) -> Filters:
        narrowed = narrow_filters(filters(ctx, purpose, projects, self.types, self.tags, key, thread), self)
        return msgspec.structs.replace(narrowed, source=self.source and self.source.removeprefix("./"))


def check_prefix(prefix: str | None, project: str | None = None) -> None:
    if prefix is None:
        return
    if project is not None:
        raise Invalid("`project` and `project_prefix` cannot be combined", "pass only one of them")
    check_bytes("project_prefix", prefix, limits.QUERY_BYTES_MAX)


def check_filters(request: Any) -> None:
    """Check `project_prefix`, and that `meta` is JSON within the limits. `narrow_filters` checks its operators."""
    check_prefix(request.project_prefix, request.project)
    if request.meta:
        encode_meta(request.meta)


def narrow_reach(reach: ProjectAccess, request: object) -> ProjectAccess:
    """Return the accessible projects under the request's prefix, if it has one."""
    prefix = getattr(request, "project_prefix", None)
    if prefix is None:
        return reach
    return ProjectAccess(reach.patterns, prefix, reach.hidden, hides_app_users=reach.hides_app_users)


def narrow_filters(wide: Filters, request: Any) -> Filters:
    """Add a request's `project_prefix` and `meta` to filters. Raises Invalid or TooLarge for an invalid filter."""
    if request.project_prefix is not None:
        wide = wide.change_reader(reach=narrow_reach(wide.reach, request))
    if not request.meta:
        return wide
    from cortex.memory.gate.meta_filter import compile_filter  # imported late: most requests have no such filter

    return msgspec.structs.replace(wide, meta=compile_filter(request.meta))


def view(as_of: str | None, known_at: str | None, now: str) -> TimeView:
    return TimeView(as_of=as_of or now, known_at=known_at)


def check_range(since: str | None, until: str | None) -> None:
    if since is not None and until is not None and since > until:
        raise Invalid(f"since ({since}) is after until ({until})", "swap them; a duration such as 7d counts back")


def check_name(name: str, text: str | None) -> None:
    """Raise Invalid if a short text is blank, or contains a control character or a lone surrogate."""
    if text is None:
        return
    if not text.strip():
        raise Invalid(f"{name} is empty", "leave it out, or enter some text")
    if not text.isprintable() and (char := next((c for c in text if not c.isprintable() and c != " "), None)):
        raise Invalid(
            f"{name} contains the unprintable character U+{ord(char):04X}", "use a single line of printable text"
        )


def check_reason(reason: str | None) -> None:
    """Raise Invalid if a reason is blank or has control characters (except newline, tab), TooLarge if too long."""
    if reason is None:
        return
    check_bytes("reason", reason, limits.REASON_BYTES_MAX)
    if not reason.strip():
        raise Invalid("the reason is empty", "leave it out, or enter some text")
    if match := _NOT_IN_REASONS.search(reason):
        raise Invalid(
            f"the reason contains the control character U+{ord(match[0]):04X}",
            "use only printable text, newlines and tabs",
        )


def check_content(content: str) -> None:
    """Raise Invalid for empty text or a lone surrogate. Raise TooLarge if it exceeds CONTENT_BYTES_MAX."""
    check_bytes("content", content, limits.CONTENT_BYTES_MAX)
    if not content[:1].isalnum() and not any(char.isprintable() and not char.isspace() for char in content):
        raise Invalid("the content is blank", "enter the fact's text")


def check_bytes(name: str, text: str, max_bytes: int) -> None:
    """Raise TooLarge if the text exceeds `max_bytes` in UTF-8, or Invalid if it cannot be encoded."""
    try:
        size = len(text.encode())
    except UnicodeEncodeError as error:
        raise Invalid(
            f"{name} contains a lone surrogate at character {error.start}", "use valid Unicode text"
        ) from None
    if size > max_bytes:
        raise TooLarge(f"{name} is too long: {size} bytes", f"at most {max_bytes} are accepted")


_META_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def encode_meta(meta: dict[str, Any] | None) -> str | None:
    """Encode `meta` as JSON for storage. Raises Invalid for NaN, infinity or deep nesting."""
    if meta is None:
        return None
    if session_turns.TURNS_KEY in meta:  # A caller may send back the prompts that were joined for it.
        meta = session_turns.omit_prompts(meta)
    try:
        text = _META_ENCODER.encode(meta)
    except RecursionError:
        raise _make_depth_error() from None
    except (ValueError, TypeError) as error:
        raise Invalid(f"meta is not JSON ({error})", "pass an object of strings, numbers, lists and objects") from None
    check_bytes("meta", text, limits.META_BYTES_MAX)
    _check_depth(meta, limits.META_DEPTH_MAX)  # slow, so it follows the check of the size
    return text


def encode_tags(tags: list[str]) -> str:
    return msgspec.json.encode(list(dict.fromkeys(tags))).decode() if tags else "[]"


_TIMES = list_fields_of_type("time")


def as_stored(fact: Any) -> dict[str, Any]:
    values = dict(zip(FACT_FIELDS, get_fact_fields(fact)))  # noqa: B905  # `get_fact_fields` returns one value per field
    for name in _TIMES:
        if (time := values[name]) is not None:
            values[name] = str(time)
    values["tags"], values["meta"] = encode_tags(values["tags"]), encode_meta(values["meta"])
    return values


def _make_depth_error() -> Invalid:
    return Invalid(f"meta is nested more than {limits.META_DEPTH_MAX} levels deep", "flatten it")


def _check_depth(value: object, depth_left: int) -> None:
    if depth_left == 0:
        raise _make_depth_error()
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple) else ()
    for part in inner:
        if depth_left == 1 or type(part) not in (str, int):  # saves most of the calls
            _check_depth(part, depth_left - 1)
