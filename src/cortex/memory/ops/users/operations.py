"""The operations on one user. REST and Python's view both call them.

They have no SQL, and only send general requests as that user.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import chain, groupby, pairwise
from typing import Any, Protocol

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.base.request_base import Request
from cortex.errors import Invalid, NotFound
from cortex.memory.facts.application_data import HIDDEN_TAG
from cortex.memory.model import ChangedFact, Fact, ForgetReceipt, StoredFact, WrittenFact
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgottenFacts
from cortex.memory.ops.facts.messages import AddedMessages, add_messages
from cortex.memory.ops.facts.read import FactHistory, FactPage, FactView, ListFacts, ReadHistory
from cortex.memory.ops.facts.threads import MessagePage, ThreadPage
from cortex.memory.ops.search.search import SearchResult
from cortex.memory.ops.users import requests
from cortex.memory.ops.users.requests import UserExportPage
from cortex.memory.recall.briefings import Briefing
from cortex.ops.operation import Access, Effect, Operation, Serving, Steps, operation


class UserStore(Protocol):
    """The facts of one user: a context or a client that is confined to their project."""

    def call[R: Struct](self, request: Request[R], /) -> Awaitable[R]:
        """Run a general request on these facts."""


def user_operation(name: str, effect: Effect, example: dict[str, Any], **serving: bool) -> Callable[..., Operation]:
    """Declare an operation. Its route is a POST, which keeps the user's id out of URLs."""
    return operation(
        f"user.{name}",
        effect=effect,
        runs_on="machine",
        order="gossip" if effect == "write" else "local",
        method=f"user_{name}",
        http=(f"POST /v1/users/{name.replace('_', '/')}",),
        access=Access(confined=True, for_user=True),
        serving=Serving(**serving),
        steps=Steps(following="none"),
        example={"user": "ana", **example},
    )


@user_operation("add", "write", {"messages": [{"id": "m1", "role": "user", "content": "I like tea"}]}, growing=True)
async def add(store: UserStore, request: requests.AddUserMessages) -> AddedMessages:
    """Append messages to a user's conversation.

    Either all are stored or none. The default thread is `chat`. Credentials are masked unless `allow_secret` is set.
    """
    return await add_messages(
        store.call,
        request.messages,
        thread=request.thread,
        meta=request.meta,
        tags=request.tags,
        allow_secret=request.allow_secret,
    )


@user_operation("store", "write", {"content": "Drinks green tea", "key": "drink"}, growing=True)
async def store_fact(store: UserStore, request: requests.StoreUserFact) -> StoredFact:
    """Store one fact about a user.

    A newer fact with the same `key` replaces the older one.
    """
    return await store.call(request.to_general())


@user_operation("search", "read", {"query": "tea"})
async def search(store: UserStore, request: requests.SearchUser) -> SearchResult:
    """Search a user's messages and facts."""
    return await store.call(request.to_general())


@user_operation("recall", "read", {"query": "What should I drink?", "max_tokens": 4000})
async def recall(store: UserStore, request: requests.RecallUser) -> Briefing:
    """Recall a user's profile and the best matches.

    Put `text` just before the new question, so that the earlier part of the prompt can be cached.
    """
    return await store.call(request.to_general())


@user_operation("list", "read", {"limit": 20})
async def list_facts(store: UserStore, request: requests.ListUserFacts) -> FactPage:
    """List a user's messages and facts, most recently changed first."""
    return await store.call(request.to_general())


@user_operation("messages", "read", {"thread": "chat", "last": 6})
async def list_messages(store: UserStore, request: requests.ListUserMessages) -> MessagePage:
    """List the messages of a user's conversation, in order."""
    return await store.call(request.to_general())


@user_operation("threads", "read", {})
async def list_threads(store: UserStore, request: requests.ListUserThreads) -> ThreadPage:
    """List a user's conversations, latest first."""
    return await store.call(request.to_general())


@user_operation("show", "read", {"id": "4f3a9c2e"})
async def show(store: UserStore, request: requests.ShowUserFact) -> FactView:
    """Show one message or fact of a user."""
    return await store.call(request.to_general())


@user_operation("history", "read", {"id": "4f3a9c2e"})
async def read_history(store: UserStore, request: requests.ReadUserHistory) -> FactHistory:
    """Show every revision of a user's message or fact."""
    return await store.call(request.to_general())


@user_operation("revise", "write", {"id": "4f3a9c2e", "content": "I like coffee"}, growing=True)
async def revise(store: UserStore, request: requests.ReviseUserFact) -> WrittenFact:
    """Change a user's message or fact.

    Omitted fields keep their values. Editing a message withdraws the facts that were learned from it.
    """
    return await store.call(request.to_general())


@user_operation("retract", "write", {"id": "4f3a9c2e"})
async def retract(store: UserStore, request: requests.RetractUserFact) -> ChangedFact:
    """Hide a user's message or fact, but keep its history.

    A fact's source messages and their replies are hidden too.
    """
    return await store.call(request.to_general())


@user_operation("delete", "write", {"id": "4f3a9c2e"}, slow=True)
async def delete(store: UserStore, request: requests.DeleteUserFact) -> ForgetReceipt:
    """Permanently erase one message or fact of a user.

    A fact's source messages and their replies are only hidden. The result lists them in `messages`.
    """
    return await store.call(request.to_general())


@user_operation("export", "read", {})
async def export(store: UserStore, request: requests.ExportUser) -> UserExportPage:
    """Export a page of a user's messages and facts.

    Includes expired facts, and ends with the retracted ones. A fact that is retracted meanwhile may appear twice.
    With `history`, a record for each hidden message follows, so that an import hides it again.
    """
    # In this order, a concurrent retraction hides no fact from both lists.
    stage, _, cursor = (request.cursor or "active").partition(":")
    stages = ["active", "retracted", "hidden"] if request.history else ["active", "retracted"]
    if stage not in stages:
        raise Invalid("invalid cursor", "pass the `next` value of the previous page")
    limit = request.limit
    tags = [HIDDEN_TAG] if stage == "hidden" else []
    while True:
        page = await store.call(
            ListFacts(every=True, retracted=stage == "retracted", tags=tags, limit=limit, cursor=cursor or None)
        )
        facts = await _add_revisions(store, page.facts) if request.history else page.facts
        if facts is not None:
            break
        limit = len(page.facts) // 2
    if page.next is not None:
        return UserExportPage(facts=facts, next=f"{stage}:{page.next}")
    return UserExportPage(facts=facts, next=dict(pairwise(stages)).get(stage))


async def export_all(
    read_page: Callable[[requests.ExportUser], Awaitable[UserExportPage]], project: str, *, history: bool
) -> list[Fact]:
    """Read all pages of a user's export. Return each fact once, least recently changed first."""
    latest: dict[str, list[Fact]] = {}
    cursor = None
    while True:
        page = await read_page(requests.ExportUser(user=project, history=history, limit=limits.PAGE_MAX, cursor=cursor))
        for fact_id, revisions in groupby(page.facts, lambda fact: fact.id):
            latest[fact_id] = list(revisions)
        if (cursor := page.next) is None:
            return sorted(chain(*reversed(latest.values())), key=lambda fact: fact.recorded_at)


async def _add_revisions(store: UserStore, facts: list[Fact]) -> list[Fact] | None:
    """Return all revisions of the facts, or None if they need several pages."""
    revisions = []
    size = 0
    for fact in facts:
        if fact.revision == 1:
            revisions.append(fact)
            continue
        with suppress(NotFound):  # forgotten in the meantime
            history = await store.call(ReadHistory(id=fact.id))
            revisions += history.revisions
            size += len(msgspec.json.encode(history.revisions))
        if size > limits.PAGE_BYTES_MAX and len(facts) > 1:
            return None
    return revisions


@user_operation("erase", "write", {}, slow=True)
async def erase(store: UserStore, request: requests.EraseUser) -> ForgottenFacts:
    """Permanently erase a user.

    There is no preview. If it fails because traces may remain in the files, repeating it finishes the work. To erase
    only a part, use `/v1/users/erase/messages`.
    """
    return await store.call(ForgetFacts(whole_project=True, yes=True, wait=request.wait))


@user_operation("erase_messages", "write", {"thread": "dinner-plans"}, slow=True)
async def erase_messages(store: UserStore, request: requests.EraseUserMessages) -> ForgottenFacts:
    """Permanently erase a user's conversation, old messages, or whatever matches `meta`.

    The facts that were learned from the messages are erased too, unless `keep_learned` is set. There is no preview.
    """
    return await store.call(request.to_general())


@user_operation("checkpoint", "read", {})
async def get_checkpoint(store: UserStore, request: requests.GetUserCheckpoint) -> requests.UserCheckpoint:
    """Get the latest checkpoint of a user's chain, on PostgreSQL.

    Keep its `note` outside the database. A later verification can then detect a rollback.
    """
    raise _make_shared_ledger_error("checkpoint")


@user_operation("verify", "read", {}, slow=True)
async def verify(store: UserStore, request: requests.VerifyUser) -> requests.UserVerification:
    """Verify a user's chain and every stored text, on PostgreSQL.

    Check the result's `ok`. With an earlier `checkpoint`, this also detects a rollback.
    """
    raise _make_shared_ledger_error("verify")


@user_operation("ledger", "read", {}, slow=True)
async def export_ledger(store: UserStore, request: requests.ExportUserLedger) -> requests.UserLedger:
    """Export a user's chain for the offline verifier, on PostgreSQL."""
    raise _make_shared_ledger_error("export")


def _make_shared_ledger_error(command: str) -> Invalid:
    """Return SQLite's response to a request about a chain. `postgres/store.py` runs these requests itself."""
    return Invalid(
        "a user has no chain of their own in SQLite, where one ledger covers all users",
        f"use `cortex ledger {command}`",
    )


OPERATIONS = (
    add,
    store_fact,
    search,
    recall,
    list_facts,
    list_messages,
    list_threads,
    show,
    read_history,
    revise,
    retract,
    delete,
    export,
    erase,
    erase_messages,
)
CHAIN_OPERATIONS = (get_checkpoint, verify, export_ledger)
