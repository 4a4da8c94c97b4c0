"""The operations that create a cluster and let nodes join and leave it."""

from typing import Annotated, Protocol

from msgspec import Meta

from cortex.db.connect import query_value
from cortex.errors import Conflict, Invalid
from cortex.ops.context import Context
from cortex.ops.fields import KeyPath, pattern
from cortex.ops.operation import Access, Cli, Request, Serving, operation
from cortex.settings.connections import refuse_replication
from cortex.sync.state.cluster import ClusterStatus, JoinToken, MembershipChange

TOKEN_SECONDS = 86_400
TOKEN_SECONDS_MAX = 30 * 86_400
PEERS_MAX = 7

_Name = Annotated[str, pattern(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", "1 to 63 letters, digits, dots, dashes and '_'")]
_Host = Annotated[
    str, pattern(r"(?:[A-Za-z0-9][A-Za-z0-9.-]{0,252}|[0-9A-Fa-f:]{2,45})", "a host name or an address, without a port")
]
_Port = Annotated[int, Meta(ge=1, le=65_535)]
NodeId = Annotated[_Name | None, Meta(description="This node's name in the cluster. Default: a random name.")]
Region = Annotated[_Name | None, Meta(description="A label for where this node runs, shown in the status.")]
MemberPort = Annotated[_Port | None, Meta(description="The port for other members. Default: 8485, or a free port.")]
EtcdPort = Annotated[_Port | None, Meta(description="The port for etcd's peers. Default: 8486, or a free port.")]
TokenSeconds = Annotated[int, Meta(description="Seconds until the token expires.", ge=1, le=TOKEN_SECONDS_MAX)]


class InitCluster(Request[JoinToken], frozen=True, kw_only=True):
    """Create a cluster."""

    node_id: NodeId = None
    size: Annotated[int, Meta(description="Number of initial members: 1, 3 or 5.")] = 3
    advertise: Annotated[
        _Host | None, Meta(description="This node's address for other members. Default: serve.host.")
    ] = None
    region: Region = None
    member_port: MemberPort = None
    etcd_port: EtcdPort = None
    ttl: TokenSeconds = TOKEN_SECONDS
    ca_cert: Annotated[KeyPath | None, Meta(description="Your own CA certificate (PEM), to sign the cluster's CA.")] = (
        None
    )
    ca_key: Annotated[KeyPath | None, Meta(description="That CA's private key. It is used once and not copied.")] = None

    def check(self) -> None:
        if self.size not in {1, 3, 5}:
            hint = "pass 1, 3 or 5; to share facts between two nodes without etcd, use `cortex hub set`"
            raise Invalid(f"a cluster cannot start with {self.size} members", hint)
        if (self.ca_cert is None) != (self.ca_key is None):
            raise Invalid(
                "a certificate authority needs both a certificate and its key", "pass both --ca-cert and --ca-key"
            )


class CreateJoinToken(Request[JoinToken], frozen=True, kw_only=True):
    """Create a join token."""

    ttl: TokenSeconds = TOKEN_SECONDS


class JoinCluster(Request[MembershipChange], frozen=True, kw_only=True):
    """Join a cluster."""

    node_id: NodeId = None
    peers: Annotated[
        list[Annotated[str, Meta(min_length=1, max_length=1_000)]],
        Meta(description="HOST:PORT of a member. The join waits until that member is running.", max_length=PEERS_MAX),
    ] = []
    token: Annotated[str | None, Meta(description="The join token. Default: CORTEX_CLUSTER_TOKEN.")] = None
    advertise: Annotated[
        _Host | None,
        Meta(description="This node's address for other members. Default: the local address used to reach them."),
    ] = None
    region: Region = None
    member_port: MemberPort = None
    etcd_port: EtcdPort = None
    discard_votes: Annotated[bool, Meta(description="Replace this database's votes and agents with the cluster's.")] = (
        False
    )


class LeaveCluster(Request[MembershipChange], frozen=True, kw_only=True):
    """Leave a cluster, or remove a member."""

    node_id: Annotated[_Name | None, Meta(description="The member to remove. Default: this node.")] = None
    force: Annotated[
        bool, Meta(description="Leave without the other members' consent, if the cluster has lost its majority.")
    ] = False


class MembershipCommands(Protocol):
    """The interface to the membership commands. A higher layer implements it."""

    async def init_cluster(self, ctx: Context, request: InitCluster) -> JoinToken: ...

    def create_token(self, ctx: Context, request: CreateJoinToken) -> JoinToken: ...

    async def join_cluster(self, ctx: Context, request: JoinCluster, token_text: str) -> MembershipChange: ...

    async def leave_cluster(self, ctx: Context, request: LeaveCluster) -> MembershipChange: ...

    async def fetch_status(self, ctx: Context, stored: ClusterStatus) -> ClusterStatus: ...


def _check_settings(ctx: Context, action: str) -> None:
    refuse_replication(ctx.settings, action)
    if ctx.settings.serve_public_url is not None:
        raise Conflict(
            f"cannot {action} while serve.public_url is set: members do not share sign-ins or the removal of a person",
            "unset serve.public_url and use API keys, or keep a single server",
        )


def load_commands(ctx: Context) -> MembershipCommands:
    commands: MembershipCommands = ctx.load_membership()
    return commands


@operation(
    "cluster.init",
    effect="write",
    runs_on="machine",
    order="local",
    method="cluster_init",
    cli=(Cli("cluster init"),),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(secret=True),
)
async def init_cluster(ctx: Context, request: InitCluster) -> JoinToken:
    """Create a cluster and print the token for its first members.

    The facts, votes, agents and API keys in this database become the cluster's.
    """
    _check_settings(ctx, "create a cluster")
    return await load_commands(ctx).init_cluster(ctx, request)


@operation(
    "cluster.token",
    effect="write",
    runs_on="server_machine",
    order="local",
    method="cluster_token",
    file="needed",
    cli=(Cli("cluster token"),),
    http=("POST /v1/cluster/token",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(secret=True),
)
async def create_token(ctx: Context, request: CreateJoinToken) -> JoinToken:
    """Create a token that lets one node join the cluster."""
    await _require_member(ctx)
    return load_commands(ctx).create_token(ctx, request)


@operation(
    "cluster.join",
    effect="write",
    runs_on="machine",
    order="local",
    method="cluster_join",
    cli=(Cli("cluster join"),),
    http=("POST /v1/cluster/join",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def join_cluster(ctx: Context, request: JoinCluster) -> MembershipChange:
    """Make this node a member of a cluster.

    Its facts and API keys are merged with the cluster's.
    """
    _check_settings(ctx, "join a cluster")
    token = request.token or ctx.settings.cluster_token
    if not token:
        member = request.peers[0][:80] if request.peers else "a member"
        raise Invalid(
            "joining needs a token",
            f"run `cortex cluster token` on {member} (`cortex cluster init` if it has no cluster yet), and pass the "
            "token as --token or CORTEX_CLUSTER_TOKEN",
        )
    return await load_commands(ctx).join_cluster(ctx, request, token)


@operation(
    "cluster.leave",
    effect="write",
    runs_on="server_machine",
    order="local",
    method="cluster_leave",
    cli=(Cli("cluster leave [NODE_ID]", also=("node_id",)),),
    http=("POST /v1/cluster/leave",),
    file="needed",
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(slow=True),
)
async def leave_cluster(ctx: Context, request: LeaveCluster) -> MembershipChange:
    """Remove this node, or another member, from the cluster.

    A node that leaves keeps its facts and votes, and continues as a standalone server.
    """
    await _require_member(ctx)
    return await load_commands(ctx).leave_cluster(ctx, request)


async def _require_member(ctx: Context) -> None:
    cluster = await ctx.database.read(lambda tx: query_value(tx, "SELECT cluster FROM member"))
    if cluster is None and not ctx.settings.roster_path.exists():
        raise Conflict("this node is not in a cluster", "`cortex cluster init` creates one and prints its token")
