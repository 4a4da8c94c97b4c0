"""The request handlers for the member port."""

import asyncio
import hashlib
import hmac
import tempfile
from pathlib import Path
from typing import BinaryIO

import msgspec

from cortex.errors import Conflict, Invalid, NotFound, Unavailable
from cortex.sync.consensus import shared_keys, snapshot
from cortex.sync.etcd import members
from cortex.sync.membership import addresses, discovery, joining, leaving, tables, tokens
from cortex.sync.membership.member import ClusterMember
from cortex.sync.membership.messages import Heartbeat, JoinAnswer, JoinRequest, decode_message
from cortex.sync.membership.roster import MEMBERS_MAX, Roster, RosterEntry

# The topics used while joining. A token or cluster.secret authenticates them, instead of a certificate.
JOIN_TOPICS = (discovery.TOPIC, "join-check", "join-snapshot", "join")


class MemberRoutes:
    """The handlers by topic. Each returns bytes, or an open file that the caller sends and closes."""

    def __init__(self, member: ClusterMember) -> None:
        self._member = member
        self._ctx = member.context
        self._peers = member.peers
        self._listed = discovery.read_peer_list(self._ctx.settings) if self._ctx.settings.cluster_peers else None
        self._changing = asyncio.Lock()
        self._topics = {
            "heartbeat": self._exchange_heartbeats,
            "progress": lambda _caller, _body: member.make_heartbeat(),
            "status": lambda _caller, _body: member.refresh_status(),
            "add-learner": self._add_learner,
            "promote": self._promote,
            "remove": self._remove,
            "detach": self._detach,
        }

    async def answer_member(self, caller: RosterEntry, topic: str, body: bytes) -> bytes | BinaryIO:
        if topic == "snapshot":
            return await self._open_snapshot()
        if topic not in self._topics:
            raise NotFound(f"{self._peers.own.node} does not support the request {topic[:40]!r}")
        return msgspec.json.encode(await self._topics[topic](caller, body))

    async def answer_joiner(self, topic: str, body: bytes) -> bytes | BinaryIO:
        """Handle a request from a joining node that has a token or cluster.secret."""
        if topic == discovery.TOPIC:
            return await self._report_membership(body)
        request = decode_message(body, JoinRequest)
        peers = self._peers
        joiner = hashlib.sha256(f"{request.entry.id} {request.attempt}".encode()).hexdigest()
        has_secret = self._listed and hmac.compare_digest(request.secret, self._listed.derive_join_secret(peers.own.id))
        if has_secret:
            roster = self._drop_replaced_member(request.entry)
        else:
            tokens.check_token(peers.folder.tokens, request.secret, joiner, self._ctx.now())
            joining.check_may_admit(peers.roster, peers.own)
            roster = peers.roster
        _check_entry(roster, request.entry)
        if topic == "join-check":
            return msgspec.json.encode(peers.roster)
        if topic == "join-snapshot":
            return await self._open_snapshot()
        # There is no `await` since the checks, so two joins cannot claim the same name or the same use of a token.
        if not has_secret:
            tokens.redeem_token(peers.folder.tokens, request.secret, joiner, self._ctx.now())
        peers.save_roster(roster.add_member(request.entry))
        await self._member.spread_heartbeat()
        keys = await shared_keys.export_keys(self._ctx)
        answer = JoinAnswer(roster=peers.roster, authority=peers.folder.read_authority(), shared_keys=keys)
        return msgspec.json.encode(answer)

    async def _report_membership(self, question: bytes) -> bytes:
        if self._listed is None:
            raise Conflict("it is a cluster member, but cluster.peers is not set on it")
        votes = await self._ctx.database.read(tables.count_vote_entries)
        return self._listed.answer_challenge(question, self._peers.own.id, votes, self._peers.roster)

    def _drop_replaced_member(self, entry: RosterEntry) -> Roster:
        """Return the roster without the member that `entry` replaces: one with its name and address that lost its disk.

        The old etcd member is removed later, when the new one asks to be added at the same URL.
        """
        peers = self._peers
        joining.check_may_admit(peers.roster, peers.own, replaced=entry.node)
        old = peers.roster.find_member(entry.node)
        if old is None or old.id == entry.id or (old.address, old.etcd_url) != (entry.address, entry.etcd_url):
            return peers.roster
        if peers.is_reachable(old):
            raise Unavailable(f"the previous {old.node} is still reachable")
        return peers.roster.remove_member(old)

    async def _open_snapshot(self) -> BinaryIO:
        await self._ctx.database.write(tables.end_local_ordering)
        folder = self._peers.folder.path
        with tempfile.TemporaryDirectory(prefix="snapshot-", dir=folder, ignore_cleanup_errors=True) as temporary:
            path = Path(temporary) / "votes.db"
            await snapshot.write_snapshot(self._ctx, path)
            return path.open("rb")

    async def _exchange_heartbeats(self, caller: RosterEntry, body: bytes) -> Heartbeat:
        self._member.receive_heartbeat(caller, decode_message(body, Heartbeat))
        return await self._member.make_heartbeat()

    async def _add_learner(self, caller: RosterEntry, _body: bytes) -> list[str]:
        async with self._changing:
            return await members.add_learner(self._member.etcd, self._peers.authenticate(caller.id).etcd_url)

    async def _promote(self, caller: RosterEntry, body: bytes) -> None:
        await members.promote_learner(self._member.etcd, caller.etcd_url, decode_message(body, int))

    async def _remove(self, _caller: RosterEntry, body: bytes) -> None:
        peers = self._peers
        member_id = decode_message(body, str)
        async with self._changing:
            leaver = next((entry for entry in peers.roster.entries if entry.id == member_id), None)
            if leaver is None:
                raise Unavailable(f"{peers.own.node} does not know that member yet")
            if peers.roster.founders and not leaver.removed:
                await members.remove_member(self._member.etcd, leaver.etcd_url)
            peers.save_roster(peers.roster.remove_member(leaver))
        await self._member.spread_heartbeat()

    async def _detach(self, caller: RosterEntry, body: bytes) -> list[str]:
        if caller != self._peers.own:
            raise Invalid("a member can be detached only from its own command line")
        freeze_votes = decode_message(body, bool)
        await self._member.stop()
        try:
            return await leaving.detach_database(self._ctx, self._peers.folder, freeze_votes=freeze_votes)
        finally:
            self._member.left.set()


def _check_entry(roster: Roster, entry: RosterEntry) -> None:
    if any(known.id == entry.id and known.removed for known in roster.entries):
        raise Conflict("this node's key belongs to a removed member", "delete its folder <db>.cluster, and join again")
    others = [member for member in roster.members if member.id != entry.id]
    if len(others) >= MEMBERS_MAX:
        raise Conflict(
            f"the cluster is full (limit {MEMBERS_MAX} members)", "connect more nodes as devices with `cortex hub set`"
        )
    for member in others:
        replace = f"if that member is lost, first run `cortex cluster leave --node-id {member.node}` on another member"
        if member.node == entry.node:
            raise Conflict(f"{entry.node} is already a member", f"pass another --node-id; {replace}")
        if member.host == entry.host and {member.port, member.etcd_port} & {entry.port, entry.etcd_port}:
            raise Conflict(
                f"{member.node} already uses one of these ports",
                f"pass another --member-port and --etcd-port; {replace}",
            )
        if addresses.is_loopback(member.host) != addresses.is_loopback(entry.host):
            raise Invalid(
                f"cannot mix loopback and network addresses: {member.node} advertises {member.host}, and this node "
                f"advertises {entry.host}",
                "use --advertise to give all members the same kind of address",
            )
