"""The operations that list conversations and their messages."""

import base64
from typing import Annotated, Any

import msgspec
from msgspec import Meta, structs

from cortex.base import limits
from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.facts.application_data import EDITED_AT, MESSAGE_ID
from cortex.memory.gate.time_view import TimeView, compute_effective_now
from cortex.memory.messages import queries, rules
from cortex.memory.model import Fact
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, operation
from cortex.sessions.learned.source_messages import is_hidden

LastMessages = Annotated[
    int, Meta(description="List this many from the end. `next` then leads to earlier ones.", ge=1, le=limits.PAGE_MAX)
]
MessageId = Annotated[str, Meta(description="Only the messages that were added with this `id`.", min_length=1)]


class ThreadMessage(Result, frozen=True, kw_only=True):
    """A message without its speaker's label. `id` is its fact's id, and `message_id` is the caller's own.

    Recall and search omit a `hidden` message, because a fact that came from it was deleted.
    """

    id: str
    message_id: str | None
    role: str
    speaker: str
    content: str
    thread: str
    seq: int
    created_at: str
    edited_at: str | None
    tags: list[str]
    meta: dict[str, Any]
    hidden: bool = False


class MessagePage(Result, frozen=True, kw_only=True):
    """Messages in the order of their conversation. `next` is the cursor of the next page, or null on the last."""

    messages: list[ThreadMessage]
    next: str | None


class ListMessages(Request[MessagePage], frozen=True, kw_only=True):
    """List the messages of a conversation."""

    thread: fields.Thread = rules.DEFAULT_THREAD
    last: LastMessages | None = None
    message_id: MessageId | None = None
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None

    def check(self) -> None:
        fields.check_name("thread", self.thread)
        fields.check_bytes("message_id", self.message_id or "", limits.META_BYTES_MAX)


@operation(
    "message.list",
    effect="read",
    runs_on="project",
    method="list_messages",
    http=("POST /v1/messages/list",),
    access=Access(confined=True),
    example={"thread": "chat", "last": 6},
)
async def list_messages(ctx: Context, request: ListMessages) -> MessagePage:
    """List a conversation in a user's view, in order. An edited message keeps its place."""
    project = require_user(ctx, "list messages")
    backward = request.last is not None
    past = None
    if request.cursor is not None:
        backward, past = _decode_cursor(request.cursor, tuple[bool, tuple[fields.Seq, str]])

    def read(tx: Tx) -> MessagePage:
        view = TimeView(compute_effective_now(tx, ctx.now()))
        page: list[ThreadMessage] = []
        size = 0
        cursor = None
        reader = ctx.describe_reader("maintenance")
        for fact in queries.iter_messages(
            tx, reader, project, request.thread, view, message_id=request.message_id, past=past, backward=backward
        ):
            if len(page) == (request.last or request.limit) or size >= limits.PAGE_BYTES_MAX:
                cursor = _encode_cursor((backward, (page[-1].seq, page[-1].id)))
                break
            page.append(structs.replace(to_thread_message(fact), hidden=is_hidden(tx, fact)))
            size += len(fact.content)
        return MessagePage(messages=page[::-1] if backward else page, next=cursor)

    return await ctx.database.read(read)


class ThreadSummary(Result, frozen=True):
    """A conversation, with the number of its messages and the times of the first and the last."""

    thread: str
    messages: int
    first_at: str
    last_at: str


class ThreadPage(Result, frozen=True, kw_only=True):
    """Conversations, latest first. `next` is the cursor of the next page, or null on the last."""

    threads: list[ThreadSummary]
    next: str | None


class ListThreads(Request[ThreadPage], frozen=True, kw_only=True):
    """List conversations."""

    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None


@operation(
    "message.threads",
    effect="read",
    runs_on="project",
    method="list_threads",
    http=("GET /v1/messages/threads",),
    access=Access(confined=True),
)
async def list_threads(ctx: Context, request: ListThreads) -> ThreadPage:
    """List the conversations in a user's view, latest first."""
    project = require_user(ctx, "list threads")

    def read(tx: Tx) -> ThreadPage:
        now = compute_effective_now(tx, ctx.now())
        past = None
        if request.cursor is not None:
            # With the first page's time, a new message does not move its thread to a page that was already read.
            now, past = _decode_cursor(request.cursor, tuple[str, tuple[str, str]])
        rows = queries.summarize_threads(tx, project, TimeView(now), past, request.limit + 1)
        page = rows[: request.limit]
        cursor = _encode_cursor((now, page[-1][3:])) if len(rows) > len(page) else None
        return ThreadPage(threads=[ThreadSummary(*row[:4]) for row in page], next=cursor)

    return await ctx.database.read(read)


def require_user(ctx: Context, action: str) -> str:
    """Return the project of the calling user's view. Raises Invalid for any other caller."""
    if not ctx.caller.grant.is_user_view:
        raise Invalid(f"cannot {action} outside a user's view", "call it on `memory.for_user(id)`")
    return ctx.caller.project


def to_thread_message(fact: Fact) -> ThreadMessage:
    meta = fact.meta or {}
    texts = {name: value for name, value in meta.items() if isinstance(value, str)}
    speaker, content = rules.split_speaker(fact)
    return ThreadMessage(
        id=fact.id,
        message_id=texts.get(MESSAGE_ID),
        role=meta["role"],
        speaker=speaker,
        content=content,
        thread=fact.thread or "",
        seq=fact.seq or 0,
        created_at=fact.valid_from,
        edited_at=texts.get(EDITED_AT),
        tags=fact.tags,
        meta={name: value for name, value in meta.items() if name != "role" and not name.startswith("cortex.")},
    )


def _encode_cursor(position: object) -> str:
    return base64.urlsafe_b64encode(msgspec.json.encode(position)).decode()


def _decode_cursor(cursor: str, form: Any) -> Any:
    try:
        return msgspec.json.decode(base64.urlsafe_b64decode(cursor), type=form)
    except msgspec.DecodeError, ValueError:
        raise Invalid(f"invalid cursor {cursor[:40]!r}", "pass the previous page's `next` value unchanged") from None
