"""The operations that erase a conversation or old messages. Each is a `forget_many` in the view of a user.

An erasure takes the facts that were learned from a message with it, on every machine. To be kept, they are flagged
first. They hold no quote, only their message's id. Another process or machine may be learning from a message at the
same time, so such a message also leaves a keep record. A later erasure without `keep_learned` erases that record too.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, ClassVar

from msgspec import UNSET, Meta, UnsetType, structs

from cortex.base import limits, times
from cortex.base.request_base import Cutoff, LastCutoff
from cortex.base.result import Result
from cortex.base.user_projects import DEFAULT_PREFIX, make_user_project
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Invalid, Unavailable
from cortex.ledger.chain import LogAppender
from cortex.memory.erasure.erasure import select_unerased
from cortex.memory.facts import lookup
from cortex.memory.facts.application_data import EDITED_AT, MESSAGE_TYPE
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.messages import queries, rules
from cortex.memory.model import Unscrubbed
from cortex.memory.ops.erasure import commands, scrub
from cortex.memory.ops.erasure.operations import erase_for_user
from cortex.memory.ops.erasure.requests import ForgetFacts, ForgottenFacts
from cortex.memory.ops.facts import replacing, selection, write
from cortex.memory.ops.facts.authors import require_own_text
from cortex.memory.ops.facts.learned_messages import build_record
from cortex.memory.ops.facts.threads import require_user
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.operation import Access, Order, Request
from cortex.sessions.learned.messages import find_original_id, list_unread_ids, map_learned, omit_kept

# The first time that has an earlier one.
_EARLIEST = "0001-01-01T00:00:00.000001Z"

SentBefore = Annotated[Cutoff, Meta(description="Erase the messages from before this date, time or 90d (ago).")]
KeepLearned = Annotated[bool, Meta(description="Keep the facts that were learned from these messages.")]


class LearnedFactsKept(Command[None], frozen=True, kw_only=True, tag="learned_facts_kept"):
    """The command that lets the facts that were learned from these messages outlive them, unless they are retracted."""

    order: ClassVar[Order] = "gossip"

    message_ids: tuple[str, ...]

    def apply(self, tx: Tx, log: LogAppender) -> None:
        learned = map_learned(tx, select_unerased(tx, self.message_ids))
        for fact_id in omit_kept(tx, learned):
            fact = lookup.get_current(tx, fact_id)
            if fact.retired_at is None:
                thread = rules.digest_thread(lookup.get_current(tx, learned[fact_id]).thread or "")
                log.split_batch()  # a user may have more facts than fit in one
                replacing.record_again(tx, log, rules.add_flag(fact, rules.KEPT, value=thread))


class ForgetMessages(Request[ForgottenFacts], frozen=True, kw_only=True):
    """Permanently erase a part of a user's memory."""

    # These refuse null, so that a caller's missing value cannot widen the erasure.
    thread: fields.Thread | UnsetType = UNSET
    before: SentBefore | UnsetType = UNSET
    meta: fields.HasMeta | UnsetType = UNSET
    keep_learned: KeepLearned = False
    wait: fields.WaitForSweep = True

    def check(self) -> None:
        fields.check_name("thread", self.thread or None)
        if self.meta is not UNSET:
            selection.check_removal_meta(self.meta)
        elif self.thread is UNSET and self.before is UNSET:
            raise Invalid(
                "no messages were selected", 'pass `thread`, `before` or `meta`; `before="now"` selects them all'
            )

    def to_erasure(self) -> ForgetFacts:
        erasure = ForgetFacts(thread=self.thread or None, meta=self.meta or None, yes=True, wait=self.wait)
        if self.before is UNSET:
            spares_facts = self.keep_learned and self.thread is UNSET
            return structs.replace(erasure, types=[MESSAGE_TYPE]) if spares_facts else erasure
        until = LastCutoff(times.from_micros(times.to_micros(max(self.before, _EARLIEST)) - 1))
        return structs.replace(erasure, types=[MESSAGE_TYPE], until=until)


@selection.bulk_removal(
    "message.forget",
    runs_on="project",
    method="forget_messages",
    http=("POST /v1/messages/forget",),
    access=Access(scope="admin", user_scope="write", confined=True),
    example={"thread": "dinner-plans"},
)
async def forget_messages(ctx: Context, request: ForgetMessages) -> ForgottenFacts:
    """Permanently erase a conversation, old messages, or whatever matches `meta`, in a user's view.

    The facts that were learned from the messages are erased too, unless `keep_learned` is set. There is no preview.
    """
    require_user(ctx, "erase messages")
    async with _sync_first(ctx):
        return await _erase_messages(ctx, request)


class ExpiredMessages(Result, frozen=True, kw_only=True):
    """The number of `users` who had old messages, and of the erased `facts`, which include the messages.

    Earlier backups and replicas keep the text, and so do the synced machines in `unconfirmed` until they sync.
    """

    users: int
    facts: int
    unconfirmed: list[str]
    unscrubbed: Unscrubbed


class ExpireMessages(Request[ExpiredMessages], frozen=True, kw_only=True):
    """Permanently erase the old messages of all users."""

    before: SentBefore
    prefix: Annotated[str, Meta(description="The application's prefix, as passed to `for_user`.")] = DEFAULT_PREFIX
    keep_learned: KeepLearned = False
    wait: fields.WaitForSweep = True

    def check(self) -> None:
        make_user_project("any", self.prefix)


@selection.bulk_removal(
    "message.expire",
    runs_on="machine",  # like the users' views
    method="expire_messages",
    positional=("before",),
    http=("POST /v1/messages/expire",),
    example={"before": "90d", "keep_learned": True},
)
async def expire_messages(ctx: Context, request: ExpireMessages) -> ExpiredMessages:
    """Permanently erase the old messages of all users of an application.

    The facts that were learned from them are erased too, unless `keep_learned` is set. There is no preview. If the call
    is interrupted, repeat it.
    """
    own = ForgetMessages(before=request.before, keep_learned=request.keep_learned, wait=False)
    users = 0
    facts = 0
    unscrubbed = 0
    unconfirmed: set[str] = set()
    async with _sync_first(ctx):
        async for project in _iter_users(ctx, request):
            caller = replace(ctx.caller, project=project, grant=ctx.caller.grant.confine_to(project))
            erased = await _erase_messages(replace(ctx, caller=caller), own)
            users += bool(erased.facts)
            facts += erased.facts
            unscrubbed += erased.unscrubbed
            unconfirmed.update(erased.unconfirmed)
        if request.wait:
            unscrubbed = await scrub.sweep_or_raise(ctx)
    return ExpiredMessages(users=users, facts=facts, unconfirmed=sorted(unconfirmed), unscrubbed=unscrubbed)


async def _iter_users(ctx: Context, request: ExpireMessages) -> AsyncIterator[str]:
    read = partial(
        queries.list_users_with_messages,
        prefix=request.prefix,
        reach=ctx.reach,
        before=str(request.before),
        or_kept=not request.keep_learned,
    )
    past = ""
    while projects := await ctx.database.read(partial(read, past=past, limit=limits.PAGE_MAX)):
        for project in projects:
            yield project
        past = projects[-1]


@asynccontextmanager
async def _sync_first(ctx: Context) -> AsyncIterator[None]:
    """Fetch the peers' messages, because an erasure names its facts. If that fails, erase the rest and then raise."""
    rounds = await ctx.sync.sync_now()
    yield
    for peer, result in rounds.items():
        if isinstance(result, CortexError):
            raise Unavailable(
                f"the messages are erased on this machine, but {peer} may have more of them: {result.message}",
                "erase them again when syncing works",
            )


async def _erase_messages(ctx: Context, request: ForgetMessages) -> ForgottenFacts:
    erasure = request.to_erasure()
    if not request.keep_learned:
        return await _erase_with_learned(ctx, erasure, request.before or None)
    if ids := await selection.select_ids(ctx, erasure):
        await selection.check_bulk_removal(ctx, confirmed=True)
        await ctx.database.read(lambda tx: require_own_text(tx, ctx.caller.grant.erases_only_for, ids))
        records = await ctx.database.read(partial(_build_keep_records, ctx=ctx, ids=ids))
        await ctx.journal.commit(LearnedFactsKept(actor=ctx.caller.actor, at=ctx.now(), message_ids=tuple(ids)))
        for start in range(0, len(records), commands.ERASE_BATCH_FACTS):
            batch = records[start : start + commands.ERASE_BATCH_FACTS]
            await ctx.journal.commit(write.decide_all(ctx, batch, allow_secret=False))
    return await erase_for_user(ctx, erasure)


async def _erase_with_learned(ctx: Context, erasure: ForgetFacts, before: str | None) -> ForgottenFacts:
    """Erase messages, and the facts that an earlier erasure or an import has left of this thread and age."""
    project = ctx.caller.project
    kept = await ctx.database.read(lambda tx: queries.list_kept_ids(tx, project, erasure.thread, before))
    list_stranded = partial(queries.list_stranded_ids, project=project, before=before)
    if erasure.thread is None:
        kept += await ctx.database.read(list_stranded)
    else:
        kept += await ctx.database.read(
            partial(queries.list_imported_ids, project=project, thread=erasure.thread, before=before)
        )
    erased = await erase_for_user(ctx, erasure, await _keep_matching(ctx, kept, erasure.meta))
    if erasure.thread is None:
        return erased
    # They may belong to another thread, whose facts were meant to be kept.
    if stranded := await _keep_matching(ctx, await ctx.database.read(list_stranded), erasure.meta):
        raise Conflict(
            f"the thread is erased, except perhaps for learned facts whose thread is unknown: {', '.join(stranded)}",
            "sync the machine that erased their messages and erase again, or forget these facts",
        )
    return erased


async def _keep_matching(ctx: Context, fact_ids: list[str], meta: dict[str, Any] | None) -> list[str]:
    if meta is None:
        return fact_ids
    matching = set(await selection.select_ids(ctx, ForgetFacts(meta=meta)))
    return [fact_id for fact_id in fact_ids if fact_id in matching]


def _build_keep_records(tx: Tx, ctx: Context, ids: list[str]) -> list[write.NewFact]:
    """Build a record for each message that can still be learned from. A peer may not know that one was read."""
    if not commands.is_synced(tx):
        unread = set(list_unread_ids(tx, ctx.caller.project, compute_effective_now(tx, ctx.now())))
        ids = [message_id for message_id in ids if message_id in unread]
    records = []
    for message_id in select_unerased(tx, ids):
        message = lookup.get_current(tx, message_id)
        meta = message.meta or {}
        if message.retired_at is None and meta.get("role") == "user":
            kept = {
                rules.KEPT: rules.digest_thread(message.thread or ""),
                rules.SENT_AT: message.valid_from,
                EDITED_AT: meta.get(EDITED_AT),
            }
            key = rules.KEEP_RECORD_PREFIX + find_original_id(tx, message.id)
            records.append(build_record("Learned facts are kept", key, kept))
    return records
