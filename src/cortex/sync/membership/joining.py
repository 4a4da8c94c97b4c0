"""Becoming a member, by founding a cluster or by joining one with a token."""

import asyncio
import hashlib
import io
import secrets
import socket
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from cortex.base import times
from cortex.errors import Conflict, Invalid, Unavailable
from cortex.memory.ops.private import earlier_prompts, personal
from cortex.ops.context import Context
from cortex.ops.fields import parse_path
from cortex.settings import Settings
from cortex.sync.consensus import lifecycle, shared_keys, snapshot
from cortex.sync.etcd import members, program
from cortex.sync.membership import addresses, certificates, peers, tables, tokens
from cortex.sync.membership.client import CONNECT_SECONDS, call_issuer
from cortex.sync.membership.folder import REPAIR_HINT, MemberFolder
from cortex.sync.membership.messages import JoinAnswer, JoinRequest, decode_message
from cortex.sync.membership.roster import Roster, RosterEntry, format_address
from cortex.sync.ops.cluster.membership import CreateJoinToken, InitCluster, JoinCluster
from cortex.sync.state.cluster import JoinToken, MembershipChange
from cortex.trust.admission import policy

# `join` waits this long for a member that is still starting.
STARTING_SECONDS = 10

_SERVE_NOTE = (
    "run `cortex serve` to start this member; a node that already serves this database switches over automatically"
)


async def init_cluster(ctx: Context, request: InitCluster) -> JoinToken:
    notes = await found_cluster(ctx, request)
    return _issue_token(ctx, MemberFolder(ctx.settings), max(1, request.size - 1), request.ttl, [_SERVE_NOTE, *notes])


async def found_cluster(ctx: Context, request: InitCluster) -> list[str]:
    """Make this database the first member of a new cluster, and return notes for the user."""
    settings = ctx.settings
    cluster = secrets.token_hex(8)
    async with _lock_single_file(ctx, founding=True) as folder:
        notes = await _check_etcd(settings, settings.etcd_endpoints)
        parent = None
        if request.ca_cert is not None and request.ca_key is not None:
            parent = certificates.read_authority(parse_path(request.ca_cert), parse_path(request.ca_key))
        own = _make_entry(settings, folder, request, request.advertise or settings.serve_host)
        empty = Roster(
            cluster=cluster, size=request.size, first=own.id, entries=(), etcd_endpoints=settings.etcd_endpoints
        )
        roster = empty.add_member(own)
        await personal.move_owners_facts(ctx)
        notes += await earlier_prompts.move_sessions(ctx)
        notes += await lifecycle.prepare(ctx)
        folder.write_certificates(certificates.make_authority(cluster, parent), own)
        await ctx.database.write(lambda tx: tables.record_membership(tx, roster, own))
        folder.write_roster(roster)
    return notes


def create_token(ctx: Context, request: CreateJoinToken) -> JoinToken:
    folder = MemberFolder(ctx.settings)
    roster = folder.read_roster()
    check_may_admit(roster, roster.get_entry(folder.read_own_id()))
    return _issue_token(ctx, folder, 1, request.ttl, [])


def check_may_admit(roster: Roster, own: RosterEntry, replaced: str | None = None) -> None:
    """Raise Conflict unless this member may admit a node, as a new member or as a replacement for `replaced`."""
    if own.removed:
        raise Conflict(f"{own.node} was removed from the cluster", "run `cortex cluster token` on a member")
    first = roster.first_node
    if roster.forming and first not in {own.node, replaced}:
        raise Conflict(f"the founding members must join through {first}", f"run `cortex cluster token` on {first}")


async def join_cluster(ctx: Context, request: JoinCluster, token_text: str) -> MembershipChange:
    return await join_issuer(ctx, request, tokens.parse_token(token_text))


async def join_issuer(ctx: Context, request: JoinCluster, token: tokens.ParsedToken) -> MembershipChange:
    """Make this database a member. The token is spent only after all checks that could reject the join."""
    async with _lock_single_file(ctx, founding=False) as folder:
        local_address = await asyncio.to_thread(_reach_issuer, request.peers, token)
        join_request, offered = await _propose_entry(ctx.settings, request, token, request.advertise or local_address)
        notes = await _check_etcd(ctx.settings, choose_endpoints(ctx.settings, offered))
        await personal.move_owners_facts(ctx)
        notes += await earlier_prompts.move_sessions(ctx)
        with tempfile.TemporaryDirectory(prefix="snapshot-", dir=folder.path) as temporary:
            path = Path(temporary) / "votes.db"
            with path.open("wb") as file:
                await asyncio.to_thread(call_issuer, token, "join-snapshot", join_request, file)
            await snapshot.install_snapshot(ctx, path, discard=request.discard_votes)
        answer = decode_message(await _ask_issuer(token, "join", join_request), JoinAnswer)
        roster = answer.roster
        own = roster.get_entry(join_request.entry.id)  # A retried join keeps the ports of the first attempt.
        await shared_keys.import_keys(ctx, answer.shared_keys)
        folder.write_certificates(answer.authority, own)
        if own.node == roster.first_node:
            await ctx.database.write(lifecycle.take_over_as_founder)
        await ctx.database.write(lambda tx: tables.record_membership(tx, roster, own))
        folder.write_roster(roster)
    if await ctx.database.read(policy.has_reviewed):
        notes.append("the cluster has reviewed projects; the facts that this database brings to them are admitted")
    waiting = [f"{peers.describe_waiting(roster)}; facts already sync"] if roster.forming else []
    return MembershipChange(
        change="joined",
        cluster=roster.cluster,
        node=own.node,
        members=[member.node for member in roster.members],
        notes=[_SERVE_NOTE, *waiting, _describe_ports(ctx.settings, roster, own), *notes],
    )


def choose_endpoints(settings: Settings, roster: Roster) -> tuple[str, ...]:
    """Return the external etcd's endpoints from this node's settings, or else those given to `cluster init`."""
    if settings.etcd_endpoints and not roster.etcd_endpoints:
        raise Invalid("etcd.endpoints is set, but this cluster manages its own etcd", "unset CORTEX_ETCD_ENDPOINTS")
    return settings.etcd_endpoints or roster.etcd_endpoints


@asynccontextmanager
async def _lock_single_file(ctx: Context, *, founding: bool) -> AsyncIterator[MemberFolder]:
    if ctx.settings.hub_file.exists():
        raise Conflict("this database is a device that syncs with a hub", "run `cortex hub unset` first")
    folder = MemberFolder(ctx.settings)
    with folder.try_lock() as locked:
        cluster = await ctx.database.read(tables.read_cluster_id)
        if cluster is not None and folder.roster.exists():
            hint = "run `cortex cluster token` to add a node, or `cortex cluster leave` to leave the cluster"
            raise Conflict(f"this database is already a member of the cluster {cluster}", hint)
        if not locked:
            raise Conflict("another process is changing this database's cluster membership", "wait for it to finish")
        # A copy or backup of a member's database has no member folder, and may join as a new member.
        if folder.roster.exists() or (cluster is not None and founding):
            raise Conflict("data from an earlier cluster membership remains", REPAIR_HINT)
        yield folder


async def _check_etcd(settings: Settings, endpoints: Sequence[str]) -> list[str]:
    if endpoints:
        return program.list_version_warnings(await members.check_external(settings, endpoints))
    return program.list_version_warnings((await asyncio.to_thread(program.find_etcd, settings)).version)


def _make_entry(settings: Settings, folder: MemberFolder, request: InitCluster | JoinCluster, host: str) -> RosterEntry:
    port, etcd_port = addresses.choose_ports(settings, host, request.member_port, request.etcd_port)
    member_id = folder.ensure_key()
    node = request.node_id or f"node-{member_id[:6]}"
    return RosterEntry(id=member_id, node=node, host=host, port=port, etcd_port=etcd_port, region=request.region)


def _issue_token(ctx: Context, folder: MemberFolder, uses: int, seconds: int, notes: list[str]) -> JoinToken:
    roster = folder.read_roster()
    now = ctx.now()
    own = roster.get_entry(folder.read_own_id())
    expires_at = times.add_seconds(now, seconds=seconds)
    return JoinToken(
        token=tokens.issue_token(folder.tokens, own, uses=uses, now=now, expires_at=expires_at),
        cluster=roster.cluster,
        node=own.node,
        uses=uses,
        expires_at=expires_at,
        notes=[*notes, _describe_ports(ctx.settings, roster, own)],
    )


def _describe_ports(settings: Settings, roster: Roster, own: RosterEntry) -> str:
    ports = own.address if roster.etcd_endpoints else f"{own.address} and port {own.etcd_port}"
    is_local = addresses.is_loopback(addresses.resolve_listen_address(settings, own.host))
    local = ", on this machine only (other machines need `cluster init --advertise ADDRESS`)" if is_local else ""
    return f"members reach {own.node} at {ports}{local}"


async def _propose_entry(
    settings: Settings, request: JoinCluster, token: tokens.ParsedToken, host: str
) -> tuple[JoinRequest, Roster]:
    """Return a join request that the issuer has checked, and the issuer's roster."""
    folder = MemberFolder(settings)

    async def propose() -> tuple[JoinRequest, Roster]:
        entry = _make_entry(settings, folder, request, host)
        attempt = hashlib.sha256(folder.key.read_bytes()).hexdigest()
        join_request = JoinRequest(secret=token.secret, attempt=attempt, entry=entry)
        return join_request, decode_message(await _ask_issuer(token, "join-check", join_request), Roster)

    try:
        return await propose()
    except Conflict:
        return await propose()  # Retry once: a free port may belong to a member that has not bound it yet.


async def _ask_issuer(token: tokens.ParsedToken, topic: str, request: JoinRequest) -> bytes:
    answer = io.BytesIO()
    await asyncio.to_thread(call_issuer, token, topic, request, answer)
    return answer.getvalue()


def _reach_issuer(peers: Sequence[str], token: tokens.ParsedToken) -> str:
    """Wait until a peer and the token's issuer respond. Return the local address used to reach the issuer."""
    if peers:
        places = [addresses.parse_peer(part.strip()) for peer in peers for part in peer.split(",")]
        _wait_for_listener(places, "check that `cortex serve` is running there and listens on that address (--host)")
    hint = (
        "this is the member port of the node that issued the token: check that the node is running and the port is open"
    )
    if addresses.is_loopback(token.host):
        hint += "; if it is another machine, run `cortex cluster leave` and `cluster init --advertise HOST` there"
    return _wait_for_listener([(token.host, token.port)], hint)


def _wait_for_listener(places: Sequence[tuple[str, int]], hint: str) -> str:
    deadline = time.monotonic() + STARTING_SECONDS
    while True:
        failures: dict[str, Exception] = {}
        for place in places:
            try:
                with socket.create_connection(place, CONNECT_SECONDS) as connection:
                    return str(connection.getsockname()[0])
            except (OSError, UnicodeError) as error:
                failures[format_address(*place)] = error
        may_be_starting = any(isinstance(error, ConnectionRefusedError) for error in failures.values())
        if not may_be_starting or time.monotonic() > deadline:
            raise Unavailable("; ".join(f"{place} cannot be reached ({why})" for place, why in failures.items()), hint)
        time.sleep(0.2)
