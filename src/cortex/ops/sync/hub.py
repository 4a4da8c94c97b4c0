"""`cortex hub`: choosing a hub, syncing with it, and comparing with it."""

import asyncio
import re
import ssl
from contextlib import suppress
from http import HTTPStatus
from typing import Annotated

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base.plurals import counted
from cortex.base.system import files, http_post
from cortex.db.connect import Tx, integer, value
from cortex.errors import Conflict, CortexError, Invalid, NotFound, Unavailable
from cortex.ledger.exchange import heads
from cortex.ops import fields
from cortex.ops.client import http
from cortex.ops.context import Context
from cortex.ops.node_state import devices, hub_state
from cortex.ops.node_state.api_key_expiry import expires_soon
from cortex.ops.node_state.hub_state import HubInfo
from cortex.ops.operation import Cli, Operation, Request, operation
from cortex.ops.private import enable, moving, sharing
from cortex.ops.sync import admit, hub_file, repair_clock, verdicts
from cortex.ops.sync.hub_file import HubAddress
from cortex.ops.sync.hub_status import HUB, HubStatus, describe_lag, read_device_status
from cortex.votes import log as votes_log

PROBE_SECONDS = 5
INFO_BYTES_MAX = 16 << 20

_KEY = re.compile(r"[!-~]{1,256}")
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


class SetHub(Request[HubStatus], frozen=True, kw_only=True):
    """Choose the hub."""

    url: Annotated[str, Meta(description="The node to sync with.", min_length=1, max_length=512)]
    key: Annotated[str, Meta(description="An API key of the hub with the scope write; else CORTEX_KEY.")] | None = None
    ca: Annotated[fields.FilePath, Meta(description="PEM file of the CA that signed its certificate.")] | None = None
    share_user: Annotated[
        bool, Meta(description="Sync the project `user` too: for a hub that serves only your own machines.")
    ] = False

    def check(self) -> None:
        """Raise Invalid for what cannot be the URL of a node."""
        if http_post.host_of(self.url) is None or "?" in self.url or "#" in self.url:
            raise Invalid("that is not the URL of a node", "give one like https://hub.example.org:8484")
        if self.ca is not None and not self.url.lower().startswith("https:"):
            raise Invalid("a CA is given for a URL without TLS", "give a URL that begins with https://")


@operation(
    "hub.set",
    effect="write",
    order="local",
    method="set_hub",
    cli=(Cli("hub set URL", stdin="key"),),
    http=("POST /v1/hub/set",),
    scope="admin",
)
async def set_hub(ctx: Context, request: SetHub) -> HubStatus:
    """Make this memory a device of a hub: both then hold all shared facts of both.

    On a new device, personal facts (the project `user`) first move to a private file that never syncs.
    The key is kept beside the database. A hub that cannot be reached now is accepted.
    """
    is_new = files.stat_or_none(ctx.settings.hub_file) is None
    return await _connect(ctx, request, makes_private=is_new and not request.share_user)


async def _connect(ctx: Context, request: SetHub, *, makes_private: bool) -> HubStatus:
    if await ctx.database.read(lambda tx: value(tx, "SELECT cluster FROM member")) is not None:
        raise Conflict("a member of a cluster cannot have a hub", "set this node as the hub of the other one")
    ca = None if request.ca is None else await asyncio.to_thread(_read_ca, request.ca)
    address = HubAddress(url=request.url.rstrip("/"), key=_choose_key(ctx, request), ca=ca)
    answer = await asyncio.to_thread(_probe, address)
    info = answer if isinstance(answer, HubInfo) else None
    if info is not None and info.route[:1] == [hub_file.identify_database(ctx.settings)]:
        raise Invalid(f"{address.url} serves this very file", "give the URL of another node")
    # Before the address is written, since any process may sync from then on.
    if makes_private:
        user_notes = (await enable.make_user_private(ctx, None if info is None else info.have)).notes
    else:
        if request.share_user and await ctx.private.keeps_user():
            await moving.set_keeps_user(ctx, keeps=False)
        is_private = await ctx.private.keeps_user()
        user_notes = ["`user` facts stay on this machine" if is_private else "every project is shared, `user` too"]

    def remember(tx: Tx) -> None:
        if (read_device_status(tx, ctx) or HubStatus()).url != address.url:
            forget_hub(tx)
        if (known := info or _recall_info(tx, ctx, address)) is not None:
            hub_state.write_info(tx, known)

    await ctx.database.write(remember)
    await asyncio.to_thread(hub_file.write_address, ctx.settings, address)
    await asyncio.to_thread(ctx.sync.refresh)
    notes = user_notes + await ctx.database.read(lambda tx: _advise(tx, ctx, address, info))
    error = None if info is not None else str(answer)
    return structs.replace(await _read_status(ctx), reachable=info is not None, last_error=error, notes=notes)


def _recall_info(tx: Tx, ctx: Context, address: HubAddress) -> HubInfo | None:
    """What an unreachable hub said last, without the limits of an API key that is being replaced."""
    known = hub_state.read_info(tx)
    with suppress(Unavailable):  # a damaged hub file
        if (hub_file.read_address(ctx.settings) or address).key == address.key:
            return known
    return None if known is None else structs.replace(known, agent=None, taken=[], expires_at=None)


async def apply_hub_settings(ctx: Context) -> None:
    """Set the hub that `hub.url` names. One that is set already is not asked, so that it cannot hold up a start."""
    settings = ctx.settings
    if settings.hub_url is None:
        return
    if settings.hub_key is None:
        raise Invalid("hub.url is set, but hub.key is not", "set CORTEX_HUB_KEY to an API key of the hub")
    url, key = settings.hub_url.rstrip("/"), str(settings.hub_key)
    ca = None if settings.hub_ca is None else str(settings.hub_ca)
    with suppress(Unavailable):  # a damaged hub file is written anew
        if hub_file.read_address(settings) == HubAddress(url=url, key=key, ca=ca and _read_ca(ca)):
            return
    request = SetHub(url=url, key=key, ca=ca)
    request.check()
    await _connect(ctx, request, makes_private=False)  # a server's callers have API keys, and no private file


def _choose_key(ctx: Context, request: SetHub) -> str:
    key = request.key
    # A caller from elsewhere must not make this node send its own key to an address of that caller's choice.
    if key is None and ctx.caller.grant.key is None and ctx.settings.key is not None:
        key = str(ctx.settings.key)
    if key is None or not _KEY.fullmatch(key.strip()):
        raise Invalid(
            "the hub needs an API key: give --key or set CORTEX_KEY" if key is None else "that is not an API key",
            "on the hub, `cortex key create --name laptop --scopes write` makes one",
        )
    return key.strip()


def _read_ca(name: str) -> str:
    """The certificates alone: the file may hold a private key too."""
    try:
        pem = b"\n".join(_CERTIFICATE.findall(files.read_start(fields.path_of(name), hub_file.CA_BYTES_MAX))).decode()
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except (OSError, ValueError) as error:
        raise Invalid(f"no certificate can be read from the CA file ({error})", "give a PEM file") from None
    return pem


def _probe(address: HubAddress) -> HubInfo | Unavailable:
    """What the hub says, or why it could not be asked. Raises if it refuses the key or cannot be trusted."""
    reply = http_post.post(
        f"{address.url}/v1/hub/info",
        b"{}",
        kind=http_post.JSON,
        most=INFO_BYTES_MAX,
        seconds=PROBE_SECONDS,
        headers={"Authorization": f"Bearer {address.key}"},
        trust=None if address.ca is None else ssl.create_default_context(cadata=address.ca),
    )
    if isinstance(reply, http_post.HttpFailure):
        if "CERTIFICATE_VERIFY_FAILED" in reply.why:
            raise Invalid(f"the hub's certificate is not trusted ({reply.why})", "give its CA with --ca FILE")
        return Unavailable(f"{HUB} cannot be reached ({reply.why or 'no answer in time'})")
    if reply.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
        refusal = http.error_of(reply.body, HUB)
        raise type(refusal)(f"{HUB} refuses: " + refusal.message.replace("hub.info", "sync"), refusal.hint)
    if reply.status >= HTTPStatus.INTERNAL_SERVER_ERROR or reply.status == HTTPStatus.TOO_MANY_REQUESTS:
        return Unavailable(f"{HUB} answers with status {reply.status}")
    try:
        return msgspec.json.decode(reply.body, type=HubInfo)
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise Invalid(
            f"{address.url} answers, but not as a hub (status {reply.status})", "check the URL, or upgrade Cortex there"
        ) from None


def _advise(tx: Tx, ctx: Context, address: HubAddress, info: HubInfo | None) -> list[str]:
    notes = ["`cortex hub sync` starts now"]
    if not address.url.lower().startswith("https:") and not http_post.is_here(address.url):
        notes.append("the key and the facts travel unencrypted: use https")
    if info is not None and info.agent is not None:
        notes.append(f"the hub takes only what {info.agent} writes: set CORTEX_AGENT={info.agent} on this device")
    if info is not None and hub_file.identify_database(ctx.settings) in info.route:
        notes.append("that node has this one as its hub, so votes are counted here")
    elif (log := votes_log.state(tx)) is not None and log.votes and (info is None or info.votes_log != log.origin):
        notes.append(f"new votes are counted by the hub; those cast here so far ({log.votes:,}) stay here")
    return notes


def forget_hub(tx: Tx) -> None:
    """Delete what the file remembers of its hub."""
    verdicts.clear_verdicts(tx)
    tx.execute("DELETE FROM hub_state WHERE name NOT GLOB 'device *'")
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

    force: Annotated[bool, Meta(description="Also if votes still wait for the hub; they are dropped.")] = False


@operation(
    "hub.unset",
    effect="write",
    order="local",
    file="needed",
    method="unset_hub",
    cli=(Cli("hub unset"),),
    http=("POST /v1/hub/unset",),
    scope="admin",
)
async def unset_hub(ctx: Context, request: UnsetHub) -> HubStatus:
    """Stop syncing and delete the hub's key. The facts stay; the hub's verdicts go."""
    waiting = await ctx.database.read(lambda tx: integer(tx, "SELECT count(*) FROM hub_ballot WHERE error IS NULL"))
    if waiting and not request.force:
        raise Conflict(
            f"the hub has not got {counted(waiting, 'vote')}", "run `cortex hub sync` first, or give --force"
        )
    await asyncio.to_thread(hub_file.remove_address, ctx.settings)
    await asyncio.to_thread(ctx.sync.refresh)

    def clear(tx: Tx) -> None:
        forget_hub(tx)
        tx.execute("DELETE FROM hub_ballot")

    await ctx.database.write(clear)
    return await _read_status(ctx)


class HubSynced(Struct, frozen=True, kw_only=True):
    """One round. `received` and `sent` count ledger entries. Not `ok` if a log is forked or a vote was refused."""

    ok: bool
    received: int
    sent: int
    votes_sent: int
    votes_refused: int
    forked: list[str]
    clock_ahead: list[str]
    ms: int
    pending: Annotated[int, Meta(description="Texts, one per revision, that are not embedded yet.")]


class SyncHub(Request[HubSynced], frozen=True, kw_only=True):
    """Sync with the hub now."""


@operation(
    "hub.sync",
    effect="write",
    order="local",
    file="needed",
    method="sync_hub",
    cli=(Cli("hub sync"),),
    http=("POST /v1/hub/sync",),
    slow=True,
)
async def sync_hub(ctx: Context, request: SyncHub) -> HubSynced:
    """Exchange facts with the hub, send the votes that wait, and fetch verdicts.

    If it is interrupted, the next sync goes on from there.
    """
    await asyncio.to_thread(ctx.sync.refresh)
    has_hub = await asyncio.to_thread(hub_file.read_address, ctx.settings) is not None
    result = (await ctx.sync.sync_now(ctx.progress)).get(HUB) if has_hub else None
    if result is None:
        raise NotFound("no hub is set", "`cortex hub set URL --key KEY` chooses one")
    if isinstance(result, CortexError):
        raise result
    pending = 0 if ctx.settings.embedder_kind == "none" else await ctx.database.read(ctx.semantic_index.waiting)
    return HubSynced(ok=not (result.forked or result.votes_refused), pending=pending, **structs.asdict(result))


class ReadHubStatus(Request[HubStatus], frozen=True, kw_only=True):
    """Compare with the hub."""

    offline: Annotated[bool, Meta(description="Do not ask the hub: compare with what it said last.")] = False


@operation(
    "hub.status",
    effect="read",
    order="local",
    method="hub_status",
    cli=(Cli("hub status"),),
    http=("GET /v1/hub/status",),
)
async def read_hub_status(ctx: Context, request: ReadHubStatus) -> HubStatus:
    """Say whether this memory is in step with its hub, and what waits."""
    return await (_read_status(ctx) if request.offline else _compare(ctx))


async def diagnose_hub(ctx: Context) -> tuple[str, str]:
    """For `doctor`: what was found, and what to do if something is wrong. Being offline is normal for a device."""
    try:
        status = await _compare(ctx)
    except CortexError as error:
        return error.message, error.hint or "run `cortex hub set` again"
    found = f"{status.url}{'' if status.reachable else ' cannot be reached now'}: {describe_lag(status)}"
    if status.forked:
        return found, "cortex cluster rejoin"
    if status.reachable and status.last_error is not None and not status.in_step:
        return f"{found}; {status.last_error}", "`cortex hub sync` tries again; `cortex hub set` changes the key"
    info = await ctx.database.read(hub_state.read_info)
    if info is not None and expires_soon(info.expires_at, ctx.now()):
        return f"{found}; its API key expires at {info.expires_at}", "run `cortex hub set` with a new key"
    return found, ""


@operation(
    "private.enable",
    effect="write",
    order="local",
    method="enable_private",
    cli=(Cli("private enable"),),
    scope="admin",
    slow=True,
)
async def enable_private(ctx: Context, request: enable.EnablePrivate) -> enable.PrivateFile:
    """Keep personal facts (the project `user`) in a private file that never syncs.

    A new `hub set` does this by itself. It is safe to run again, also after an interruption.
    """
    if ctx.settings.roster_path.exists():
        raise Conflict("a member of a cluster cannot keep `user` private", "run this on a device or on a client")
    return await enable.make_user_private(ctx, await _read_hub_heads(ctx))


async def _read_hub_heads(ctx: Context) -> dict[str, str] | None:
    """What the hub holds now; None without a hub, or if it cannot be reached."""
    address = await asyncio.to_thread(hub_file.read_address, ctx.settings)
    answer = None if address is None else await asyncio.to_thread(_probe, address)
    return answer.have if isinstance(answer, HubInfo) else None


async def _compare(ctx: Context) -> HubStatus:
    address = await asyncio.to_thread(hub_file.read_address, ctx.settings)
    if address is None:
        return await _read_status(ctx)
    try:
        answer: HubInfo | CortexError = await asyncio.to_thread(_probe, address)
    except CortexError as error:
        answer = error
    if isinstance(answer, HubInfo):
        return structs.replace(await _read_status(ctx, answer.have), reachable=True)
    reachable = not isinstance(answer, Unavailable)
    return structs.replace(await _read_status(ctx), reachable=reachable, in_step=False, last_error=str(answer))


class ReadHubInfo(Request[HubInfo], frozen=True, kw_only=True):
    """Ask a hub what it holds."""


@operation("hub.info", effect="read", order="local", method="hub_info", http=("POST /v1/hub/info",), scope="write")
async def read_hub_info(ctx: Context, request: ReadHubInfo) -> HubInfo:
    """Say what this node holds and what the key may bring, for a device."""
    is_unlimited = ctx.caller.grant.allows("admin") and ctx.caller.grant.agent is None

    def read(tx: Tx) -> HubInfo:
        own, log = hub_file.identify_database(ctx.settings), votes_log.state(tx)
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
        )
        above = hub_state.read_info(tx) if files.stat_or_none(ctx.settings.hub_file) else None
        if above is None or own in above.route:
            return info
        return structs.replace(info, route=[own, *above.route], votes_log=above.votes_log, votes_head=above.votes_head)

    return await ctx.database.read(read)


OPERATIONS: tuple[Operation, ...] = (
    set_hub,
    sync_hub,
    read_hub_status,
    unset_hub,
    enable_private,
    sharing.share_private,
    read_hub_info,
    admit.admit_entries,
    repair_clock.repair_clock,
    verdicts.list_verdicts,
)
