"""The data types of `cortex learn`."""

from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from cortex.base.result import Result
from cortex.errors import Invalid
from cortex.memory.model import StoredFact
from cortex.memory.state_records import AssessmentKind
from cortex.sessions.learned.daily import ModelRoute

if TYPE_CHECKING:
    from cortex.sessions.rewinds import SessionOutline

# The doubts about a learned fact. Stored facts are recognized by these texts. Several doubts are joined into one.
MAY_BE_ERASED = "Cortex cannot tell whether this was erased or retracted after you said it."
MAY_BE_PASTED = "It may come from text that you pasted."
MAY_BE_ONE_OFF = "It may have been a one-off request."


class UnusableReply(Invalid):
    """A model's reply is empty, cut off, or not in the requested form."""


class UserTurn(Struct, frozen=True, kw_only=True):
    """One prompt and the start of its answer, as they may be sent to a model.

    `id` is the turn's identity, and `former_id` the id in the records of 0.4.0 and earlier. `prompt` and `answer` are
    shortened single lines without private text or secrets. `typed` has the parts of `prompt` that show no sign of
    having been pasted.
    """

    id: str
    at: str
    prompt: str
    typed: tuple[str, ...]
    answer: str = ""
    former_id: str = ""

    @property
    def ids(self) -> set[str]:
        return {self.id, self.former_id}


class SessionDigest(Struct, frozen=True, kw_only=True):
    """The turns of one agent session, oldest first. `id` is the session id that the client passes to its hooks."""

    client: str
    id: str
    turns: tuple[UserTurn, ...]
    # The folders whose client settings applied, and the providers that the transcript shows.
    folders: frozenset[Path] = frozenset()
    providers: frozenset[str] = frozenset()


class Digests(Struct, frozen=True, kw_only=True):
    """Sessions, oldest first. `problems` names transcripts that could not be read, and `notes` those left out."""

    sessions: list[SessionDigest]
    problems: list[str] = []
    notes: list[str] = []
    outlines: list[SessionOutline] = []


class LanguageModel(Protocol):
    """A way to a language model."""

    @property
    def recipient(self) -> str:
        """The name under which the user agrees to send text: a client's name, or a URL without credentials."""

    async def ask(self, prompt: str) -> str:
        """Return the complete reply, or raise a CortexError. A provider's failure is a ProviderError."""


class ConfiguredModel(LanguageModel, Protocol):
    """A model that comes from the user's settings, and needs their consent."""

    route: ModelRoute

    def describe(self) -> str:
        """Name the host, the kind of account and the model."""


class LearnedFact(Result, frozen=True, kw_only=True):
    """A fact that the user stated or repeated. If `doubt` is set, the fact waits in the review for that reason."""

    id: str
    content: str
    quote: str
    at: str
    client: str
    doubt: str | None = None


class MarkedFact(Result, frozen=True, kw_only=True):
    """A stored fact that the model judged to be passing, outdated or a repeat."""

    id: str
    content: str
    mark: AssessmentKind


class LearnReport(Result, frozen=False, kw_only=True):  # type: ignore[misc]
    """The result of a run, or of one of its requests. `tokens` estimates what was sent.

    `problems` lists everything that failed or was rejected. `notes` are not failures.
    """

    run: str
    sessions: int = 0
    judged: int = 0
    tokens: int = 0
    learned: list[LearnedFact] = []
    repeated: list[LearnedFact] = []
    marked: list[MarkedFact] = []
    sessions_left: int = 0
    facts_left: int = 0
    problems: list[str] = []
    notes: list[str] = []


class UserLearnReport(Result, frozen=False, kw_only=True):  # type: ignore[misc]
    """The result of learning from a user's messages. `tokens` estimates what was sent.

    `messages` counts the user's own messages that were read, and `messages_left` those that the next call will send.
    `problems` lists everything that failed or was rejected.
    """

    learned: list[StoredFact] = []
    messages: int = 0
    messages_left: int = 0
    tokens: int = 0
    problems: list[str] = []
