"""The requests about one user of an application, and their responses. They do not depend on how facts are stored."""

from typing import Annotated, Any, ClassVar, Literal

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType, structs

from cortex.base import limits
from cortex.base.formats import LEDGER_FORMAT
from cortex.base.request_base import Request
from cortex.base.result import Result
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_user_project
from cortex.errors import Invalid
from cortex.ledger.findings import Finding
from cortex.memory.messages.rules import DEFAULT_THREAD
from cortex.memory.model import ChangedFact, Confidence, Fact, ForgetReceipt, StoredFact, WrittenFact
from cortex.memory.ops.erasure.requests import ForgottenFacts
from cortex.memory.ops.erasure.retention import ForgetMessages, KeepLearned, SentBefore
from cortex.memory.ops.facts.learned_messages import LEARN_MESSAGES_MAX
from cortex.memory.ops.facts.messages import AddedMessages
from cortex.memory.ops.facts.read import FactHistory, FactPage, FactView, ListFacts, ReadHistory, ShowFact
from cortex.memory.ops.facts.replacing import Replaces
from cortex.memory.ops.facts.threads import LastMessages, ListMessages, ListThreads, MessageId, MessagePage, ThreadPage
from cortex.memory.ops.facts.write import Clearable, Compare, ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.memory.ops.search.fact_query import Mode, SearchWords
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts, SearchResult
from cortex.memory.recall.briefings import Briefing
from cortex.memory.search.search import Boost
from cortex.ops import fields
from cortex.ops.refuse_secrets import AllowSecret

TICKET_CHARS_MAX = 100_000

UserId = Annotated[str, Meta(description="Your id for the user, compared exactly.", extra={"confidential": True})]
Prefix = Annotated[str, Meta(description="Keeps the users of several applications apart.")]
_Confidence = Annotated[Confidence, Meta(description="Whether the fact was stated or inferred.")]

# The schema only guides generated clients. The formats of the models' SDKs have many more fields.
_MESSAGE_SCHEMA = {
    "type": "object",
    "properties": {
        "role": {"type": "string", "description": "`user` or `assistant`. System and tool messages are skipped."},
        "content": {"description": "The text, or a list of parts."},
        "parts": {"type": "array", "items": {}, "description": "The parts, in place of `content`."},
        "id": {"type": "string", "description": "Your id for the message, which makes a retry safe."},
        "name": {"type": "string", "description": "The speaker."},
        "created_at": {"type": ["string", "number"], "description": "RFC 3339 or Unix seconds. Default: now."},
    },
}
_Message = Annotated[Any, Meta(extra_json_schema={"anyOf": [{"type": "string"}, _MESSAGE_SCHEMA]})]

_NOTE_CHARS_MAX = 10_000


class UserRequest[R: Struct](Request[R], frozen=True, kw_only=True):
    """A request that runs in the project of one user, and reaches no other."""

    user: UserId
    prefix: Prefix = DEFAULT_PREFIX

    def choose_default_project(self, current: str) -> str:
        # A caller that is already confined to a user may repeat that project's name, so it need not know the id.
        if self.user == current and is_user_project(current):
            return current
        return make_user_project(self.user, self.prefix)


class NarrowedRequest[R: Struct](UserRequest[R], frozen=True, kw_only=True):
    """A request with those fields of a `general` request that apply to a user."""

    general: ClassVar[type[Request[Any]]]

    def to_general(self) -> Request[R]:
        values = structs.asdict(self)
        del values["user"], values["prefix"]
        return self.general(**values)

    def check(self) -> None:
        self.to_general().check()


class AddUserMessages(UserRequest[AddedMessages], frozen=True, kw_only=True):
    """Append messages to a user's conversation."""

    messages: Annotated[list[_Message], Meta(description="The new messages.", max_length=limits.BATCH_FACTS_MAX)]
    thread: fields.Thread | None = None
    meta: fields.MetaObject | None = None
    tags: fields.Tags = []
    allow_secret: AllowSecret = False

    def check(self) -> None:
        fields.encode_meta(self.meta)
        try:
            msgspec.json.encode((self.messages, self.thread, self.tags))
        except UnicodeEncodeError:
            raise Invalid("a message, thread or tag contains a lone surrogate", "use valid Unicode text") from None


class StoreUserFact(NarrowedRequest[StoredFact], frozen=True, kw_only=True):
    """Store a fact about a user."""

    general = StoreFact

    content: fields.Content
    type: fields.Type | None = None
    tags: fields.Tags = []
    key: fields.Key | None = None
    source: fields.Source | None = None
    meta: fields.MetaObject | None = None
    confidence: _Confidence = "stated"
    thread: fields.Thread | None = None
    seq: fields.Seq | None = None
    valid_from: fields.ValidFrom | None = None
    valid_until: fields.ValidUntil | None = None
    replaces: Replaces = []
    allow_secret: AllowSecret = False
    compare: Compare | None = None


class _UserRead[R: Struct](NarrowedRequest[R], frozen=True, kw_only=True):
    types: fields.Types = []
    tags: fields.HasTags = []
    meta: fields.HasMeta | None = None
    as_of: fields.AsOf | None = None
    known_at: fields.KnownAt | None = None


class SearchUser(_UserRead[SearchResult], frozen=True, kw_only=True):
    """Search a user's messages and facts."""

    general = SearchFacts
    query_field = "query"

    query: SearchWords
    thread: fields.Thread | None = None
    top_k: Annotated[int, Meta(description="Maximum number of hits.", ge=1, le=limits.TOP_K_MAX)] = limits.TOP_K_DEFAULT
    since: fields.Since | None = None
    until: fields.Until | None = None
    mode: Mode = "hybrid"
    min_score: Annotated[float, Meta(description="Leave out hits with a lower score.")] | None = None
    boost: Annotated[list[Boost], Meta(description="Rank recent or vouched-for facts higher.", max_length=2)] = []
    context: Annotated[int, Meta(description="Messages to show around each hit.", ge=0, le=limits.CONTEXT_MAX)] = 0
    explain: Annotated[bool, Meta(description="Show each hit's rank and score in every ranking that found it.")] = False
    related: fields.Related = True
    use_cache: Annotated[bool, Meta(description="Set to false to bypass the query cache.")] = True


class RecallUser(_UserRead[Briefing], frozen=True, kw_only=True):
    """Recall a text about a user for a prompt."""

    general = Recall
    query_field = "query"

    query: Annotated[str, Meta(description="The user's latest message.")] | None = None
    max_tokens: (
        Annotated[
            int, Meta(description="Maximum size in tokens.", ge=limits.RECALL_TOKENS_MIN, le=limits.RECALL_TOKENS_MAX)
        ]
        | None
    ) = None
    mode: Mode = "hybrid"


class ListUserFacts(_UserRead[FactPage], frozen=True, kw_only=True):
    """List a user's messages and facts."""

    general = ListFacts

    key: fields.Key | None = None
    thread: fields.Thread | None = None
    since: fields.Since | None = None
    until: fields.Until | None = None
    every: Annotated[bool, Meta(description="Include facts that are not current: past, future and superseded.")] = False
    retracted: Annotated[bool, Meta(description="List the retracted facts instead.")] = False
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None


class ListUserMessages(NarrowedRequest[MessagePage], frozen=True, kw_only=True):
    """List the messages of a user's conversation."""

    general = ListMessages

    thread: fields.Thread = DEFAULT_THREAD
    last: LastMessages | None = None
    message_id: MessageId | None = None
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None


class ListUserThreads(NarrowedRequest[ThreadPage], frozen=True, kw_only=True):
    """List a user's conversations."""

    general = ListThreads

    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None


class ShowUserFact(NarrowedRequest[FactView], frozen=True, kw_only=True):
    """Show a user's message or fact."""

    general = ShowFact

    id: fields.FactId
    known_at: fields.KnownAt | None = None
    history: Annotated[bool, Meta(description="Include all revisions, and all values of its key.")] = False


class ReadUserHistory(NarrowedRequest[FactHistory], frozen=True, kw_only=True):
    """Read the history of a user's message or fact."""

    general = ReadHistory

    id: fields.FactId


class ReviseUserFact(NarrowedRequest[WrittenFact], frozen=True, kw_only=True):
    """Change a user's message or fact."""

    general = ReviseFact

    id: fields.FactId
    content: fields.Content | None = None
    type: fields.Type | None = None
    tags: fields.Tags | None = None
    key: fields.Key | None = None
    source: fields.Source | None = None
    meta: fields.MetaObject | None = None
    confidence: _Confidence | None = None
    thread: fields.Thread | None = None
    seq: fields.Seq | None = None
    valid_from: fields.ValidFrom | None = None
    valid_until: fields.ValidUntil | None = None
    replaces: Replaces = []
    clear: Annotated[list[Clearable], Meta(description="Fields to clear.")] = []
    if_revision: fields.IfRevision | None = None
    allow_secret: AllowSecret = False


class RetractUserFact(NarrowedRequest[ChangedFact], frozen=True, kw_only=True):
    """Retract a user's message or fact."""

    general = RetractFact

    id: fields.FactId
    if_revision: fields.IfRevision | None = None


class DeleteUserFact(NarrowedRequest[ForgetReceipt], frozen=True, kw_only=True):
    """Permanently erase a user's message or fact."""

    general = ForgetFact

    id: fields.FactId
    wait: fields.WaitForSweep = True


class UserExportPage(Result, frozen=True, kw_only=True):
    """A page of an export. It may be empty before the last page, on which `next` is null."""

    facts: list[Fact]
    next: str | None


class ExportUser(UserRequest[UserExportPage], frozen=True, kw_only=True):
    """Export a user's messages and facts."""

    history: Annotated[bool, Meta(description="Add the earlier revisions of each fact.")] = False
    limit: fields.Limit = limits.PAGE_MAX
    cursor: fields.Cursor | None = None


class EraseUser(UserRequest[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently erase a user."""

    wait: fields.WaitForSweep = True


# This is a request of its own, so that a caller's missing `thread` cannot erase the whole user.
class EraseUserMessages(NarrowedRequest[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently erase a part of a user's memory."""

    general = ForgetMessages

    thread: fields.Thread | UnsetType = UNSET
    before: SentBefore | UnsetType = UNSET
    meta: fields.HasMeta | UnsetType = UNSET
    keep_learned: KeepLearned = False
    wait: fields.WaitForSweep = True


class LearningPrompt(Result, frozen=True, kw_only=True):
    """The `prompt` for a language model, and the `ticket` to send with its reply. Both are empty if nothing is unread.

    `messages` has the ids of the user's messages in the prompt, and `known` its facts. `unread` counts all unread
    messages, including these.
    """

    prompt: str
    ticket: str
    messages: list[str]
    known: list[Fact]
    unread: int


class BuildLearningPrompt(UserRequest[LearningPrompt], frozen=True, kw_only=True):
    """Build the prompt for learning from a user's unread messages."""

    only: Annotated[
        list[fields.FactId], Meta(description="Only the messages with these full ids.", max_length=LEARN_MESSAGES_MAX)
    ] = []
    without: Annotated[
        list[fields.FactId],
        Meta(description="Full ids of unread messages and known facts to leave out.", max_length=limits.PAGE_MAX),
    ] = []
    context: Annotated[
        Literal["all", "facts", "none"],
        Meta(description="all: add the assistant's questions and the known facts; facts: only the latter."),
    ] = "all"


class LearningOutcome(Result, frozen=True, kw_only=True):
    """The new facts, the number of `messages` that are now read, and the reason for each rejected fact."""

    learned: list[StoredFact]
    messages: int
    problems: list[str]


class ApplyLearningReply(UserRequest[LearningOutcome], frozen=True, kw_only=True):
    """Check a language model's reply, and store its facts."""

    ticket: Annotated[str, Meta(description="The `ticket` that came with the prompt.", max_length=TICKET_CHARS_MAX)]
    reply: Annotated[str, Meta(description="The model's reply, unchanged.")]
    refused: Annotated[
        dict[str, fields.IfRevision],
        Meta(
            description="Known facts that later prompts must leave out: the revision of each, by its full id.",
            max_length=LEARN_MESSAGES_MAX,
        ),
    ] = {}


# The requests about a user's own signed chain, and their responses. Only PostgreSQL keeps such chains.


class UserCheckpoint(Result, frozen=True, kw_only=True):
    """A signed `note` that covers the first `size` entries of a chain. `trust` is the offline verifier's trust file."""

    note: str
    size: int
    trust: str


class GetUserCheckpoint(UserRequest[UserCheckpoint], frozen=True, kw_only=True):
    """Get the latest checkpoint of a user's chain."""


class UserVerification(Result, frozen=True, kw_only=True):
    """The result of checking a user's chain and texts. `ok` is true if there are no findings."""

    ok: bool
    findings: list[Finding]
    more_findings: int
    entries: int


class VerifyUser(UserRequest[UserVerification], frozen=True, kw_only=True):
    """Verify a user's chain and texts."""

    checkpoint: (
        Annotated[str, Meta(description="The `note` of an earlier checkpoint.", max_length=_NOTE_CHARS_MAX)] | None
    ) = None


class UserLedger(Result, frozen=True, kw_only=True):
    """A user's chain, without any text. The offline verifier reads it as a JSON file."""

    format: str = LEDGER_FORMAT
    log: str = "transactions"
    leaves: list[str]
    checkpoints: list[str]


class ExportUserLedger(UserRequest[UserLedger], frozen=True, kw_only=True):
    """Export a user's chain."""
