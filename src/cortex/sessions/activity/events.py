"""The events of the activity record. They hold ids, counts and times, but no prompts, queries or fact text."""

from typing import Literal, Protocol

from msgspec import Struct

from cortex.base import ids

EventKind = Literal["briefing", "prompt", "edit", "map", "tool", "capture"]

# The name under which the new texts of a notice in a tool's result are recorded.
CORRECTION_TOOL = "correction"


class FactRef(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """A reference to a fact's revision. `revision` 0 means the revision that was current at the time of the event.

    `spans` are the ranges of its text that were sent, unless that was all of it. Only a reference with a
    `project` is watched for corrections.
    """

    id: str
    revision: int = 0
    recorded_at: str = ""
    spans: tuple[tuple[int, int], ...] = ()
    project: str = ""


class Revised(Protocol):
    """Any representation of a fact that identifies its revision."""

    @property
    def id(self) -> str: ...
    @property
    def project(self) -> str: ...
    @property
    def revision(self) -> int: ...
    @property
    def recorded_at(self) -> str: ...
    @property
    def content(self) -> str: ...
    @property
    def states(self) -> list[str]: ...


def make_fact_ref(fact: Revised, reply: str = "", asked: str = "") -> FactRef:
    """Refer to the parts of a fact that the reply quotes. Without a reply, refer to all of it.

    An included fact is watched through the project that was `asked`, because its own need not be connected.
    """
    is_included = asked and "included" in fact.states
    spans = list_sent_spans(reply, fact.id, fact.content)
    return FactRef(fact.id, fact.revision, fact.recorded_at, spans, asked if is_included else fact.project)


def list_sent_spans(reply: str, fact_id: str, content: str) -> tuple[tuple[int, int], ...]:
    if not reply or (f'"{content}"' in reply and not content.endswith("…")):
        return ()
    from cortex.memory.recall import sent_parts  # most facts are short, and are sent as they are

    return sent_parts.find_sent_spans(reply, fact_id, content)


def digest_session(session: str) -> str:
    """Return the `source` of the hook events of a client's session."""
    return session and ids.to_hex(ids.uuid8(session))[:16]


def name_session(key: tuple[object, ...], began_at: str = "") -> str:
    return ids.shorten_id(ids.uuid8(repr((key, began_at))))


def name_hook_session(session: str, client: str, project: str) -> str:
    """Return the id under which `cortex activity` lists a client's session."""
    return name_session((False, digest_session(session), client, project, ""))


class RecordedEvent(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One event: a hook or a tool replied, or a hook saved something.

    For a hook, `source` is a digest of the client's session id. For a tool, it is the connection id. `processes` lists
    the candidates for the client's process id. `has_key` is true if the caller used an API key. `person` then
    identifies that credential's holder. `is_shown` is false if a client chose which of the facts its agent saw.
    """

    at: str
    kind: EventKind
    client: str
    agent: str
    project: str
    source: str = ""
    processes: tuple[int, ...] = ()
    has_key: bool = False
    tool: str = ""
    tokens: int = 0
    shown: tuple[FactRef, ...] = ()
    changed: tuple[FactRef, ...] = ()
    person: str | None = None
    person_name: str = ""
    is_shown: bool = True
    are_pointers: bool = False


class SentReply(Struct, eq=False):
    """The facts of a reply, and an event without time or facts that names its recipient.

    It is hashed by identity, so queueing it again for a cached response costs almost nothing.
    """

    recipient: RecordedEvent
    refs: tuple[FactRef, ...]
