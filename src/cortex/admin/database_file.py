"""Operations on the database as a whole: init, status, backup and reindex."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import apsw
from msgspec import Meta, structs

from cortex.admin import model_advice
from cortex.admin.backup_status import BackupStatus, read_backup_status
from cortex.base import resident, times
from cortex.base.result import Result
from cortex.base.system.files import measure_file
from cortex.base.version import __version__
from cortex.db import backup, migrate
from cortex.db.connect import Tx, query_integer
from cortex.errors import ClockAhead
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory.background import backlog
from cortex.memory.changes import derived_data
from cortex.memory.facts import counts
from cortex.memory.gate import gated
from cortex.memory.gate.filters import build_system_filters
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Unscrubbed
from cortex.memory.ops.review.files import count_waiting
from cortex.ops import code_files, fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Private, Remote, Request, Serving, Steps, Terminal, Tool, operation
from cortex.sessions.learned.status import LearningStatus, MessageLearning
from cortex.sessions.ops.activity.clients import list_clients
from cortex.sessions.ops.activity.model import ClientActivity
from cortex.sync.ops.hub.hub_status import HubStatus, read_device_status
from cortex.sync.ops.subscriptions.state import SubscriptionState
from cortex.sync.subscriptions.readers import Subscriber, list_subscribers
from cortex.trust.ops.verification import run_history
from cortex.trust.ops.verification.run_history import LastRun
from cortex.trust.ops.votes import policies
from cortex.trust.votes import checkpoint_signing as votes_signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.log import Log


class Initialized(Result, frozen=True, kw_only=True):
    """The paths of the database and its keys, and the public keys needed to verify the ledger and the vote ledger."""

    path: str
    key_path: str
    origin: str
    vkey: str
    votes_origin: str
    votes_vkey: str
    admin_key_path: Annotated[str, Meta(description="The key that sets trust and resolves disputes. Back it up.")]
    trust: Annotated[
        list[str], Meta(description="Lines for a verifier's trust file. Send them separately from exports.")
    ]
    admin_key: Annotated[
        Literal["plain", "locked", "absent"], Meta(description="The admin key's state on this machine.")
    ]
    project: str
    api_key: Annotated[
        str | None,
        Meta(description="An admin API key for `cortex serve`, shown once. Null if API keys already exist."),
    ]


class InitNode(Request[Initialized], frozen=True, kw_only=True):
    """Create the database and its keys."""


@operation(
    "node.init",
    effect="write",
    runs_on="machine",
    order="local",
    method="init",
    cli=(Cli("init"),),
    http=("POST /v1/init",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(secret=True),
)
async def init(ctx: Context, request: InitNode) -> Initialized:
    """Create the database and its keys (safe to run again).

    If the signing key is missing, a new one is created, and the ledger continues under a new origin (log name).
    """
    # Imported late to keep `status` fast.
    from cortex.trust.ops.agents import signing
    from cortex.trust.ops.people import api_keys
    from cortex.trust.votes import export

    await signing.ensure_log(ctx)
    at = ctx.now()
    state = await ctx.database.write(
        lambda tx: checkpoint_signing.ensure_log(tx, ctx.node_key, at=at, actor=ctx.caller.actor)
    )
    votes = await ctx.database.read(logs.require_log)
    trust = await ctx.database.read(lambda tx: export.build_trust_lines(tx, votes))
    admin = signing.get_admin_key_file(ctx.settings, votes.origin)
    return Initialized(
        path=str(ctx.database.path),
        key_path=str(ctx.node_key.path),
        origin=state.origin,
        vkey=state.vkey,
        votes_origin=votes.origin,
        votes_vkey=votes.vkey,
        admin_key_path=str(admin.path),
        trust=[
            *(f"log {vkey}" for vkey in await ctx.database.read(partial(_list_verifier_keys, key=ctx.node_key))),
            *trust,
        ],
        admin_key=admin.state,
        project=ctx.caller.project,
        api_key=await api_keys.create_first_key(ctx),
    )


def _list_verifier_keys(tx: Tx, key: NodeKey) -> list[str]:
    """List the verifier keys of the logs that this machine signs, active log first. Each restore adds a log."""
    rows: Any = tx.execute("SELECT origin, vkey FROM ledger_log ORDER BY active DESC, id DESC")
    return [vkey for origin, vkey in rows if vkey == key.vkey(origin)]


class VotesFigures(Result, frozen=True, kw_only=True):
    """Statistics of the vote ledger. If it currently accepts no votes, `closed` gives the reason."""

    origin: str
    entries: int
    votes: int
    agents: int
    last_entry_at: str
    takes_votes: bool
    closed: str | None


class Status(Result, frozen=True, kw_only=True):
    """Statistics of the database. Sizes are in bytes.

    `facts` counts unretracted facts, and `origins` the logs in the ledger. `embedder` is the model that computed the
    `vectors`, and `pending` counts the facts that have none yet. `trouble` is this process's last embedding error.
    `votes_log` is null before the first vote. `verified` has the last verification of each log. `suggestion` names a
    model that suits the facts better.
    """

    version: str
    sqlite: str
    path: str
    bytes: int
    log_bytes: int
    schema: int
    project: str
    facts: int
    revisions: int
    projects: int
    forgotten: int
    unscrubbed: Unscrubbed
    origin: str | None
    origins: int
    entries: int
    checkpoints: int
    last_entry_at: str | None
    embedder: str | None
    vectors: int
    pending: int
    trouble: str | None
    votes_log: VotesFigures | None
    verified: list[LastRun]
    current_facts: Annotated[int | None, Meta(description="The number of current facts; null on PostgreSQL.")] = None
    suggestion: str | None = None
    hub: HubStatus | None = None
    workspaces: list[code_files.WorkspaceFigures] = []
    backup: BackupStatus | None = None
    private_path: Annotated[str | None, Meta(description="The private database; shown only to its owner.")] = None
    private_facts: int | None = None
    current_private_facts: int | None = None
    kept_turns: Annotated[int | None, Meta(description="The kept conversations' turns, in all projects.")] = None
    private_pending: Annotated[int | None, Meta(description="The private facts and turns without a vector.")] = None
    learning: Annotated[LearningStatus | None, Meta(description="Shown only to the local owner.")] = None
    message_learning: MessageLearning | None = None
    clients: list[ClientActivity] = []
    last_activity_at: Annotated[str | None, Meta(description="The last change, or the last use by a client.")] = None
    review_waiting: Annotated[int, Meta(description="Items awaiting review in the current project.")] = 0
    review_pending: Annotated[int, Meta(description="Those of them that need a decision.")] = 0
    resident_pid: Annotated[int | None, Meta(description="The id of the resident process (command line only).")] = None
    subscriptions: list[SubscriptionState] = []
    subscribers: Annotated[list[Subscriber], Meta(description="Those who keep copies of projects.")] = []
    postgres: Annotated[str | None, Meta(description="PostgreSQL's version. `projects` then counts users.")] = None


class ReadStatus(Request[Status], frozen=True, kw_only=True):
    """Get the database's statistics."""


@operation(
    "node.status",
    effect="read",
    runs_on="machine",
    method="status",
    cli=(Cli("status"),),
    mcp=Tool("all", title="Show the memory's status"),
    http=("GET /v1/status",),
    private=Private(route="status"),
    remote=Remote(on_client="status"),
    terminal=Terminal(shows_target=True),
)
async def status(ctx: Context, request: ReadStatus) -> Status:
    """Show the clients, the facts and the last activity.

    Also shows the database's size and the state of ledgers in use. The counts cover all projects of one database. The
    command also says where the current project's facts go, and lists your connections.
    """
    figures = await read_figures(ctx)
    learning = None
    if await ctx.database.read(lambda tx: query_integer(tx, "SELECT count(*) FROM learn_day")):
        from cortex.sessions.learned.queue import open_queue  # most databases never learn in the background

        learning = await open_queue(ctx.database, ctx.settings).read_status()
    # A damaged timestamp must not break this command. `doctor` and `ledger verify` report it.
    waiting, pending = await count_waiting(ctx) if times.is_stored(figures.last_entry_at or "") else (0, 0)
    return structs.replace(figures, review_waiting=waiting, review_pending=pending, message_learning=learning)


async def read_figures(ctx: Context) -> Status:
    """Read the status without counting the review queue, which takes longer than all the rest."""

    def read(tx: Tx) -> Status:
        head = chain.find_active_log(tx)
        current = gated.count(tx, build_system_filters(None), as_of=compute_effective_now(tx, ctx.now()))
        return Status(
            version=__version__,
            sqlite=apsw.sqlite_lib_version(),
            path=str(ctx.database.path),
            bytes=measure_file(ctx.database.path),
            log_bytes=measure_file(Path(f"{ctx.database.path}-wal")),
            schema=migrate.read_version(tx),
            project=ctx.caller.project,
            **structs.asdict(counts.count(tx)),
            current_facts=current,
            origin=head.origin if head else None,
            last_entry_at=head.ts if head else None,
            embedder=backlog.find_stored_embedder(tx),
            vectors=query_integer(tx, "SELECT count(*) FROM vector"),
            pending=ctx.semantic_index.count_pending(tx),
            trouble=ctx.semantic_index.trouble,
            votes_log=_read_votes_figures(tx, ctx),
            verified=run_history.list_last_runs(tx),
            hub=read_device_status(tx, ctx),
            suggestion=model_advice.suggest_multilingual(tx, ctx),
            workspaces=code_files.measure_workspaces(ctx.settings),
            backup=read_backup_status(ctx.settings),
            subscriptions=_list_subscriptions(tx, ctx),
            subscribers=list_subscribers(tx),
            resident_pid=resident.find_pid(ctx.settings.home) if ctx.caller.face == "cli" else None,
        )

    figures = await ctx.database.read(read)
    clients = [] if ctx.settings.is_private_file else await asyncio.to_thread(list_clients, ctx.settings)
    # The ledger's first entry only starts the log, so it does not count as activity.
    changed_at = figures.last_entry_at if figures.revisions or figures.forgotten else None
    last = max(filter(None, [changed_at, *(client.last_used_at for client in clients)]), default=None)
    return structs.replace(figures, clients=clients, last_activity_at=last)


def _list_subscriptions(tx: Tx, ctx: Context) -> list[SubscriptionState]:
    has_copies = query_integer(tx, "SELECT EXISTS (SELECT 1 FROM subscribed_fact)")
    if not (has_copies or ctx.settings.subscriptions_folder.exists()):
        return []
    from cortex.sync.ops.subscriptions.records import list_states  # most databases have no subscription

    return list_states(tx, ctx.settings)


def _read_votes_figures(tx: Tx, ctx: Context) -> VotesFigures | None:
    log = logs.read_state(tx)
    if log is None:
        return None
    closed = _explain_votes_closed(tx, ctx, log)
    return VotesFigures(
        origin=log.origin,
        entries=log.size,
        votes=log.votes,
        agents=query_integer(tx, "SELECT count(*) FROM vote_agent"),
        last_entry_at=log.ts,
        takes_votes=closed is None,
        closed=closed,
    )


def _explain_votes_closed(tx: Tx, ctx: Context, log: Log) -> str | None:
    """Return the reason why the vote ledger accepts no votes, or None if it accepts them."""
    if votes_signing.read_checkpoint_state(tx).restored:
        return "the database was restored from a backup: run `cortex vote-ledger init` to record that"
    # Check that the key exists first, because a read must not create one.
    if not ctx.node_key.exists() or ctx.node_key.vkey(log.origin) != log.vkey:
        return f"{ctx.node_key.path} is not its signing key: run `cortex doctor` for details"
    if not times.is_stored(log.ts):
        return "its last event has an invalid time: run `cortex vote-ledger verify` for details"
    try:
        policies.check_jump(log, ctx.now())
    except ClockAhead as error:
        from cortex.trust.ops.votes.quiet_month import can_confirm  # imported late to keep `status` fast

        if not can_confirm(tx, ctx.settings, log, ctx.now()):
            return f"{error.message}: {error.hint}"
    return None


class BackedUp(Result, frozen=True, kw_only=True):
    """A backup that was verified after writing. It does not contain the signing key."""

    path: str
    bytes: int
    workspace_errors: Annotated[list[str], Meta(description="Errors of the workspaces that were left out.")] = []
    private_error: Annotated[str | None, Meta(description="The reason if the private database was left out.")] = None
    note: Annotated[str | None, Meta(description="Set if the backup holds only private facts.")] = None
    restore_error: Annotated[str | None, Meta(description="The reason if a restore may refuse this backup.")] = None

    @property
    def exit_code(self) -> int:
        """1 if a workspace or the private database was left out, or if the backup failed verification."""
        return 1 if self.workspace_errors or self.private_error or self.restore_error else 0


class Backup(Request[BackedUp], frozen=True, kw_only=True):
    """Back up the database."""

    target: Annotated[fields.NewPath, Meta(description="The file to create. It must not exist yet.")]


@operation(
    "node.backup",
    effect="read",
    runs_on="machine",
    method="backup",
    cli=(Cli("backup [TARGET]"),),
    http=("POST /v1/backup",),
    access=Access(scope="admin", allows_tokens=False),
    serving=Serving(heavy=True),
    steps=Steps(following="none"),
    remote=Remote(on_client="backup"),
)
async def make_backup(ctx: Context, request: Backup) -> BackedUp:
    """Back up the database and verify the copy.

    The database can stay in use. The backup does not contain the signing key.
    """
    from cortex.trust.ops.verification.restorable import find_restore_error  # imported late to keep `status` fast

    result = await ctx.database.read(lambda tx: _write_backup(tx, Path(request.target), ctx))
    has_private = ctx.caller.grant.key is None and result.private_error is None
    error = await find_restore_error(ctx.settings, ctx.progress, with_private=has_private)
    return structs.replace(result, restore_error=error)


def _write_backup(tx: Tx, target: Path, ctx: Context) -> BackedUp:
    from cortex.admin.private_backups import pack_personal_files, refuse_plain_backup
    from cortex.settings import kept_copies  # imported late to keep `status` fast

    if ctx.caller.grant.key is None:  # The passphrase of a server is not that of its callers.
        refuse_plain_backup(ctx.settings)
    began_at = times.now()
    errors: list[str] = []
    private_error = None

    def add_attachments(copy: Tx) -> None:
        nonlocal private_error
        code_files.add_work_files(ctx.settings, errors, copy)
        if ctx.caller.grant.key is None:  # An API key never gets the private database.
            private_error = pack_personal_files(ctx.settings, copy)

    backup.copy_to(tx, target, add_attachments)
    if ctx.caller.grant.key is None:  # A server deletes its copy after sending it.
        kept_copies.record_backup(ctx.settings, str(target.absolute()), began_at)
    return BackedUp(
        path=str(target.absolute()), bytes=measure_file(target), workspace_errors=errors, private_error=private_error
    )


class Reindexed(Result, frozen=True, kw_only=True):
    """The number of revisions that were indexed, and the number of facts waiting to be embedded."""

    revisions: int
    pending: int


class Reindex(Request[Reindexed], frozen=True, kw_only=True):
    """Rebuild the search indexes."""


@operation(
    "node.reindex",
    effect="write",
    runs_on="machine",
    order="local",
    file="needed",
    method="reindex",
    cli=(Cli("reindex"),),
    http=("POST /v1/reindex",),
    access=Access(scope="admin"),
    serving=Serving(heavy=True, slow=True),
    private=Private(route="both"),
)
async def reindex(ctx: Context, request: Reindex) -> Reindexed:
    """Rebuild the search indexes and the entity graph.

    Existing embeddings are reused. To recompute them, run `cortex embed --anew`.
    """
    revisions = await ctx.database.write(derived_data.rebuild)
    await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await ctx.semantic_index.link_backlog()
    return Reindexed(revisions=revisions, pending=await ctx.database.read(ctx.semantic_index.count_pending))
