"""The operations behind `cortex hub`: setting a hub, syncing with it, and showing the sync status."""

import asyncio
import ssl
from contextlib import suppress
from http import HTTPStatus
from typing import Annotated

import msgspec
from msgspec import Meta, structs

from cortex.base import urls
from cortex.base.plurals import format_count
from cortex.base.protocol import build_project_header
from cortex.base.result import Result
from cortex.base.system import files, http_post
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Conflict, CortexError, Invalid, NotFound, Unavailable
from cortex.memory.gate import includes
from cortex.memory.gate.sources import has_private_user_project
from cortex.memory.ops.private import earlier_prompts, enable, moving, sharing
from cortex.memory.projects import private_record
from cortex.memory.state_records import HUB_INFO, HubInfo, HubRule, clear_hub_records
from cortex.ops import fields
from cortex.ops.client import responses
from cortex.ops.client.addresses import check_api_key, check_url, read_ca
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Operation, Remote, Request, Serving, Steps, Terminal, operation
from cortex.settings.connections import refuse_replication
from cortex.sync.exchange import heads
from cortex.sync.ops.hub import exchange, hub_status, leaving, repair_clock, skipping, verdicts
from cortex.sync.ops.hub.hub_status import (
    HUB,
    HubAddress,
    HubStatus,
    describe_lag,
    describe_problems,
    read_device_status,
)
from cortex.sync.state import device_policy, devices, hub_state
from cortex.sync.subscriptions.copies import list_copies
from cortex.trust.access.api_key_records import expires_soon
from cortex.trust.admission import policy
from cortex.trust.votes import log as votes_log

PROBE_SECONDS = 5
INFO_BYTES_MAX = 16 << 20


class SetHub(Request[HubStatus], frozen=True, kw_only=True):
    """Set the hub."""

    url: Annotated[str, Meta(description="The URL of the server to sync with.", min_length=1, max_length=512)]
    key: (
        Annotated[str, Meta(description="An API key for the hub with the scope write. Default: CORTEX_KEY.")] | None
    ) = None
    ca: Annotated[fields.FilePath, Meta(description="PEM file of the CA that signed the hub's certificate.")] | None = (
        None
    )
    share_user: enable.ShareUser = False
    episodes: enable.Episodes | None = None
    dry_run: Annotated[bool, Meta(description="Only show which projects would leave this machine.")] = False

    def check(self) -> None:
        check_url(self.url, "hub", has_ca=self.ca is not None)


@operation(
    "hub.set",
    effect="write",
    runs_on="machine",
    order="local",
    method="set_hub",
    cli=(Cli("hub set URL", stdin="key"),),
    http=("POST /v1/hub/set",),
    access=Access(scope="admin", allows_tokens=False),
    terminal=Terminal(step="hub"),
)
async def set_hub(ctx: Context, request: SetHub) -> HubStatus:
    """Sync this machine with a server, called the hub.

    Both then have all shared facts. Personal facts (the project `user`) and a new device's episodes stay in a private
    database that never syncs. The result lists the projects that will leave this machine. The API key is saved next to
    the database. The hub does not have to be reachable yet.
    """
    is_new = files.stat_or_none(ctx.settings.hub_file) is None
    return await _connect(ctx, request, makes_private=is_new and not request.share_user)


async def _connect(ctx: Context, request: SetHub, *, makes_private: bool) -> HubStatus:
    if await ctx.database.read(lambda tx: query_value(tx, "SELECT cluster FROM member")) is not None:
        raise Conflict("a cluster member cannot have a hub", "on the other machine, set this node as the hub instead")
    refuse_replication(ctx.settings, "set a hub")
    if not ctx.settings.hub_file.exists() and await ctx.database.read(_has_own_reviewed):
        raise Conflict(
            "a database with reviewed projects cannot have a hub, because a device takes its hub's policy",
            "open them with `cortex project set '*' --admit open`, or make this server the other one's hub",
        )
    copies = await ctx.database.read(list_copies)
    if copies or any(ctx.settings.subscriptions_folder.glob("*.json")):
        raise Conflict(
            "a database with subscriptions cannot have a hub, because a device gets its hub's copies",
            "end them with `cortex project unsubscribe`, and subscribe on the hub",
        )
    ca = None if request.ca is None else await asyncio.to_thread(read_ca, request.ca)
    address = HubAddress(url=request.url.rstrip("/"), key=_choose_key(ctx, request), ca=ca)
    answer = await asyncio.to_thread(_fetch_hub_info, address)
    info = answer if isinstance(answer, HubInfo) else None
    if info is not None and info.route[:1] == [hub_status.identify_database(ctx.settings)]:
        raise Invalid(
            f"a database cannot be its own hub: {address.url} serves this database", "use the URL of another server"
        )
    hub_heads = None if info is None else info.have
    record = private_record.read_record(ctx.settings) or private_record.PrivateRecord()
    if makes_private and request.episodes is None and record.keeps_episodes is not False:
        request = structs.replace(request, episodes="private")

    personal_ids = await enable.list_shareable(ctx) if request.share_user else []

    def count_leaving(tx: Tx) -> dict[str, int]:
        staying = set(moving.list_own_facts(tx, ctx, moving.USER_FACTS, hub_heads) if makes_private else ())
        staying.update(earlier_prompts.list_movable(tx, ctx, hub_heads))
        if request.episodes == "private":
            staying.update(enable.list_unsent_episodes(tx, ctx, hub_heads))
        return leaving.count_leaving(tx, hub_heads or {}, staying, user_facts=len(personal_ids))

    counts = await ctx.database.read(count_leaving)
    if request.dry_run:
        notes = [*leaving.describe_leaving(counts), "nothing was changed"]
        return structs.replace(await _read_status(ctx), leaving=counts, notes=notes)
    # Do this before writing the address, because any process may start syncing after that.
    user_notes = await _place_user(ctx, request, hub_heads, makes_private=makes_private)
    user_notes.append(await enable.place_episodes(ctx, request.episodes, hub_heads))
    user_notes += await earlier_prompts.move_sessions(ctx, hub_heads)
    user_notes += leaving.describe_leaving(counts)

    def save_info(tx: Tx) -> None:
        if (read_device_status(tx, ctx) or HubStatus()).url != address.url:
            forget_hub(tx)
        if (known := info or _read_saved_info(tx, ctx, address)) is not None:
            device_policy.save_hub_info(tx, omit_own_policy(ctx, known))

    await ctx.database.write(save_info)
    await asyncio.to_thread(hub_status.write_address, ctx.settings, address)
    await asyncio.to_thread(ctx.sync.refresh)
    notes = user_notes + await ctx.database.read(lambda tx: _list_setup_notes(tx, ctx, address, info))
    error = None if info is not None else str(answer)
    return structs.replace(
        await _read_status(ctx), reachable=info is not None, last_error=error, leaving=counts, notes=notes
    )


def _has_own_reviewed(tx: Tx) -> bool:
    return policy.has_reviewed(tx) and not device_policy.read_copied_rules(tx)


def omit_own_policy(ctx: Context, info: HubInfo) -> HubInfo:
    """Drop the rules from the report of a hub that is also this database's device. They are a copy of its own."""
    is_mutual = hub_status.identify_database(ctx.settings) in info.route
    return structs.replace(info, policy=[], includes=[]) if is_mutual else info


async def _place_user(
    ctx: Context, request: SetHub, hub_heads: dict[str, str] | None, *, makes_private: bool
) -> list[str]:
    if makes_private:
        return (await enable.make_user_private(ctx, hub_heads)).notes
    notes = await enable.share_user(ctx) if request.share_user else []
    if private_record.keeps_user(ctx.settings):
        return ["`user` facts stay on this machine"]
    return ["every project is shared, including `user`", *notes]


def _read_saved_info(tx: Tx, ctx: Context, address: HubAddress) -> HubInfo | None:
    """Return the saved report of an unreachable hub. If the API key is being replaced, drop the old key's limits."""
    known = HUB_INFO.read(tx)
    with suppress(Unavailable):  # a damaged hub file
        if (hub_status.read_address(ctx.settings) or address).key == address.key:
            return known
    return None if known is None else structs.replace(known, agent=None, taken=[], expires_at=None)


async def apply_hub_settings(ctx: Context) -> None:
    """Set the hub from the `hub.url` setting. To keep start-up fast, do not contact a hub that is already set."""
    settings = ctx.settings
    if settings.hub_url is None:
        return
    if settings.hub_key is None:
        raise Invalid("hub.url is set, but hub.key is not", "set CORTEX_HUB_KEY to an API key of the hub")
    record = private_record.read_record(settings) or private_record.PrivateRecord()
    if record.keeps_user is None and private_record.find_loss(settings) is None:
        # The private database hides other people's `user` facts, and its record tells processes without `hub.url`.
        await ctx.private.open()
    url = settings.hub_url.rstrip("/")
    key = str(settings.hub_key)
    ca = None if settings.hub_ca is None else str(settings.hub_ca)
    with suppress(Unavailable):  # A damaged hub file is rewritten below.
        if hub_status.read_address(settings) == HubAddress(url=url, key=key, ca=ca and read_ca(ca)):
            return
    request = SetHub(url=url, key=key, ca=ca)
    request.check()
    if files.stat_or_none(settings.hub_file) is None and record.keeps_episodes is None:
        await moving.set_switches(settings, await ctx.private.open(), keeps_episodes=True)
    await _connect(ctx, request, makes_private=False)  # The episodes of a server's callers must not move.


def _choose_key(ctx: Context, request: SetHub) -> str:
    key = request.key
    # Use the configured key only for the owner. A remote caller could otherwise have it sent to any address.
    if key is None and ctx.caller.grant.key is None and ctx.settings.key is not None:
        key = str(ctx.settings.key)
    hint = "create one on the hub with `cortex key create --name laptop --scopes write`"
    if key is None:
        raise Invalid("the hub needs an API key: pass --key or set CORTEX_KEY", hint)
    return check_api_key(key, hint)


def _fetch_hub_info(address: HubAddress) -> HubInfo | Unavailable:
    """Fetch the hub's report, or return an Unavailable error. Raises for a refused key or an untrusted certificate."""
    reply = http_post.post(
        f"{address.url}/v1/hub/info",
        b"{}",
        kind=http_post.JSON,
        max_bytes=INFO_BYTES_MAX,
        seconds=PROBE_SECONDS,
        headers={"Authorization": f"Bearer {address.key}"} | build_project_header(),
        trust=None if address.ca is None else ssl.create_default_context(cadata=address.ca),
    )
    if isinstance(reply, http_post.HttpFailure):
        if "CERTIFICATE_VERIFY_FAILED" in reply.why:
            raise Invalid(f"the hub's certificate is not trusted ({reply.why})", "pass its CA with --ca FILE")
        return Unavailable(f"{HUB} cannot be reached ({reply.why or 'no answer in time'})")
    if reply.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        refusal = responses.decode_error(reply.status, reply.body, HUB)
        if responses.decode_problem(reply.body) is None:
            raise refusal
        raise type(refusal)(f"{HUB} refused the request: " + refusal.message.replace("hub.info", "sync"), refusal.hint)
    if reply.status >= HTTPStatus.INTERNAL_SERVER_ERROR or reply.status == HTTPStatus.TOO_MANY_REQUESTS:
        if responses.decode_problem(reply.body) is None:
            return Unavailable(responses.make_proxy_error(reply.status, HUB).message)
        return Unavailable(f"{HUB} responded with status {reply.status}")
    try:
        return msgspec.json.decode(reply.body, type=HubInfo)
    except responses.JSON_ERRORS:
        message = f"{address.url} is not a Cortex hub (status {reply.status})"
        if responses.decode_problem(reply.body) is None:
            raise Invalid(f"{message}, or a proxy has answered", "check the URL, and the proxy's rules") from None
        refusal = responses.decode_error(reply.status, reply.body, HUB)
        if refusal.reason == "protocol_mismatch":
            raise refusal from None
        raise Invalid(message, "check the URL") from None


def _list_setup_notes(tx: Tx, ctx: Context, address: HubAddress, info: HubInfo | None) -> list[str]:
    notes = ["run `cortex hub sync` to sync now"]
    if not address.url.lower().startswith("https:") and not urls.is_loopback_url(address.url):
        notes.append("the API key and the facts are sent unencrypted: use https")
    if info is not None and info.agent is not None:
        notes.append(f"the hub accepts only changes by {info.agent}: set CORTEX_AGENT={info.agent} on this device")
    if info is not None and hub_status.identify_database(ctx.settings) in info.route:
        notes.append("that server uses this one as its hub, so votes are counted here")
    elif (log := votes_log.read_state(tx)) is not None and log.votes and (info is None or info.votes_log != log.origin):
        notes.append(f"new votes are counted by the hub; those cast here so far ({log.votes:,}) stay here")
    return notes


def forget_hub(tx: Tx) -> None:
    verdicts.clear_verdicts(tx)
    device_policy.drop_copied_rules(tx)
    clear_hub_records(tx)
    for table in ("sync_fork", "sync_log"):
        tx.execute(f"DELETE FROM {table} WHERE node = ?", (HUB,))


async def _read_status(ctx: Context, have: dict[str, str] | None = None) -> HubStatus:
    return await ctx.database.read(
        lambda tx: (
            read_device_status(tx, ctx, have)
            or HubStatus(devices=hub_state.list_devices(tx), device_states=devices.list_states(tx, ctx.now()))
        )
    )


class UnsetHub(Request[HubStatus], frozen=True, kw_only=True):
    """Stop syncing."""

    force: Annotated[
        bool, Meta(description="Proceed even if votes have not been sent to the hub. They are discarded.")
    ] = False


@operation(
    "hub.unset",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="unset_hub",
    cli=(Cli("hub unset"),),
    http=("POST /v1/hub/unset",),
    access=Access(scope="admin", allows_tokens=False),
)
async def unset_hub(ctx: Context, request: UnsetHub) -> HubStatus:
    """Stop syncing with the hub.

    Deletes the saved API key and the verdicts copied from the hub. The facts stay.
    """
    waiting = await ctx.database.read(
        lambda tx: query_integer(tx, "SELECT count(*) FROM hub_ballot WHERE error IS NULL")
    )
    if waiting and not request.force:
        raise Conflict(
            f"{format_count(waiting, 'vote')} not yet sent to the hub would be lost",
            "run `cortex hub sync` first, or pass --force",
        )
    await asyncio.to_thread(hub_status.remove_address, ctx.settings)
    await asyncio.to_thread(ctx.sync.refresh)

    def clear(tx: Tx) -> None:
        forget_hub(tx)
        tx.execute("DELETE FROM hub_ballot")

    await ctx.database.write(clear)
    return await _read_status(ctx)


class HubSynced(Result, frozen=True, kw_only=True):
    """The result of one sync. `received` and `sent` count ledger entries.

    `ok` is false if a log is forked or a vote was refused.
    """

    ok: bool
    received: int
    sent: int
    votes_sent: int
    votes_refused: int
    forked: list[str]
    clock_ahead: list[str]
    ms: int
    pending: Annotated[int, Meta(description="The number of revisions that are not embedded yet.")]


class SyncHub(Request[HubSynced], frozen=True, kw_only=True):
    """Sync with the hub now."""


@operation(
    "hub.sync",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="sync_hub",
    cli=(Cli("hub sync"),),
    http=("POST /v1/hub/sync",),
    access=Access(allows_tokens=False),
    serving=Serving(slow=True),
    steps=Steps(following="sync"),
)
async def sync_hub(ctx: Context, request: SyncHub) -> HubSynced:
    """Sync with the hub now.

    Exchanges facts, sends queued votes and fetches verdicts. An interrupted sync resumes the next time.
    """
    await asyncio.to_thread(ctx.sync.refresh)
    has_hub = await asyncio.to_thread(hub_status.read_address, ctx.settings) is not None
    result = (await ctx.sync.sync_now(ctx.progress)).get(HUB) if has_hub else None
    if result is None:
        raise NotFound("no hub is set", "set one with `cortex hub set URL --key KEY`")
    if isinstance(result, CortexError):
        raise result
    try:
        await exchange.complete_changes(ctx)
    except CortexError as error:
        problems = describe_problems(result.forked, result.clock_ahead, result.votes_refused)
        error.message = "; ".join([*problems, error.message])
        raise
    pending = 0 if ctx.settings.embedder_kind == "none" else await ctx.database.read(ctx.semantic_index.count_pending)
    return HubSynced(ok=not (result.forked or result.votes_refused), pending=pending, **structs.asdict(result))


class ReadHubStatus(Request[HubStatus], frozen=True, kw_only=True):
    """Get the sync status."""

    offline: Annotated[bool, Meta(description="Use the hub's last known state instead of contacting it.")] = False


@operation(
    "hub.status",
    effect="read",
    runs_on="machine",
    method="hub_status",
    cli=(Cli("hub status"),),
    http=("GET /v1/hub/status",),
    steps=Steps(following="none"),
)
async def read_hub_status(ctx: Context, request: ReadHubStatus) -> HubStatus:
    """Show whether this machine is in sync with its hub.

    Also shows what is left to send and receive.
    """
    return await (_read_status(ctx) if request.offline else _compare_with_hub(ctx))


async def diagnose_hub(ctx: Context) -> tuple[str, str]:
    """Return the finding for `doctor`, and a hint if something is wrong. Being offline is normal for a device."""
    try:
        status = await _compare_with_hub(ctx)
    except CortexError as error:
        return error.message, error.hint or "run `cortex hub set` again"
    finding = f"{status.url}{'' if status.reachable else ' cannot be reached now'}: {describe_lag(status)}"
    if status.forked:
        return finding, "cortex cluster rejoin"
    if status.reachable and status.last_error is not None and not status.in_step:
        return f"{finding}; {status.last_error}", "`cortex hub sync` tries again; `cortex hub set` changes the key"
    info = await ctx.database.read(HUB_INFO.read)
    if info is not None and expires_soon(info.expires_at, ctx.now()):
        return f"{finding}; its API key expires at {info.expires_at}", "run `cortex hub set` with a new key"
    return finding, ""


@operation(
    "private.enable",
    effect="write",
    runs_on="machine",
    order="local",
    method="enable_private",
    cli=(Cli("private enable"),),
    access=Access(scope="admin"),
    serving=Serving(slow=True),
    remote=Remote(on_client="enable"),
)
async def enable_private(ctx: Context, request: enable.EnablePrivate) -> enable.PrivateFile:
    """Choose whether personal facts and episodes stay on this machine.

    The project `user` is private unless you pass `share_user`, and running this without it ends that choice. It is safe
    to run again, even after an interruption. If the private database was lost, it starts an empty one.
    """
    was_lost = await asyncio.to_thread(private_record.accept_loss, ctx.settings)
    if was_lost:
        await enable.record_loss(await ctx.private.open())
    if was_lost and not await (await ctx.private.open()).database.read(has_private_user_project):
        note = "`user` was not private, and stays shared until you run this command again"
        return enable.PrivateFile(path=str(ctx.settings.private_db), notes=[enable.FRESH_NOTE, note])
    hub_heads = await _read_hub_heads(ctx)
    if request.share_user:
        shared = await enable.share_user(ctx)
        result = enable.PrivateFile(path=str(ctx.settings.private_db), notes=[enable.SHARED_NOTE, *shared])
    else:
        result = await enable.make_user_private(ctx, hub_heads)
    notes = [*result.notes, *([enable.FRESH_NOTE] if was_lost else [])]
    if request.episodes is not None:
        notes.append(await enable.place_episodes(ctx, request.episodes, hub_heads))
    return structs.replace(result, notes=notes)


async def _read_hub_heads(ctx: Context) -> dict[str, str] | None:
    address = await asyncio.to_thread(hub_status.read_address, ctx.settings)
    answer = None if address is None else await asyncio.to_thread(_fetch_hub_info, address)
    return answer.have if isinstance(answer, HubInfo) else None


async def _compare_with_hub(ctx: Context) -> HubStatus:
    address = await asyncio.to_thread(hub_status.read_address, ctx.settings)
    if address is None:
        return await _read_status(ctx)
    try:
        answer: HubInfo | CortexError = await asyncio.to_thread(_fetch_hub_info, address)
    except CortexError as error:
        answer = error
    if isinstance(answer, HubInfo):
        return structs.replace(await _read_status(ctx, answer.have), reachable=True)
    reachable = not isinstance(answer, Unavailable) or answer.reason == "protocol_mismatch"
    return structs.replace(await _read_status(ctx), reachable=reachable, in_step=False, last_error=str(answer))


class ReadHubInfo(Request[HubInfo], frozen=True, kw_only=True):
    """Get a hub's state."""


@operation(
    "hub.info",
    effect="read",
    runs_on="machine",
    method="hub_info",
    http=("POST /v1/hub/info",),
    access=Access(scope="write", allows_tokens=False),
    steps=Steps(following="none"),
)
async def read_hub_info(ctx: Context, request: ReadHubInfo) -> HubInfo:
    """Show this hub's state and the limits of your API key.

    Devices call this to prepare a sync.
    """
    is_unlimited = ctx.caller.grant.allows("admin") and ctx.caller.grant.agent is None

    def read(tx: Tx) -> HubInfo:
        own = hub_status.identify_database(ctx.settings)
        log = votes_log.read_state(tx)
        info = HubInfo(
            route=[own],
            have=heads.read_heads(tx),
            votes_log=None if log is None else log.origin,
            votes_head=None if log is None else log.head.hex(),
            admin=ctx.caller.grant.allows("admin"),
            agent=ctx.caller.grant.agent,
            taken=[] if is_unlimited else sorted(ctx.caller.grant.taken),
            expires_at=ctx.caller.grant.expires_at,
            refuses_personal=ctx.settings.store_personal == "refuse" and not is_unlimited,
            policy=[HubRule(rule.pattern, rule.admit, rule.set_at) for rule in policy.list_rules(tx)],
            includes=includes.list_known(tx),
        )
        upstream = HUB_INFO.read(tx) if files.stat_or_none(ctx.settings.hub_file) else None
        if upstream is None or own in upstream.route:
            return info
        return structs.replace(
            info,
            route=[own, *upstream.route],
            votes_log=upstream.votes_log,
            votes_head=upstream.votes_head,
        )

    return await ctx.database.read(read)


OPERATIONS: tuple[Operation, ...] = (
    set_hub,
    sync_hub,
    read_hub_status,
    unset_hub,
    enable_private,
    sharing.share_private,
    read_hub_info,
    skipping.admit_entries,
    repair_clock.repair_clock,
    verdicts.list_verdicts,
)
