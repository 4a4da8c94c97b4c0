"""On-demand sync for other processes on a member's database, to pull a fact, confirm a `forget` or compare."""

from functools import cache

from cortex.db.connect import query_value
from cortex.ops.context import Context
from cortex.sync.rounds.loop import SyncLoop
from cortex.sync.rounds.peer import Peer


def open_side_loop[Loop: SyncLoop](ctx: Context, loop_type: type[Loop]) -> Loop:
    """Return a sync loop for on-demand use. It is never started: the server sends this process's writes."""

    @cache
    def list_peers() -> list[Peer]:
        # Imported here because most commands need no peer and should not load cryptography.
        from cortex.sync.membership.folder import MemberFolder

        folder = MemberFolder(ctx.settings)
        own_id = folder.read_own_id()
        tls = folder.make_ssl_context(server=False)
        others = [member for member in folder.read_roster().members if member.id != own_id]
        return [Peer(member.node, f"https://{member.address}", tls) for member in others]

    node = ctx.database.try_read_now(lambda tx: query_value(tx, "SELECT node FROM member"))
    return loop_type(ctx, str(node or "member"), list_peers)
