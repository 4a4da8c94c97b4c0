"""Connecting to an operator's etcd, and changing etcd's own membership. Every call is safe to repeat."""

import ssl
from collections.abc import Sequence
from contextlib import closing

from msgspec import Struct, field

from cortex.errors import Invalid, Unavailable
from cortex.settings import Settings
from cortex.sync.etcd import program
from cortex.sync.etcd.client import EtcdClient, EtcdError

STATUS_SECONDS = 1
# A learner has caught up when it is at most this many Raft entries behind the promoting member.
LEARNER_LAG_MAX = 1_000


class _Header(Struct):
    member_id: str


class EtcdStatus(Struct, rename="camel"):
    """An etcd server's status. Ids remain strings, as the gateway sends them."""

    header: _Header
    version: str
    leader: str | None = None
    raft_term: int = 0
    raft_applied_index: int = 0
    is_learner: bool = False

    @property
    def is_leader(self) -> bool:
        return self.leader == self.header.member_id


class _Member(Struct, rename="camel"):
    id: str = field(name="ID")
    peer_urls: list[str] = field(name="peerURLs")
    name: str = ""  # Empty until the member has started once.
    is_learner: bool = False


class _Members(Struct):
    members: list[_Member]


async def read_status(etcd: EtcdClient) -> EtcdStatus:
    """Read an etcd server's status. This works without a majority."""
    return await etcd.call_as(EtcdStatus, "/v3/maintenance/status", {}, seconds=STATUS_SECONDS)


async def add_learner(etcd: EtcdClient, url: str) -> list[str]:
    """Add an empty etcd at `url` as a learner, and return all peer URLs.

    Any previous member at that URL is removed first. An etcd that lost its data but kept its old identity would violate
    Raft's guarantees.
    """
    member = await _find_member(etcd, url)
    if member is not None and (member.name or not member.is_learner):
        await remove_member(etcd, url)
        member = None
    if member is None:
        await etcd.call("/v3/cluster/member/add", {"peerURLs": [url], "isLearner": True})
    return [member.peer_urls[0] for member in await _list_members(etcd)]


async def promote_learner(etcd: EtcdClient, url: str, applied_index: int) -> None:
    """Promote a learner to a voter. Raises Unavailable if it lags, since some etcd versions check that poorly."""
    member = await _find_member(etcd, url)
    if member is None or not member.is_learner:
        return
    lag = (await read_status(etcd)).raft_applied_index - applied_index
    if lag > LEARNER_LAG_MAX:
        raise Unavailable(f"the learner is {lag} entries behind")
    await etcd.call("/v3/cluster/member/promote", {"ID": member.id})


async def remove_member(etcd: EtcdClient, url: str) -> None:
    """Remove a member. etcd refuses if the cluster would lose its majority."""
    member = await _find_member(etcd, url)
    if member is not None:
        await etcd.call("/v3/cluster/member/remove", {"ID": member.id})


async def _find_member(etcd: EtcdClient, url: str) -> _Member | None:
    # etcd reads the member list locally. A linearizable read first brings it up to date, or fails without a majority.
    await etcd.call("/v3/kv/range", {"key": b"/"}, seconds=3 * STATUS_SECONDS)
    return next((member for member in await _list_members(etcd) if url in member.peer_urls), None)


async def _list_members(etcd: EtcdClient) -> list[_Member]:
    return (await etcd.call_as(_Members, "/v3/cluster/member/list", {})).members


def connect_external(settings: Settings, endpoints: Sequence[str]) -> EtcdClient:
    try:
        tls = ssl.create_default_context(cafile=settings.etcd_ca)
        if settings.etcd_cert is not None:
            tls.load_cert_chain(settings.etcd_cert, settings.etcd_key, password="")
    except (OSError, ValueError) as error:
        raise Invalid(
            f"cannot load etcd.ca, etcd.cert or etcd.key: {error}", "use PEM files and a key without a passphrase"
        ) from None
    return EtcdClient(endpoints, tls)


async def check_external(settings: Settings, endpoints: Sequence[str]) -> str:
    """Return the first reachable endpoint's version. Raises Unavailable if there is none or it is unsafe."""
    failures = []
    with closing(connect_external(settings, endpoints)) as etcd:
        for endpoint in endpoints:
            try:
                version = (await read_status(etcd)).version
            except EtcdError as error:
                failures.append(f"{endpoint}: {error.detail}")
            else:
                program.check_version(version)
                return version
    raise Unavailable(f"cannot reach etcd: {'; '.join(failures)}", "check CORTEX_ETCD_ENDPOINTS and the certificates")
