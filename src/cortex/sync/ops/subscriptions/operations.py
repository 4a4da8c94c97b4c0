"""`cortex project subscribe` and `cortex project unsubscribe`."""

import asyncio
from functools import partial
from typing import Annotated

from msgspec import Meta, structs

from cortex.base import limits, urls
from cortex.base.result import Result
from cortex.base.subscribed_projects import is_subscribed_project
from cortex.errors import Conflict, Invalid, NotFound, TooLarge
from cortex.ledger.checkpoint import parse_vkey
from cortex.memory.ops.erasure import places, report
from cortex.ops import fields
from cortex.ops.client.addresses import check_api_key, check_url, read_ca
from cortex.ops.context import Context
from cortex.ops.journal import read_ordering
from cortex.ops.operation import Access, Cli, Operation, Request, Serving, operation
from cortex.sync.ops.subscriptions import publishing, records, refresh
from cortex.sync.ops.subscriptions.records import SubscriptionRecord, describe_record
from cortex.sync.ops.subscriptions.refresh import CopyChanges, Refresh
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.sync.subscriptions import copies
from cortex.trust.ops.admission.project_policy import require_maintainer

# How long a command waits for a refresh that is running in the background.
TURN_SECONDS = 60

_Url = Annotated[str, Meta(description="The source server's URL.", min_length=1, max_length=512)]
_Name = Annotated[
    str, Meta(description="The project's name at the source server.", min_length=1, max_length=limits.NAME_CHARS_MAX)
]
_Yes = Annotated[bool, Meta(description="Make the change. Without it, only show a preview.")]


class Subscribed(Result, frozen=True, kw_only=True):
    """A subscription after a refresh. Unless `applied` is true, it is a preview and nothing has changed."""

    subscription: SubscriptionState
    applied: bool
    changes: CopyChanges
    notes: list[str] = []

    @property
    def exit_code(self) -> int:
        """1 if the refresh failed, even in part, and otherwise 0."""
        return int(self.subscription.error is not None)


class Subscribe(Request[Subscribed], frozen=True, kw_only=True):
    """Subscribe to another server's project."""

    url: _Url
    name: _Name
    key: Annotated[str, Meta(description="An API key of the source server. Default: the saved one.")] | None = None
    ca: Annotated[fields.FilePath, Meta(description="PEM file of the CA that signed its certificate.")] | None = None
    accept: (
        Annotated[
            str, Meta(description="The source server's verifier key, after its restore or new key.", max_length=400)
        ]
        | None
    ) = None
    yes: _Yes = False

    def check(self) -> None:
        check_url(self.url, "server", has_ca=self.ca is not None)
        publishing.check_publishable(self.name)
        if self.accept is not None:
            parse_vkey(self.accept)


@operation(
    "project.subscribe",
    effect="write",
    runs_on="server",
    order="gossip",
    method="subscribe",
    cli=(Cli("project subscribe URL NAME", stdin="key"),),
    http=("POST /v1/subscriptions",),
    example={"url": "http://127.0.0.1:8485", "name": "acme/handbook", "key": "KEY", "yes": True},
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def subscribe(ctx: Context, request: Subscribe) -> Subscribed:
    """Keep a read-only copy of another server's project, or refresh it now.

    Each fact is checked against the source server's signed history. The copy reaches agents only if it is included or
    searched. A server or the resident process keeps it up to date. Shows a preview first.
    """
    _check_caller(ctx, "subscribe")
    name = records.name_copy(request.url, request.name)
    async with records.take_turn(ctx.settings, name, wait_seconds=TURN_SECONDS):
        saved = records.read_record(records.locate_record(ctx.settings, name))
        record = await _build_record(ctx, request, name, saved)
        run = Refresh(ctx, record, request.accept)
        is_applied = request.yes or saved is not None
        if is_applied:
            await run.run(is_new_address=record != saved)
        else:
            run.changes["added"] = sum(map(len, (await run.compare()).buckets.values()))
    state = await ctx.database.read(partial(describe_record, record=run.record))
    notes = [] if saved is not None else await _advise_on_new(ctx, record)
    if run.unscrubbed:
        notes.append("traces of erased facts remain in the raw files until `cortex doctor` or a server sweeps them")
    if request.accept is not None and request.accept != state.key and state.stopped:
        notes.append("the key that you accepted is not the one that the source server has")
    return Subscribed(subscription=state, applied=is_applied, changes=CopyChanges(**run.changes), notes=notes)


def _check_caller(ctx: Context, action: str) -> None:
    require_maintainer(ctx, action)
    if ctx.settings.has_hub_file:
        raise Conflict(f"cannot {action} on a device: it gets its hub's copies", "run this on the hub")


async def _build_record(
    ctx: Context, request: Subscribe, name: str, saved: SubscriptionRecord | None
) -> SubscriptionRecord:
    url = request.url.rstrip("/")
    if saved is None and len(records.list_paths(ctx.settings)) >= records.SUBSCRIPTIONS_MAX:
        raise TooLarge(f"this database has {records.SUBSCRIPTIONS_MAX} subscriptions", "unsubscribe from one")
    # The saved key is not reused if https has become http. The caller's own key is never sent.
    if request.key is None and (saved is None or saved.url.lower() != url.lower()):
        raise Invalid(
            "the source server needs an API key: pass --key",
            f"its admin creates one with `cortex key create --name NAME --scopes read --projects '{request.name}'`",
        )
    record = saved or SubscriptionRecord(name=name, url=url, project=request.name, key="", created_at=ctx.now())
    if request.key is not None:
        record = structs.replace(
            record, url=url, key=check_api_key(request.key, "ask the source server's admin for one")
        )
    if request.ca is not None:
        record = structs.replace(record, ca=await asyncio.to_thread(read_ca, request.ca))
    return record


async def _advise_on_new(ctx: Context, record: SubscriptionRecord) -> list[str]:
    notes = [f"agents get its facts once you include it: cortex project include PATTERN '{record.name}'"]
    if not (record.url.lower().startswith("https:") or urls.is_loopback_url(record.url)):
        notes.append("the URL has no TLS, so others on the network can read the API key and the facts")
    if await ctx.database.read(read_ordering) != "local":
        notes.append("only this member refreshes the copy, and the other members get it from here")
    return notes


class Unsubscribed(Result, frozen=True, kw_only=True):
    """An ended subscription, and its copy's number of current `facts`. Unless `applied` is true, it is a preview."""

    name: str
    facts: int
    applied: bool
    notes: list[str] = []
    unscrubbed: Annotated[int, Meta(description="Erased facts whose traces await a sweep.")] = 0

    @property
    def exit_code(self) -> int:
        """1 if traces of the text remain in the raw files, and otherwise 0."""
        return int(self.unscrubbed > 0)


class Unsubscribe(Request[Unsubscribed], frozen=True, kw_only=True):
    """End a subscription."""

    source: Annotated[
        str,
        Meta(description="The copy's name, or the source server's URL with a project.", min_length=1, max_length=512),
    ]
    name: _Name | None = None
    yes: _Yes = False

    def check(self) -> None:
        if self.name is not None:
            check_url(self.source, "server", has_ca=False)
        elif not is_subscribed_project(self.source):
            raise Invalid(f"{self.source[:80]!r} is not the name of a copy", "`cortex status` lists the subscriptions")


@operation(
    "project.unsubscribe",
    effect="write",
    runs_on="server",
    order="gossip",
    file="needed",
    method="unsubscribe",
    cli=(Cli("project unsubscribe SOURCE [NAME]", completes="project"),),
    http=("POST /v1/subscriptions/end",),
    example={"source": "subscribed:platform.example.com/acme/handbook", "yes": True},
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def unsubscribe(ctx: Context, request: Unsubscribe) -> Unsubscribed:
    """End a subscription, and erase its copy.

    The source server is not contacted. Shows a preview first.
    """
    _check_caller(ctx, "unsubscribe")
    name = request.source if request.name is None else records.name_copy(request.source, request.name)
    async with records.take_turn(ctx.settings, name, wait_seconds=TURN_SECONDS):
        record = records.read_record(records.locate_record(ctx.settings, name))
        name = record.name if record else name
        fact_ids = await ctx.database.read(partial(copies.list_fact_ids, project=name))
        if record is None and not fact_ids:
            raise NotFound(f"no such subscription: {name!r}", "`cortex status` lists the subscriptions")
        count = await ctx.database.read(partial(copies.count_current, project=name))
        notes = []
        if await ctx.database.read(partial(copies.has_foreign_facts, project=name)):
            notes.append("another cluster member made this copy, and makes it again unless you unsubscribe there")
        if not request.yes:
            return Unsubscribed(name=name, facts=count, applied=False, notes=notes)
        # If this is interrupted, nothing refreshes the rest of the copy, and `doctor` names it.
        records.delete_record(ctx.settings, name)
        await refresh.erase_facts(ctx, name, fact_ids)
        await refresh.set_outdated(ctx, name, None)
        outcome = await refresh.scrub_copy(ctx, name)
    await places.tell_peers(ctx, outcome)
    notes += report.describe_erased_copy(outcome)
    return Unsubscribed(name=name, facts=count, applied=True, notes=notes, unscrubbed=outcome.unscrubbed)


OPERATIONS: tuple[Operation, ...] = (subscribe, unsubscribe, publishing.read_feed)
