"""One refresh of a subscription. It compares the copy with the publisher, so any later one completes it."""

import asyncio
import ssl
import threading
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from http import HTTPStatus
from itertools import batched
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.base.protocol import build_project_header
from cortex.base.quoting import abridge
from cortex.base.result import Result
from cortex.base.subscribed_projects import ACTOR
from cortex.base.system import http_post
from cortex.errors import Conflict, Corrupt, CortexError, Invalid, NotFound, TooLarge, Unavailable
from cortex.ledger import chain
from cortex.memory.background.bounded_call import call_in_daemon_thread
from cortex.memory.erasure import erasure
from cortex.memory.ops.erasure import received
from cortex.memory.ops.erasure.commands import ERASE_BATCH_FACTS
from cortex.memory.ops.erasure.report import ErasureOutcome
from cortex.ops.client import responses
from cortex.ops.context import Context
from cortex.sync.ops.subscriptions import records
from cortex.sync.ops.subscriptions.commands import CopyChanged, CopyMarked, commit_as_server
from cortex.sync.ops.subscriptions.publishing import FEED_PATH, ReadFeed
from cortex.sync.ops.subscriptions.records import WRONG_PROOF, SubscriptionRecord
from cortex.sync.ops.subscriptions.state import OUTDATED_SECONDS
from cortex.sync.subscriptions import checking, copies, feed
from cortex.sync.subscriptions.checking import HistoryBroken, KnownHistory
from cortex.sync.subscriptions.copies import CopiedFact, CopyContents
from cortex.sync.subscriptions.feed import REPLY_BYTES_MAX, Feed, PublishedFact

# A refresh gives up after this long, and the next one continues.
REFRESH_SECONDS_MAX = 600
# The text that a copy may hold, including its earlier revisions.
COPY_BYTES_MAX = 1 << 30

# For each scrub that is running in this process, the event of its end.
_scrubs: set[threading.Event] = set()

REQUEST_SECONDS = 30
# The part of a publisher's error message that is kept.
QUOTED_CHARS_MAX = 200

_PUBLISHER = "the source server"
_KEY_HINT = "ask the source server for an API key that may read the project, and pass it with --key"


class CopyChanges(Result, frozen=True, kw_only=True):
    """The number of facts that a refresh has changed, or refused because of their proofs."""

    added: int = 0
    revised: int = 0
    retracted: int = 0
    erased: int = 0
    refused: int = 0


class Refresh:
    """A refresh in progress. The caller must have the subscription's turn (`records.take_turn`).

    `accepted_key` is a verifier key whose history the user has chosen to trust, in place of the known one.
    """

    def __init__(self, ctx: Context, record: SubscriptionRecord, accepted_key: str | None = None) -> None:
        self.record = record
        # The counts for the fields of `CopyChanges`.
        self.changes = Counter[str]()
        self.unscrubbed = 0
        self._ctx = ctx
        self._accepted_key = accepted_key
        self._deadline = time.monotonic() + REFRESH_SECONDS_MAX
        self._contents = CopyContents({}, {}, {})
        self._bytes: int | None = None
        self._breach: HistoryBroken | None = None
        self._first_refusal = ""

    async def run(self, *, is_new_address: bool = False) -> None:
        """Refresh the copy, and save the outcome. If a new address or API key does not work, raise instead."""
        started_at = self._ctx.now()
        error = None
        reply = None
        try:
            reply = await self.compare()
            self._save(attempted_at=started_at)
            await self._follow(reply)
        except CortexError as raised:
            if is_new_address and reply is None:
                raise
            error = self._breach or raised
        self._conclude(error, started_at)
        await mark_if_outdated(self._ctx, self.record)
        self.unscrubbed = (await scrub_copy(self._ctx, self.record.name)).unscrubbed

    async def compare(self) -> Feed:
        """Ask the publisher which facts differ. This changes nothing."""
        name = self.record.name
        if await self._ctx.database.read(partial(copies.has_foreign_facts, project=name)):
            raise Conflict(
                f"{name!r} has facts that this machine did not copy",
                "in a cluster, only one member subscribes; to start again here, run `cortex project unsubscribe`",
            )
        self._contents = await self._ctx.database.read(partial(copies.read_contents, project=name))
        is_first = self.record.history is None
        reply = await self._ask(buckets=feed.digest_buckets(feed.sort_into_buckets(self._contents.stamps)))
        if is_first and not reply.exists:
            raise NotFound(f"the source server has no project {self.record.project!r}", "check its name")
        if sum(map(len, reply.buckets.values())) > feed.FACTS_MAX:
            raise TooLarge(f"the source server offers more than {feed.FACTS_MAX:,} facts", "ask for a smaller project")
        return reply

    async def _ask(self, **fields: Any) -> Feed:
        """Send a request, and check the reply's history. A broken one is noted, because erasures still apply."""
        if time.monotonic() > self._deadline:
            raise Unavailable(f"the refresh is unfinished after {REFRESH_SECONDS_MAX} s", "the next one continues it")
        known = self.record.history
        sizes = {origin: head.size for origin, head in known.checkpoints.items()} if known else {}
        reply = await _request_feed(self.record, ReadFeed(project=self.record.project, logs=sizes, **fields))
        # Accepting the known key again changes nothing, or a script that passes it would hide every rollback.
        if known is None or reply.key == self._accepted_key != known.key:
            known = KnownHistory(self._accepted_key or reply.key)
        try:
            self.record = structs.replace(self.record, history=checking.extend_history(known, reply))
        except HistoryBroken as breach:
            if self.record.history is None:
                raise Corrupt(breach.message, "compare its key with the one that its operator has") from None
            breach.hint = _advise_on_breach(known, reply)
            self._breach = breach
        return reply

    async def _follow(self, reply: Feed) -> None:
        """Fetch the facts that differ. Removals come first, so that nothing else can delay an erasure."""
        contents = self._contents
        offered = {remote_id: stamp for bucket in reply.buckets.values() for remote_id, stamp in bucket.items()}
        missing = {one for one in contents.stamps if feed.get_bucket(one) in reply.buckets and one not in offered}
        # A restore of this database starts a new log, and may bring back retracted facts that were erased since.
        own_log = await self._ctx.database.read(chain.find_active_log)
        erasures = feed.compute_digest(reply.erasures, own_log and own_log.origin, self._breach is None)
        if erasures != self.record.erasures:
            missing |= contents.all_ids.keys() - contents.stamps.keys() - offered.keys()
        elif self._breach is not None:
            missing = set()
        await self._fetch(sorted(missing))
        self.record = structs.replace(self.record, erasures=erasures)
        if self._breach is None:
            await self._fetch(sorted(one for one, stamp in offered.items() if contents.stamps.get(one) != stamp))
        if self._breach is not None:
            raise self._breach
        if not reply.exists:
            raise NotFound(
                f"the source server no longer has the project {self.record.project!r}",
                "unsubscribe, and ask its operator whether it has a new name",
            )
        if self.changes["refused"]:
            raise Corrupt(
                f"refused {format_count(self.changes['refused'], 'fact')} with a wrong proof, {self._first_refusal}",
                "ask the source server's operator to run `cortex ledger verify`",
            )

    async def _fetch(self, wanted: list[str]) -> None:
        total = len(wanted)
        while wanted:
            asked = wanted[: feed.PAGE_FACTS_MAX]
            reply = await self._ask(facts_wanted=asked)
            sent = {fact.id: fact for fact in reply.facts}
            answered = {one for one in asked if one in sent or one in reply.absent}
            if not answered:
                raise Unavailable("the source server did not send the facts that it offers", "ask its operator")
            # The history is saved first, so that no copied change can be rolled back unnoticed.
            self._save()
            await self._remove({one: reply.absent[one] for one in answered if one not in sent})
            if self._breach is None:
                await self._store([sent[one] for one in asked if one in sent], reply)
            wanted = [one for one in asked if one not in answered] + wanted[len(asked) :]
            self._ctx.progress(total - len(wanted), total, "copying")

    async def _remove(self, absent: dict[str, feed.Absence]) -> None:
        """Retract the withdrawn facts. An unknown one is erased, since no erasure could ever arrive for it."""
        contents = self._contents
        applied = ("erased",) if self._breach else ("erased", "unknown", "withdrawn")
        erased = []
        retracted = []
        for remote_id, absence in absent.items():
            if absence not in applied:
                continue
            if absence != "withdrawn":
                erased += contents.all_ids.get(remote_id, [])
            elif remote_id in contents.current_ids:
                retracted.append(contents.current_ids[remote_id])
        await erase_facts(self._ctx, self.record.name, erased)
        self.changes["erased"] += len(erased)
        if retracted:
            command = CopyChanged(actor=ACTOR, at=self._ctx.now(), project=self.record.name, retracted=tuple(retracted))
            await commit_as_server(self._ctx, command)
            self.changes["retracted"] += len(retracted)

    async def _store(self, sent: list[PublishedFact], reply: Feed) -> None:
        ctx = self._ctx
        copied = await asyncio.to_thread(self._verify, sent, reply)
        if not copied:
            return
        if ctx.resource_guard is not None:
            ctx.resource_guard.check(heavy=False, growing=True)
        if self._bytes is None:
            self._bytes = await ctx.database.read(partial(copies.measure_bytes, project=self.record.name))
        self._bytes += sum(each.published.measure_bytes() for each in copied)
        if self._bytes > COPY_BYTES_MAX:
            raise TooLarge(
                f"the copy would hold more than {COPY_BYTES_MAX >> 20:,} MiB of text",
                "unsubscribe and subscribe again to drop its earlier revisions, or ask for a smaller project",
            )
        await commit_as_server(ctx, CopyChanged(actor=ACTOR, at=ctx.now(), project=self.record.name, stored=copied))
        added = sum(each.published.id not in self._contents.current_ids for each in copied)
        self.changes["added"] += added
        self.changes["revised"] += len(copied) - added

    def _verify(self, sent: list[PublishedFact], reply: Feed) -> tuple[CopiedFact, ...]:
        history = self.record.history
        assert history is not None, "the reply's history was verified"
        vkeys = {origin: history.derive_vkey(origin) for origin in history.checkpoints}
        copied = []
        for fact in sent:
            try:
                checking.check_fact(fact, history.checkpoints)
            except CortexError as error:
                self.changes["refused"] += 1
                self._first_refusal = self._first_refusal or f"such as {fact.id}: {error.message}"
                continue
            retracted_id = max(self._contents.all_ids.get(fact.id, ()), default=None)
            local_id = self._contents.current_ids.get(fact.id, retracted_id)
            copied.append(
                CopiedFact(
                    published=fact,
                    id=local_id or self._ctx.new_id(),
                    is_new=local_id is None,
                    salt=self._ctx.new_salt(),
                    note=reply.logs[fact.origin].note,
                    vkey=vkeys[fact.origin],
                )
            )
        return tuple(copied)

    def _conclude(self, error: CortexError | None, started_at: str) -> None:
        """Save the outcome, and raise an alert for a new finding. An outage does not end an earlier finding."""
        if error is None:
            self._save(attempted_at=started_at, refreshed_at=started_at, error=None, hint="", finding=None)
            return
        finding = self.record.finding
        if self._breach is not None:
            finding = self._breach.breach
        elif self.changes["refused"]:
            finding = WRONG_PROOF
        if finding is not None and finding != self.record.finding:
            self._ctx.alerts.report_findings("subscription", "subscription", self.record.name, [finding.upper()])
        self._save(attempted_at=started_at, error=error.message, hint=error.hint, finding=finding)

    def _save(self, **changes: Any) -> None:
        self.record = structs.replace(self.record, **changes)
        records.write_record(self._ctx.settings, self.record)


def _advise_on_breach(known: KnownHistory, reply: Feed) -> str:
    ask = "ask its operator why, and check that the URL leads to one server and not to a load balancer"
    if reply.key == known.key:
        return f"{ask}; to trust the new history, unsubscribe and subscribe again"
    return (
        f"{ask}; after a restore or a new key, subscribe again with `--accept KEY`, where KEY is the `vkey` that"
        " `cortex ledger checkpoint --json` shows them"
    )


async def mark_if_outdated(ctx: Context, record: SubscriptionRecord) -> None:
    """Mark the facts of a copy that has stopped or has failed for long, and remove the mark once it works again."""
    since = record.refreshed_at or record.created_at
    is_old = times.add_seconds(since, seconds=OUTDATED_SECONDS) < ctx.now()
    await set_outdated(ctx, record.name, since if is_old or record.is_stopped else None)


async def set_outdated(ctx: Context, name: str, since: str | None) -> None:
    if await ctx.database.read(partial(copies.is_outdated, project=name)) != (since is not None):
        await commit_as_server(ctx, CopyMarked(actor=ACTOR, at=ctx.now(), project=name, since=since))


async def erase_facts(ctx: Context, name: str, fact_ids: Sequence[str]) -> None:
    """Erase facts of a copy. Unlike `forget`, this keeps no hashes of their lines, which would block an import."""
    for batch in batched(fact_ids, ERASE_BATCH_FACTS):
        await commit_as_server(ctx, CopyChanged(actor=ACTOR, at=ctx.now(), project=name, erased=batch))


async def scrub_copy(ctx: Context, name: str) -> ErasureOutcome:
    """Remove the traces of a copy's erased facts, including those of an interrupted refresh."""
    if not await ctx.database.read(partial(erasure.list_unscrubbed_in, project=name)):
        return ErasureOutcome()
    ended = threading.Event()
    _scrubs.add(ended)
    try:
        return await received.scrub_erased(ctx)
    finally:
        _scrubs.remove(ended)
        ended.set()


def wait_for_scrubs() -> None:
    for ended in _scrubs.copy():
        ended.wait()


# The subscriber's requests to a publisher. They name only the publisher's own project, facts and logs.


async def _request_feed(record: SubscriptionRecord, request: ReadFeed) -> Feed:
    """Send a request. Raises a CortexError for anything but a well-formed reply."""
    return await call_in_daemon_thread(partial(_send, record, request))


def _send(record: SubscriptionRecord, request: ReadFeed) -> Feed:
    reply = http_post.post(
        record.url + FEED_PATH,
        msgspec.json.encode(request),
        kind=http_post.JSON,
        max_bytes=REPLY_BYTES_MAX,
        seconds=REQUEST_SECONDS,
        headers={"Authorization": f"Bearer {record.key}"} | build_project_header(),
        trust=None if record.ca is None else ssl.create_default_context(cadata=record.ca),
    )
    if isinstance(reply, http_post.HttpFailure):
        raise _explain_failure(reply, has_ca=record.ca is not None)
    if reply.status != HTTPStatus.OK:
        raise _explain_refusal(reply)
    try:
        return msgspec.json.decode(reply.body, type=Feed)
    except responses.JSON_ERRORS as error:
        raise Unavailable(
            f"the source server's reply is not valid ({_quote(str(error))})", "check the URL, and any proxy in between"
        ) from None


def _explain_failure(failure: http_post.HttpFailure, *, has_ca: bool) -> CortexError:
    if failure.kind == "large":
        return TooLarge(f"the source server's reply is larger than {REPLY_BYTES_MAX >> 20} MiB", "check the URL")
    if failure.kind == "slow":
        return Unavailable(
            f"the source server did not answer within {REQUEST_SECONDS} s", "check the URL and the server"
        )
    if "CERTIFICATE_VERIFY_FAILED" in failure.why:
        hint = "check the URL's host name, and the file passed with --ca" if has_ca else "pass its CA with --ca FILE"
        return Invalid(f"the source server's certificate is not trusted ({failure.why})", hint)
    return Unavailable(
        f"cannot reach the source server ({_quote(failure.why)})",
        "check the network, the URL, and whether it needs https",
    )


def _explain_refusal(reply: http_post.HttpReply) -> CortexError:
    """Build an error of our own. Passed on, the publisher's would seem to be about the caller's credential."""
    problem = responses.decode_problem(reply.body)
    if problem is None:
        return responses.make_proxy_error(reply.status, _PUBLISHER)
    if reply.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return Invalid(f"the source server refused the API key: {_quote(problem.detail)}", _KEY_HINT)
    if (error := responses.decode_error(reply.status, reply.body, _PUBLISHER)).reason == "protocol_mismatch":
        return error
    if reply.status in (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
        return Invalid("the source server does not offer subscriptions", "check the URL")
    return Unavailable(f"the source server reports an error: {_quote(problem.detail)}", "ask its operator")


def _quote(text: str) -> str:
    shown = "".join(char if char.isprintable() else " " for char in text[: 2 * QUOTED_CHARS_MAX])
    return abridge(shown, QUOTED_CHARS_MAX)
