"""A story, which is a month of labelled agent sessions and questions, and the records of playing it."""

from collections.abc import Iterator
from pathlib import Path, PureWindowsPath
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from cortex.base.quoting import flatten
from cortex.base.system.files import read_up_to
from cortex.bench import input_fields
from cortex.errors import Invalid, describe_invalid

STORY_BYTES_MAX = 16 << 20
STORY_SESSIONS_MAX = 300
LAST_DAY = 30

_HINT = "docs/reference/accuracy.md describes the format of a story"

type ClientName = Literal["claude-code", "codex"]
_Text = Annotated[str, Meta(pattern=r"\S")]

type AgentKind = Literal["noisy", "tidy", "silent"]
AGENTS: tuple[AgentKind, ...] = ("noisy", "tidy", "silent")

ORDER = "order.json"
PLAYED = "played.json"
ASKED = "asked.json"
REVIEWED = "reviewed.json"


class StoryStore(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A text that a noisy agent stores, and its labels."""

    text: _Text
    type: Literal["knowledge", "decision", "error", "preference", "task"] = "knowledge"
    role: Literal["fact", "update", "repeat", "status", "junk"]
    subject: _Text | None = None
    version: Annotated[int, Meta(ge=1)] | None = None


class StoryTurn(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A prompt, the agent's work and its last message."""

    prompt: _Text
    answer: _Text
    files: list[_Text] = []
    commit: _Text | None = None
    stores: list[StoryStore] = []


class StorySession(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One agent session."""

    day: Annotated[int, Meta(ge=1, le=LAST_DAY)]
    client: ClientName
    turns: Annotated[list[StoryTurn], Meta(min_length=1)]


class StoryQuestion(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A prompt about a subject, with marker strings that identify its latest version and its earlier versions."""

    prompt: _Text
    subject: _Text
    right: Annotated[list[_Text], Meta(min_length=1)]
    outdated: list[_Text] = []


class Story(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A month of sessions and its questions. `origin` names who wrote and labelled it, and appears in the results."""

    name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,59}\Z")]
    origin: _Text
    about: str = ""
    sessions: Annotated[list[StorySession], Meta(min_length=1, max_length=STORY_SESSIONS_MAX)]
    questions: Annotated[list[StoryQuestion], Meta(min_length=1)]

    def list_stores(self) -> list[StoryStore]:
        return [store for session in self.sessions for turn in session.turns for store in turn.stores]

    def find_latest_versions(self) -> dict[str, int]:
        versions = sorted((store.version or 0, store.subject) for store in self.list_stores() if store.subject)
        return {subject: version for version, subject in versions}


def read_story(path: Path) -> Story:
    try:
        with path.open("rb") as file:
            data = read_up_to(file, STORY_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read the story {path}: {error.strerror}", "pass the path of a JSON file") from None
    if len(data) > STORY_BYTES_MAX:
        raise Invalid(f"story too large: {path} has more than {STORY_BYTES_MAX >> 20} MiB", "shorten it")
    try:
        story = input_fields.convert(msgspec.json.decode(data), Story, "the story")
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(f"invalid story {path}: {describe_invalid(error)}", _HINT) from None
    for fault, place in (*_check_sessions(story), *_check_questions(story)):
        raise Invalid(f"invalid story {path}: {fault} - at `$.{place}`", _HINT)
    return story


def has_marker(text: str, markers: list[str]) -> bool:
    """Check whether the text contains one of the markers, ignoring case. "80" does not match inside "8080"."""
    text = flatten(text).casefold()
    for marker in (flatten(marker).casefold() for marker in markers):
        start = text.find(marker)
        while start >= 0:
            end = start + len(marker)
            extends_left = marker[:1].isdigit() and text[:start][-1:].isdigit()
            if not (extends_left or (marker[-1:].isdigit() and text[end : end + 1].isdigit())):
                return True
            start = text.find(marker, start + 1)
    return False


def _check_sessions(story: Story) -> Iterator[tuple[str, str]]:
    day = 1
    versions: dict[str, int] = {}
    for number, session in enumerate(story.sessions):
        if session.day < day:
            yield f"day {session.day} follows day {day}", f"sessions[{number}]"
        day = session.day
        for index, turn in enumerate(session.turns):
            place = f"sessions[{number}].turns[{index}]"
            for path in turn.files:
                if not _is_inside_repository(path):
                    yield f"file {path!r} is not a relative path inside the working tree", place
            for position, store in enumerate(turn.stores):
                if fault := _check_store(store, versions):
                    yield fault, f"{place}.stores[{position}]"


def _is_inside_repository(path: str) -> bool:
    # Parse with the stricter Windows rules: both slashes are separators, and a drive counts as a root.
    parsed = PureWindowsPath(path)
    is_plain = path.isprintable() and bool(parsed.parts) and not parsed.anchor
    return is_plain and not any(part.lower().rstrip(". ") in {"", ".git"} for part in parsed.parts)


def _check_store(store: StoryStore, versions: dict[str, int]) -> str | None:
    """Return the error in a store's labels, if any, and record its version in `versions`."""
    if store.role in {"status", "junk"}:
        return f"role {store.role} takes no subject" if store.subject else None
    if store.subject is None or store.version is None:
        return f"role {store.role} needs a subject and a version"
    current = versions.get(store.subject, 0)
    versions[store.subject] = max(current, store.version)
    if store.role == "fact":
        return f"subject {store.subject!r} is stored as a new fact twice" if current else _check_version(store, 1)
    if not current:
        return f"{store.role} of {store.subject!r} comes before its fact"
    return _check_version(store, current + 1 if store.role == "update" else min(current, store.version))


def _check_version(store: StoryStore, expected: int) -> str | None:
    if store.version == expected:
        return None
    return f"{store.role} of {store.subject!r} has version {store.version} instead of {expected}"


def _check_questions(story: Story) -> Iterator[tuple[str, str]]:
    latest = story.find_latest_versions()
    stores = story.list_stores()
    for number, question in enumerate(story.questions):
        place = f"questions[{number}]"
        if question.subject not in latest:
            yield f"no store has the subject {question.subject!r}", place
        elif latest[question.subject] > 1 and not question.outdated:
            yield f"subject {question.subject!r} was updated, but `outdated` is empty", place
        for store in stores:
            is_latest = store.version == latest.get(question.subject)
            if store.subject == question.subject and is_latest != has_marker(store.text, question.right):
                fault = "latest version contains no" if is_latest else "outdated version contains a"
                yield f"the {fault} `right` string: {store.text!r}", place


class PlayOrder(Struct, frozen=True, kw_only=True):
    """The story and agent for a run. If `may_fork` is false, every process starts a new interpreter."""

    story: Story
    agent: AgentKind
    may_fork: bool = True


class PlayRecord(Struct, frozen=True, kw_only=True):
    """The result of a simulated month: fact labels by short id, and how many updates replaced an old fact."""

    labels: dict[str, StoryStore]
    replaced: int
    embedder: str | None
    problems: list[str]


class HookTexts(Struct, frozen=True, kw_only=True):
    """The hooks' output in the session for one question. `opened` has the text behind each pointer, by short id."""

    at_start: str
    at_prompt: str
    opened: dict[str, str] = {}
    problems: list[str] = []


def read_order(folder: Path) -> PlayOrder:
    return msgspec.json.decode((folder / ORDER).read_bytes(), type=PlayOrder)
