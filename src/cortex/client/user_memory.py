"""The memory of one user of an application. `dispatch/confinement.py` enforces the isolation."""

# ruff: noqa: A002  # The arguments are the requests' fields, and are passed on through `locals()`.

from collections.abc import Awaitable, Callable, Mapping, Sized
from typing import Any

from msgspec import UNSET, Struct, UnsetType, structs

from cortex.base import limits
from cortex.base.system.blocking import make_blocking
from cortex.client.call_hints import explain_wrong_calls
from cortex.errors import Invalid
from cortex.memory.messages.shapes import ChatInput, to_plain
from cortex.memory.model import ChangedFact, Confidence, Fact, ForgetReceipt, StoredFact, WrittenFact
from cortex.memory.ops.erasure.requests import ForgottenFacts
from cortex.memory.ops.facts.messages import AddedMessages
from cortex.memory.ops.facts.read import FactHistory, FactView, ReadHistory, ShowFact
from cortex.memory.ops.facts.threads import MessagePage, ThreadPage
from cortex.memory.ops.facts.write import Clearable, RetractFact, StoreFact
from cortex.memory.ops.users import requests
from cortex.memory.ops.users.operations import export_all
from cortex.memory.ops.users.requests import UserCheckpoint, UserLedger, UserVerification
from cortex.memory.recall.briefings import Briefing
from cortex.memory.search.search import Boost, Hit, Mode
from cortex.methods import Time, _drop_unset
from cortex.ops.operation import Request
from cortex.sessions.learning.model import UserLearnReport

# A text below this share of the budget is recalled again, if there is more to show.
_FULL_SHARE = 0.85
_AIMED_SHARE = 0.96


class PagedFacts(list[Fact]):
    """A list of facts. `next` is the `cursor` of the next page, or None on the last."""

    next: str | None = None


@explain_wrong_calls
class UserMemory:
    """One user's view of a memory, from `memory.for_user(id)`. It holds no resources and needs no closing.

    `project` names the project that has the user's facts. To the view, all other facts do not exist.
    """

    def __init__(
        self, project: str, call_in: Callable[[str, Any], Awaitable[Any]], open_app: Callable[[], Awaitable[Any]]
    ) -> None:
        self.project = project
        self._open_app = open_app
        self._call_in = call_in

    async def call[R: Struct](self, request: Request[R]) -> R:
        """Run any request within this user's facts, and return the complete response."""
        response: R = await self._call_in(self.project, request)
        return response

    def _run_as_user[R: Struct](self, kind: Callable[..., Request[R]], arguments: dict[str, Any]) -> Awaitable[R]:
        """Run a user operation. The project's name stands for the id, which therefore never leaves this process."""
        return self.call(kind(user=self.project, **_drop_unset(arguments)))

    async def add(
        self,
        messages: ChatInput,
        *,
        thread: str | None = None,
        meta: dict[str, Any] | None = None,
        tags: list[str] | None = None,
        allow_secret: bool = False,
    ) -> AddedMessages:
        """Append chat messages to a conversation (`thread`, by default "chat"). Either all are stored or none.

        Pass a string, a message or a list, with only the messages that are new. A message has `role` and `content`, and
        optionally `name`, `created_at` and your own `id`, which makes a retry safe. System messages, tool results and
        messages without text are skipped. Credentials are masked unless `allow_secret` is set. The result reports both.
        """
        messages = to_plain(messages)
        if isinstance(meta, Mapping):
            meta = dict(meta)
        return await self._run_as_user(requests.AddUserMessages, locals())

    async def store(
        self,
        content: str,
        *,
        type: str | None = None,
        tags: list[str] | None = None,
        key: str | None = None,
        source: str | None = None,
        meta: dict[str, Any] | None = None,
        confidence: Confidence | None = None,
        thread: str | None = None,
        seq: int | None = None,
        valid_from: Time | None = None,
        valid_until: Time | None = None,
        replaces: list[str] | None = None,
        allow_secret: bool | None = None,
        compare: bool | None = None,
    ) -> StoredFact:
        """Store one fact about the user. A newer fact with the same `key` replaces the older one."""
        return await self.call(StoreFact(**_drop_unset(locals())))

    async def search(
        self,
        query: str,
        *,
        top_k: int | None = None,
        thread: str | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        meta: dict[str, Any] | None = None,
        since: Time | None = None,
        until: Time | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        mode: Mode | None = None,
        min_score: float | None = None,
        boost: list[Boost] | None = None,
        context: int | None = None,
        explain: bool | None = None,
        related: bool | None = None,
        use_cache: bool | None = None,
    ) -> list[Hit]:
        """Search the user's messages and facts, best first. `context` adds that many turns around each hit."""
        return (await self._run_as_user(requests.SearchUser, locals())).hits

    async def recall(
        self,
        query: str | None = None,
        *,
        max_tokens: int | None = None,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        meta: dict[str, Any] | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        mode: Mode | None = None,
        count_tokens: Callable[[str], int] | None = None,
    ) -> Briefing:
        """Recall the user's profile and standing requests, then as many matches as fit, for the end of a prompt.

        `max_tokens` is an estimate of OpenAI's o200k tokens. For an exact limit, pass your own `count_tokens` function.
        """
        arguments = {name: value for name, value in locals().items() if name != "count_tokens"}

        def recall(budget: int | None) -> Awaitable[Briefing]:
            return self._run_as_user(requests.RecallUser, {**arguments, "max_tokens": budget})

        briefing = await recall(max_tokens)
        if count_tokens is None:
            return briefing
        return await _fit_briefing(briefing, recall, count_tokens)

    async def list_facts(
        self,
        *,
        types: list[str] | None = None,
        tags: list[str] | None = None,
        meta: dict[str, Any] | None = None,
        key: str | None = None,
        thread: str | None = None,
        since: Time | None = None,
        until: Time | None = None,
        as_of: Time | None = None,
        known_at: Time | None = None,
        every: bool | None = None,
        retracted: bool | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> PagedFacts:
        """List a page of facts, most recently changed first. Pass the list's `next` as `cursor` for the next page."""
        page = await self._run_as_user(requests.ListUserFacts, locals())
        facts = PagedFacts(page.facts)
        facts.next = page.next
        return facts

    async def list_messages(
        self,
        *,
        thread: str | None = None,
        last: int | None = None,
        message_id: str | None = None,
        limit: int | None = None,
        cursor: str | None = None,
    ) -> MessagePage:
        """List a page of a conversation in order, or its `last` messages. `message_id` finds one by your own id."""
        return await self._run_as_user(requests.ListUserMessages, locals())

    async def list_threads(self, *, limit: int | None = None, cursor: str | None = None) -> ThreadPage:
        """List a page of the user's conversations, latest first."""
        return await self._run_as_user(requests.ListUserThreads, locals())

    async def show(self, id: str, *, known_at: Time | None = None, history: bool | None = None) -> FactView:
        """Show one fact in full. Raises NotFound unless it is this user's."""
        return await self.call(ShowFact(**_drop_unset(locals())))

    async def history(self, id: str) -> FactHistory:
        """Show every revision of a fact."""
        return await self.call(ReadHistory(id=id))

    async def revise(
        self,
        id: str,
        *,
        content: str | None = None,
        type: str | None = None,
        tags: list[str] | None = None,
        key: str | None = None,
        source: str | None = None,
        meta: dict[str, Any] | None = None,
        confidence: Confidence | None = None,
        thread: str | None = None,
        seq: int | None = None,
        valid_from: Time | None = None,
        valid_until: Time | None = None,
        replaces: list[str] | None = None,
        clear: list[Clearable] | None = None,
        if_revision: int | None = None,
        allow_secret: bool | None = None,
    ) -> WrittenFact:
        """Change a fact. Omitted fields keep their values, and the earlier revision stays in its history."""
        return await self._run_as_user(requests.ReviseUserFact, locals())

    async def retract(self, id: str, *, if_revision: int | None = None) -> ChangedFact:
        """Hide a fact and its source messages from search and recall, but keep its history."""
        return await self.call(RetractFact(id=id, if_revision=if_revision))

    async def forget(self, id: str, *, wait: bool = True) -> ForgetReceipt:
        """Permanently erase one fact and its history, and hide its source messages. `wait` is as for `erase`."""
        return await self._run_as_user(requests.DeleteUserFact, locals())

    async def learn(self, model: Callable[[str], str | Awaitable[str]] | None = None) -> UserLearnReport:
        """Send the user's new messages and related facts to a language model, and store the facts that it finds.

        `model` takes a prompt and returns the reply. By default, the settings `learn.url` and `learn.model` name it.
        Check the result's `problems`: if the model fails, the next call sends the same messages again.
        """
        from cortex.client.learning import learn_in_view  # slow to import

        return await learn_in_view(await self._open_app(), self.call, self.project, model)

    async def export(self, *, history: bool = False) -> list[Fact]:
        """Return all the user's messages and facts, least recently changed first, also retracted and expired ones.

        `history` adds their earlier revisions. These and the retracted facts have a `retired_at`.
        """
        return await export_all(self.call, self.project, history=history)

    async def erase(
        self,
        *,
        thread: str | UnsetType = UNSET,
        before: Time | UnsetType = UNSET,
        meta: dict[str, Any] | UnsetType = UNSET,
        keep_learned: bool = False,
        wait: bool = True,
    ) -> ForgottenFacts:
        """Permanently erase everything about the user, and remove its traces from the database's files.

        `thread` erases only that conversation, and `before` only older messages. The facts that were learned from them
        are erased too, unless `keep_learned` is set. `meta` narrows these two. Alone, it erases the messages and facts
        whose metadata matches.

        Raises Unavailable if traces may remain there; calling it again finishes the work. Backups keep the text, and so
        do the synced machines in `unconfirmed` until they sync. The id can be used again, with an empty memory. While
        Litestream runs, the result counts the traces in `unscrubbed` instead of raising.

        With `wait=False`, the text becomes unreadable at once, and a later sweep removes its traces. PostgreSQL has no
        sweep, and keeps traces until it reuses the space.
        """
        if None in (thread, before, meta):  # a missing value must not widen the erasure
            raise Invalid("`thread`, `before` and `meta` cannot be None", "pass a value, or leave the argument out")
        if thread is UNSET and before is UNSET and meta is UNSET and not keep_learned:
            return await self._run_as_user(requests.EraseUser, {"wait": wait})
        arguments = {name: value for name, value in locals().items() if value is not UNSET}
        return await self._run_as_user(requests.EraseUserMessages, arguments)

    async def checkpoint(self) -> UserCheckpoint:
        """Return the latest signed checkpoint of the user's chain, on PostgreSQL. Keep its `note` elsewhere."""
        return await self._run_as_user(requests.GetUserCheckpoint, {})

    async def verify(self, checkpoint: str | None = None) -> UserVerification:
        """Verify the user's chain and every stored text, on PostgreSQL. Check the result's `ok`.

        With the `note` of an earlier checkpoint, this also detects a rollback.
        """
        return await self._run_as_user(requests.VerifyUser, locals())

    async def export_ledger(self) -> UserLedger:
        """Return the user's chain, on PostgreSQL. Save its `to_dict()` as a JSON file for the offline verifier."""
        return await self._run_as_user(requests.ExportUserLedger, {})


@explain_wrong_calls
class SyncUserMemory:
    """The methods of `UserMemory` without await."""

    def __init__(self, view: UserMemory, run: Callable[[Callable[[], Awaitable[Any]]], Any]) -> None:
        self.project = view.project
        self._memory = view
        self._run = run

    call = make_blocking(UserMemory.call)
    add = make_blocking(UserMemory.add)
    store = make_blocking(UserMemory.store)
    search = make_blocking(UserMemory.search)
    recall = make_blocking(UserMemory.recall)
    list_facts = make_blocking(UserMemory.list_facts)
    list_messages = make_blocking(UserMemory.list_messages)
    list_threads = make_blocking(UserMemory.list_threads)
    show = make_blocking(UserMemory.show)
    history = make_blocking(UserMemory.history)
    revise = make_blocking(UserMemory.revise)
    retract = make_blocking(UserMemory.retract)
    forget = make_blocking(UserMemory.forget)
    learn = make_blocking(UserMemory.learn)
    export = make_blocking(UserMemory.export)
    erase = make_blocking(UserMemory.erase)
    checkpoint = make_blocking(UserMemory.checkpoint)
    verify = make_blocking(UserMemory.verify)
    export_ledger = make_blocking(UserMemory.export_ledger)


# A recall that fits the caller's own token counter. A server cannot run that function, so the budget is scaled.


async def _fit_briefing(
    briefing: Briefing, recall: Callable[[int], Awaitable[Briefing]], count_tokens: Callable[[str], int]
) -> Briefing:
    """Recall with other budgets until the text has at most `briefing.max_tokens` by `count_tokens`."""
    budget = briefing.max_tokens
    tokens = count_tokens(briefing.text)
    if isinstance(tokens, Sized):  # a tokenizer's `encode` was passed
        raise Invalid(f"`count_tokens` must return a number, not a {type(tokens).__name__}", "return its `len`")
    has_more = briefing.omitted or any(fact.abridged for fact in briefing.facts)
    if has_more and 0 < tokens < _FULL_SHARE * budget:
        briefing = await recall(_scale_budget(briefing, budget / tokens))
        tokens = count_tokens(briefing.text)
    while tokens > budget:  # each round asks for fewer tokens than the last
        if briefing.max_tokens == limits.RECALL_TOKENS_MIN:
            raise Invalid(f"the shortest recall has {tokens} tokens by `count_tokens`", "raise `max_tokens`")
        briefing = await recall(_scale_budget(briefing, budget / tokens))
        tokens = count_tokens(briefing.text)
    return structs.replace(briefing, tokens=tokens, max_tokens=budget)


def _scale_budget(briefing: Briefing, factor: float) -> int:
    scaled = int(briefing.tokens * factor * _AIMED_SHARE)
    return max(limits.RECALL_TOKENS_MIN, min(limits.RECALL_TOKENS_MAX, scaled))
