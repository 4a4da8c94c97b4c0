"""Operations on the file itself: init, status, doctor, backup, rebuilding the index."""

import asyncio
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import apsw
from msgspec import Meta, Struct, structs

from cortex.base import resident, times
from cortex.base.system.files import stat_or_none
from cortex.base.version import __version__
from cortex.db import backup, migrate
from cortex.db.connect import Tx, integer
from cortex.errors import ClockAhead
from cortex.ledger import chain, checkpoint_signing
from cortex.ledger.node_key import NodeKey
from cortex.memory import counts
from cortex.memory.background import backlog
from cortex.memory.changes import derived_data
from cortex.ops import fields
from cortex.ops.activity.clients import list_clients
from cortex.ops.activity.model import ClientActivity
from cortex.ops.context import Context
from cortex.ops.node import model_advice
from cortex.ops.node.backup_status import BackupStatus, read_backup_status
from cortex.ops.node.private_backups import pack_private_file
from cortex.ops.node_state import code_files
from cortex.ops.operation import Cli, Request, Tool, operation
from cortex.ops.review.files import count_waiting
from cortex.ops.sync.hub_status import HubStatus, read_device_status
from cortex.ops.verification import run_history
from cortex.ops.verification.run_history import LastRun
from cortex.ops.votes import policies
from cortex.votes import checkpoint_signing as votes_signing
from cortex.votes import log as logs
from cortex.votes.log import Log


class Initialized(Struct, frozen=True, kw_only=True):
    """Where the file and its keys are, and what a verifier needs to trust the logs of facts and of votes."""

    path: str
    key_path: str
    origin: str
    vkey: str
    votes_origin: str
    votes_vkey: str
    admin_key_path: Annotated[str, Meta(description="The key that gives trust and resolves; keep a copy of it safe.")]
    trust: Annotated[list[str], Meta(description="The lines for a verifier's trust file; hand them over apart.")]
    admin_key: Annotated[Literal["plain", "locked", "absent"], Meta(description="How it is on this machine.")]
    project: str
    api_key: Annotated[
        str | None,
        Meta(description="A key with every scope, for `cortex serve`: shown once. Null where there are keys."),
    ]


class InitNode(Request[Initialized], frozen=True, kw_only=True):
    """Create the file and its keys."""


@operation(
    "node.init",
    effect="write",
    order="local",
    method="init",
    cli=(Cli("init"),),
    http=("POST /v1/init",),
    scope="admin",
    secret=True,
)
async def init(ctx: Context, request: InitNode) -> Initialized:
    """Create the file, its ledgers and their keys; where they are there, nothing changes.

    Where the key is missing a new one is made, and the ledger goes on with it under a new origin.
    """
    # Imported here, so that `status` does not wait for them.
    from cortex.ops.agents import signing
    from cortex.ops.node import api_keys
    from cortex.votes import export

    await signing.ensure_log(ctx)
    at = ctx.now()
    state = await ctx.database.write(
        lambda tx: checkpoint_signing.ensure_log(tx, ctx.node_key, at=at, actor=ctx.caller.actor)
    )
    votes = await ctx.database.read(logs.require_log)
    trust = await ctx.database.read(lambda tx: export.trust_lines(tx, votes))
    admin = signing.admin_file(ctx.settings, votes.origin)
    return Initialized(
        path=str(ctx.database.path),
        key_path=str(ctx.node_key.path),
        origin=state.origin,
        vkey=state.vkey,
        votes_origin=votes.origin,
        votes_vkey=votes.vkey,
        admin_key_path=str(admin.path),
        trust=[*(f"log {vkey}" for vkey in await ctx.database.read(partial(_vkeys, key=ctx.node_key))), *trust],
        admin_key=admin.state,
        project=ctx.caller.project,
        api_key=await api_keys.create_first_key(ctx),
    )


def _vkeys(tx: Tx, key: NodeKey) -> list[str]:
    """The keys of the transactions logs that this machine signs, the active one first: each restore begins one."""
    rows: Any = tx.execute("SELECT origin, vkey FROM ledger_log ORDER BY active DESC, id DESC")
    return [vkey for origin, vkey in rows if vkey == key.vkey(origin)]


class VotesFigures(Struct, frozen=True, kw_only=True):
    """Figures of the votes log. `closed` is why it takes no votes now, where it takes none."""

    origin: str
    entries: int
    votes: int
    agents: int
    last_entry_at: str
    takes_votes: bool
    closed: str | None


class Status(Struct, frozen=True, kw_only=True):
    """Figures of the file. Sizes in bytes; `facts` counts those that are believed, `origins` the logs of the ledger.

    `embedder` made the `vectors`; `pending` facts have none yet. `trouble` is what last kept this process from it.
    `votes_log` is null before the first vote, `verified` the last verification of each log. `suggestion` names a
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
    unscrubbed: int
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
    suggestion: str | None = None
    hub: HubStatus | None = None
    workspaces: list[code_files.WorkspaceFigures] = []
    backup: BackupStatus | None = None
    private_path: Annotated[str | None, Meta(description="The private file; only its owner is told.")] = None
    private_facts: int | None = None
    clients: list[ClientActivity] = []
    last_activity_at: Annotated[str | None, Meta(description="The last change, or the last use by a client.")] = None
    review_waiting: Annotated[int, Meta(description="Items of the current project that wait for review.")] = 0
    resident_pid: Annotated[int | None, Meta(description="The id of the resident process; command line only.")] = None


class ReadStatus(Request[Status], frozen=True, kw_only=True):
    """Read the file's figures."""


@operation(
    "node.status",
    effect="read",
    order="local",
    method="status",
    cli=(Cli("status"),),
    mcp=Tool("all", title="Status of the memory"),
    http=("GET /v1/status",),
)
async def status(ctx: Context, request: ReadStatus) -> Status:
    """Show the clients, the facts and the last activity.

    Then the sizes of the file and the state of the ledger.
    """
    figures = await read_figures(ctx)
    # A damaged time is for `doctor` and `ledger verify` to report, and must not break this command.
    waiting = await count_waiting(ctx) if times.is_stored(figures.last_entry_at or "") else 0
    return structs.replace(figures, review_waiting=waiting)


async def read_figures(ctx: Context) -> Status:
    """Read the status without counting the review queue, which takes longer than all the rest."""

    def read(tx: Tx) -> Status:
        head = chain.active_log(tx)
        return Status(
            version=__version__,
            sqlite=apsw.sqlite_lib_version(),
            path=str(ctx.database.path),
            bytes=_bytes(ctx.database.path),
            log_bytes=_bytes(Path(f"{ctx.database.path}-wal")),
            schema=migrate.version(tx),
            project=ctx.caller.project,
            **structs.asdict(counts.count(tx)),
            origin=head.origin if head else None,
            last_entry_at=head.ts if head else None,
            embedder=backlog.embedder_of_vectors(tx),
            vectors=integer(tx, "SELECT count(*) FROM vector"),
            pending=ctx.semantic_index.waiting(tx),
            trouble=ctx.semantic_index.trouble,
            votes_log=_votes_log(tx, ctx),
            verified=run_history.last_runs(tx),
            hub=read_device_status(tx, ctx),
            suggestion=model_advice.suggest_multilingual(tx, ctx),
            workspaces=code_files.measure_workspaces(ctx.settings),
            backup=read_backup_status(ctx.settings),
            resident_pid=resident.find_pid(ctx.settings.home) if ctx.caller.face == "cli" else None,
        )

    figures = await ctx.database.read(read)
    clients = [] if ctx.settings.is_private_file else await asyncio.to_thread(list_clients, ctx.settings)
    # The ledger's first entry is no activity: it only begins the log.
    changed_at = figures.last_entry_at if figures.revisions or figures.forgotten else None
    last = max(filter(None, [changed_at, *(client.last_used_at for client in clients)]), default=None)
    return structs.replace(figures, clients=clients, last_activity_at=last)


def _votes_log(tx: Tx, ctx: Context) -> VotesFigures | None:
    log = logs.state(tx)
    if log is None:
        return None
    closed = _closed(tx, ctx, log)
    return VotesFigures(
        origin=log.origin,
        entries=log.size,
        votes=log.votes,
        agents=integer(tx, "SELECT count(*) FROM vote_agent"),
        last_entry_at=log.ts,
        takes_votes=closed is None,
        closed=closed,
    )


def _closed(tx: Tx, ctx: Context, log: Log) -> str | None:
    """Why the votes log takes no votes; None where it takes them."""
    if votes_signing.checkpoint_state(tx).restored:
        return "the file was put back from a backup, which `cortex vote-ledger init` says in the log"
    # Asked for only where it is: a read makes no key.
    if not ctx.node_key.exists() or ctx.node_key.vkey(log.origin) != log.vkey:
        return f"{ctx.node_key.path} is not the key that signs it: `cortex doctor` says more"
    if not times.is_stored(log.ts):
        return "the time of its last event is none: `cortex vote-ledger verify` says more"
    try:
        policies.check_jump(log, ctx.now())
    except ClockAhead as error:
        return f"{error.message}: {error.hint}"
    return None


def _bytes(path: Path) -> int:
    at = stat_or_none(path)
    return 0 if at is None else at.st_size


class BackedUp(Struct, frozen=True, kw_only=True):
    """A copy that was checked after it was written. The signing key is not in it."""

    path: str
    bytes: int
    workspace_errors: Annotated[list[str], Meta(description="Why workspaces were left out.")] = []
    private_error: Annotated[str | None, Meta(description="Why the private file was left out.")] = None

    @property
    def exit_code(self) -> int:
        """1 when a workspace or the private file was left out."""
        return 1 if self.workspace_errors or self.private_error else 0


class Backup(Request[BackedUp], frozen=True, kw_only=True):
    """Copy the file."""

    target: Annotated[fields.NewPath, Meta(description="File to make; must not exist yet.")]


@operation(
    "node.backup",
    effect="read",
    order="local",
    method="backup",
    cli=(Cli("backup [TARGET]"),),
    http=("POST /v1/backup",),
    scope="admin",
    heavy=True,
)
async def make_backup(ctx: Context, request: Backup) -> BackedUp:
    """Copy the file while it is in use, and check the copy. The signing key is not part of it."""
    return await ctx.database.read(lambda tx: _copy(tx, Path(request.target), ctx))


def _copy(tx: Tx, target: Path, ctx: Context) -> BackedUp:
    errors: list[str] = []
    private_error = None

    def extend(copy: Tx) -> None:
        nonlocal private_error
        code_files.add_work_files(ctx.settings, errors, copy)
        if ctx.caller.grant.key is None:  # an API key never gets the private file
            private_error = pack_private_file(ctx.settings.private_db, copy, ctx.settings.busy_timeout_ms)

    backup.copy_to(tx, target, extend)
    return BackedUp(
        path=str(target.absolute()), bytes=_bytes(target), workspace_errors=errors, private_error=private_error
    )


class Reindexed(Struct, frozen=True, kw_only=True):
    """How many revisions the indexes were made from, and how many facts are to be embedded."""

    revisions: int
    pending: int


class Reindex(Request[Reindexed], frozen=True, kw_only=True):
    """Make the indexes anew."""


@operation(
    "node.reindex",
    effect="write",
    order="local",
    file="needed",
    method="reindex",
    cli=(Cli("reindex"),),
    http=("POST /v1/reindex",),
    scope="admin",
    heavy=True,
    slow=True,
)
async def reindex(ctx: Context, request: Reindex) -> Reindexed:
    """Make everything that is derived from the facts anew: the text index, windows, segments of vectors, the graph.

    Vectors themselves stay: `cortex embed --anew` makes them anew.
    """
    revisions = await ctx.database.write(derived_data.rebuild)
    await asyncio.to_thread(ctx.semantic_index.drop_sidecars)
    await ctx.semantic_index.link_backlog()
    return Reindexed(revisions=revisions, pending=await ctx.database.read(ctx.semantic_index.waiting))
