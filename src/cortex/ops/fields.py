"""The fields that requests share, each with its description and bounds, written once."""

import json
import re
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from cortex.base import limits
from cortex.base.request_base import Deadline, Instant, LastInstant
from cortex.base.system import files
from cortex.errors import Forbidden, Invalid, TooLarge
from cortex.ledger.fact_fields import FACT_FIELDS, fields_with
from cortex.memory.lookup import Filters
from cortex.memory.model import said_by
from cortex.memory.time_view import TimeView
from cortex.ops.context import Context
from cortex.settings import project_detection
from cortex.settings.value_types import AGENT_PATTERN
from cortex.votes import events

_NOT_IN_REASONS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def pattern(pattern: str, words: str, description: str | None = None) -> Meta:
    """A text of one form; `words` say it to whoever gave another."""
    return Meta(description=description, pattern=rf"\A{pattern}\Z", extra={"form": words})


AGENT = AGENT_PATTERN
AGENT_FORM = f"1 to {limits.AGENT_CHARS_MAX} letters, digits, dots, dashes, '_' and '@'"
UUID = events.UUID

Signature = Annotated[str, pattern(r"[0-9a-f]{128}", "128 hex digits in small letters")]
Salt = Annotated[
    str,
    pattern(events.SALT, "32 to 128 hex digits in small letters", "The salt in hex that reason_digest is of."),
]

Content = Annotated[str, Meta(description="The fact: one self-contained statement, in plain text.")]
Project = Annotated[str, Meta(description="Project; the current one unless given.", max_length=limits.NAME_CHARS_MAX)]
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
        description="Slot: a newer fact with the same project and key takes the older one's place.",
        min_length=1,
        max_length=limits.KEY_CHARS_MAX,
    ),
]
Source = Annotated[str, Meta(description="Where it comes from.", min_length=1, max_length=limits.SOURCE_CHARS_MAX)]
MetaObject = Annotated[dict[str, Any], Meta(description="Further data, as a JSON object.")]
Thread = Annotated[
    str, Meta(description="Conversation or document it is part of.", min_length=1, max_length=limits.KEY_CHARS_MAX)
]
Seq = Annotated[int, Meta(description="Position in the thread.", ge=0, le=limits.SEQ_MAX)]
ValidFrom = Annotated[Instant, Meta(description="When it began to be true: a date, a time or 7d (ago). Default: now.")]
ValidUntil = Annotated[Deadline, Meta(description="When it stops being true: its last day, a time or 7d (from now).")]
Since = Annotated[Instant, Meta(description="Only facts dated from then on: a date, a time or 7d (ago).")]
Until = Annotated[LastInstant, Meta(description="Only facts dated up to then. A date includes that day.")]
FactId = Annotated[
    str,
    Meta(description="Id of the fact, or its last 8 hex digits as they are shown.", min_length=1, max_length=64),
]
IfRevision = Annotated[int, Meta(description="Only if the fact is still at this revision.", ge=1, le=limits.SEQ_MAX)]
AsOf = Annotated[Instant, Meta(description="What was true then: a date, a time or 7d (ago). Default: now.")]
KnownAt = Annotated[Instant, Meta(description="What was believed then: a date, a time or 7d (ago). Default: now.")]
Types = Annotated[list[Type], Meta(description="Only these types.", max_length=limits.TAGS_MAX)]
HasTags = Annotated[list[Tag], Meta(description="Only facts that have all of these tags.", max_length=limits.TAGS_MAX)]
ByAgent = Annotated[
    str,
    Meta(
        description="Only facts by this agent. `codex` includes `codex@laptop`.",
        min_length=1,
        max_length=limits.AGENT_CHARS_MAX,
    ),
]
AllProjects = Annotated[bool, Meta(description="Look in every project.")]
Limit = Annotated[int, Meta(description="How many at most.", ge=1, le=limits.PAGE_MAX)]
# Files lie where the caller is: `file_fields.py` says what becomes of them over a network.
FilePath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "read"})]
NewPath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "made"})]
KeyPath = Annotated[str, Meta(min_length=1, max_length=4096, extra={"file": "private"})]
Cursor = Annotated[str, Meta(description="`next` of the page before.", max_length=limits.CURSOR_CHARS_MAX)]


def path_of(given: str) -> Path:
    """A path as it was given. Raises Invalid for a text that is none, Unavailable where it cannot be seen."""
    try:
        given.encode()
    except UnicodeEncodeError:
        raise Invalid(f"{ascii(given)[:80]} is not a path", "give a name that UTF-8 can hold") from None
    path = Path(given)
    files.stat_or_none(path)
    return path


def project_name(ctx: Context, given: str | None) -> str:
    """The project of a request: the one given, else the caller's. Raises Forbidden for one out of reach."""
    if given is not None:
        name = project_detection.check_name(given)
        ctx.caller.grant.check_project(name)
        return name
    if not ctx.reach.includes(ctx.caller.project):
        # Not by its name, which may be that of a folder of the node.
        raise Forbidden(
            "this key does not reach the project that is used when none is given",
            f"give another: {ctx.caller.grant.reached}",
        )
    return ctx.caller.project


def list_projects(ctx: Context, given: str | None, *, every: bool) -> tuple[str, ...] | None:
    """Where a list looks: the project; None for every project."""
    if every and given is not None:
        raise Invalid("both project and all_projects are given", "give one of them")
    return None if every else (project_name(ctx, given),)


def search_projects(ctx: Context, given: str | None, *, every: bool) -> tuple[str, ...] | None:
    """Where a search looks: the project, and `user` where that is in reach; None for every project."""
    names = list_projects(ctx, given, every=every)
    also = (project_detection.USER,) if ctx.reach.includes(project_detection.USER) and not ctx.hides_user else ()
    return None if names is None else tuple(dict.fromkeys((*names, *also)))


def filters(
    ctx: Context,
    names: tuple[str, ...] | None,
    types: list[str],
    tags: list[str],
    key: str | None = None,
    thread: str | None = None,
) -> Filters:
    """The filters of a request. Raises Invalid for what no fact can have."""
    for name, wanted in (("a type", types), ("a tag", tags), ("key", [key]), ("thread", [thread])):
        for given in wanted:
            check_name(name, given)
    hidden = None if ctx.hides_tag in tags else ctx.hides_tag
    return Filters(
        projects=names,
        reach=ctx.reach,
        types=tuple(types),
        tags=tuple(tags),
        key=key,
        thread=thread,
        without_tag=hidden,
    )


def view(as_of: str | None, known_at: str | None, now: str) -> TimeView:
    """The point of view of a request: what is true and believed now unless it says otherwise."""
    return TimeView(as_of=as_of or now, known_at=known_at)


def check_range(since: str | None, until: str | None) -> None:
    """Raise Invalid if no time can lie between `since` and `until`."""
    if since is not None and until is not None and since > until:
        raise Invalid(f"since ({since}) is after until ({until})", "swap them; a duration such as 7d counts back")


def check_name(name: str, given: str | None) -> None:
    """Raise Invalid for a control character, a lone surrogate or mere space in a short text."""
    if given is None:
        return
    if not given.strip():
        raise Invalid(f"{name} is empty", "leave it out, or give some text")
    if not given.isprintable() and (found := next((c for c in given if not c.isprintable() and c != " "), None)):
        raise Invalid(f"{name} holds the character U+{ord(found):04X}", "give printable text of one line")


def check_reason(reason: str | None) -> None:
    """Raise Invalid for a reason without text or with a control character that is no newline or tab, TooLarge."""
    if reason is None:
        return
    check_bytes("reason", reason, limits.REASON_BYTES_MAX)
    if not reason.strip():
        raise Invalid("the reason is empty", "leave it out, or give some text")
    if found := _NOT_IN_REASONS.search(reason):
        raise Invalid(f"the reason holds the character U+{ord(found[0]):04X}", "give text, newlines and tabs")


def check_content(content: str) -> None:
    """Raise Invalid for empty text or a lone surrogate, TooLarge beyond CONTENT_BYTES_MAX."""
    if not content[:1].isalnum() and not any(char.isprintable() and not char.isspace() for char in content):
        raise Invalid("the content has nothing to read in it", "give the fact's text")
    check_bytes("content", content, limits.CONTENT_BYTES_MAX)


def check_bytes(name: str, given: str, most: int) -> None:
    """Raise TooLarge for more than `most` bytes of UTF-8, Invalid for what UTF-8 cannot hold."""
    try:
        size = len(given.encode())
    except UnicodeEncodeError as error:
        raise Invalid(f"{name} holds a lone surrogate at character {error.start}", "give valid Unicode text") from None
    if size > most:
        raise TooLarge(f"{name} has {size} bytes", f"at most {most} are accepted")


def meta_text(meta: dict[str, Any] | None) -> str | None:
    """A meta object as the JSON text that is stored. Raises Invalid for NaN, infinities and deep nesting."""
    if meta is None:
        return None
    _check_depth(meta, limits.META_DEPTH_MAX)
    try:
        text = json.dumps(meta, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    except (ValueError, TypeError) as error:
        raise Invalid(f"meta is not JSON ({error})", "give an object of strings, numbers, lists and objects") from None
    check_bytes("meta", text, limits.META_BYTES_MAX)
    return text


def tags_text(tags: list[str]) -> str:
    """Tags as the JSON array that is stored: each once, in the order given."""
    return msgspec.json.encode(list(dict.fromkeys(tags))).decode() if tags else "[]"


_TIMES = fields_with("time")


def as_stored(given: Any) -> dict[str, Any]:
    """What a fact says, as it was given or is shown, in the form in which the FACT_FIELDS are stored."""
    said = dict(zip(FACT_FIELDS, said_by(given)))  # noqa: B905 - one value for each field, by its making
    for name in _TIMES:
        if (time := said[name]) is not None:
            said[name] = str(time)
    said["tags"], said["meta"] = tags_text(said["tags"]), meta_text(said["meta"])
    return said


def _check_depth(found: object, left: int) -> None:
    if left == 0:
        raise Invalid(f"meta is nested more than {limits.META_DEPTH_MAX} deep", "flatten it")
    inner = found.values() if isinstance(found, dict) else found if isinstance(found, list | tuple) else ()
    for part in inner:
        _check_depth(part, left - 1)
