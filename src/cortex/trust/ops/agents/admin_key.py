"""Operations on the admin key of the vote ledger: show, lock, unlock and rotate it."""

import asyncio
from typing import Annotated, Any

from msgspec import Meta

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.errors import Forbidden
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.ops.operation import Access, Cli, Request, Steps, operation
from cortex.trust.ops.agents import key_rotation, signing
from cortex.trust.votes import events
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import AdminRotated
from cortex.trust.votes.keys.admin_key import AdminKeyFile
from cortex.trust.votes.keys.keyring import make_signer, sign
from cortex.trust.votes.log import Log


class AdminStatus(Result, frozen=True, kw_only=True):
    """The admin key of the vote ledger, and the local file that holds the private key."""

    origin: str
    admin: Annotated[str, Meta(description="The public admin key, as recorded in the log.")]
    path: str
    state: Annotated[str, Meta(description="absent, plain, or locked with a passphrase.")]
    public: Annotated[str | None, Meta(description="The public key of the key file; null if it is locked.")]
    in_force: Annotated[bool | None, Meta(description="Whether the file holds the log's admin key; null if unknown.")]
    rotating: Annotated[bool, Meta(description="Whether a rotation was started but not finished.")]
    kept: Annotated[
        str | None,
        Meta(description="Path of an older key file that holds the log's admin key; used automatically."),
    ] = None


class ShowAdmin(Request[AdminStatus], frozen=True, kw_only=True):
    """Show where the admin key is."""


@operation(
    "admin.show",
    effect="read",
    runs_on="server",
    method="show_admin",
    cli=(Cli("admin show"),),
    http=("GET /v1/vote-ledger/admin",),
    access=Access(scope="admin"),
    steps=Steps(following="none"),
)
async def show(ctx: Context, request: ShowAdmin) -> AdminStatus:
    """Show the admin key's file and status.

    Reports whether the file is locked, and whether it holds the log's current admin key. A locked key is opened only if
    its passphrase is set.
    """
    log = await ctx.database.read(logs.require_log)
    return await asyncio.to_thread(_read_status, ctx, log, signing.get_admin_key_file(ctx.settings, log.origin))


def _read_status(ctx: Context, log: Log, file: AdminKeyFile) -> AdminStatus:
    state = file.state
    passphrase = ctx.settings.admin_passphrase
    secret = None if passphrase is None else str(passphrase)
    public = old_key = None
    if state == "plain" or (state == "locked" and secret is not None):
        public = file.open(secret).public
        old_key = None if public == log.admin else file.find_old_key(log.admin, secret)
    return AdminStatus(
        origin=log.origin,
        admin=log.admin.hex(),
        path=str(file.path),
        state=state,
        public=None if public is None else public.hex(),
        in_force=None if public is None else public == log.admin,
        rotating=key_rotation.has_next_key(file.path),
        kept=None if old_key is None else str(old_key[0]),
    )


class LockAdmin(Request[AdminStatus], frozen=True, kw_only=True):
    """Lock the admin key with a passphrase."""


# The order is `local` because this changes a file on this machine, not the log.
@operation(
    "admin.lock",
    effect="write",
    runs_on="server_machine",
    order="local",
    file="needed",
    method="lock_admin",
    cli=(Cli("admin lock"),),
    access=Access(scope="admin"),
)
async def lock(ctx: Context, request: LockAdmin) -> AdminStatus:
    """Lock the admin key with a passphrase.

    Set the passphrase in CORTEX_ADMIN_PASSPHRASE (the setting admin.passphrase). Every command that uses the admin key
    then needs it too.
    """
    return await _set_locked(ctx, locked=True)


class UnlockAdmin(Request[AdminStatus], frozen=True, kw_only=True):
    """Remove the passphrase from the admin key."""


@operation(
    "admin.unlock",
    effect="write",
    runs_on="server_machine",
    order="local",
    file="needed",
    method="unlock_admin",
    cli=(Cli("admin unlock"),),
    access=Access(scope="admin"),
)
async def unlock(ctx: Context, request: UnlockAdmin) -> AdminStatus:
    """Remove the passphrase from the admin key.

    Set CORTEX_ADMIN_PASSPHRASE to the current passphrase.
    """
    return await _set_locked(ctx, locked=False)


async def _set_locked(ctx: Context, *, locked: bool) -> AdminStatus:
    log = await ctx.database.read(logs.require_log)
    file = signing.get_admin_key_file(ctx.settings, log.origin)
    signing.require_admin_key_file(file)
    passphrase = ctx.settings.admin_passphrase
    # No passphrase is needed if the key is already in the requested state. `lock` or `unlock` just reports that.
    if passphrase is None and file.state == ("plain" if locked else "locked"):
        raise Forbidden("the passphrase is missing", "set CORTEX_ADMIN_PASSPHRASE")
    async with key_rotation.lock_rotation(file.path):
        await key_rotation.finish_admin(ctx, file)
        await asyncio.to_thread(file.lock if locked else file.unlock, "" if passphrase is None else str(passphrase))
    log = await ctx.database.read(logs.require_log)
    return await asyncio.to_thread(_read_status, ctx, log, file)


class AdminChange(Result, frozen=True, kw_only=True):
    """The new admin key, and the entry of the vote ledger that records it."""

    admin: str
    path: str
    entry: int
    hash: str
    at: str
    origin: str


class RotateAdmin(Request[AdminChange], frozen=True, kw_only=True):
    """Replace the admin key with a new one."""


@operation(
    "admin.rotate",
    effect="write",
    runs_on="server_machine",
    order="consensus",
    file="needed",
    method="rotate_admin",
    cli=(Cli("admin rotate"),),
    access=Access(scope="admin"),
)
async def rotate(ctx: Context, request: RotateAdmin) -> AdminChange:
    """Replace the admin key with a new one.

    Both keys sign the change. The old key is kept next to the new one, because older backups need it. If a rotation is
    interrupted, run this again to finish it.
    """
    log = await ctx.database.read(logs.require_log)
    file = signing.get_admin_key_file(ctx.settings, log.origin)
    signing.require_admin_key_file(file)  # avoid creating a lock file for a missing key
    async with key_rotation.lock_rotation(file.path):
        if await key_rotation.finish_admin(ctx, file):
            return await ctx.database.read(lambda tx: _read_last_rotation(tx, file))
        return await _rotate(ctx, file)


async def _rotate(ctx: Context, file: AdminKeyFile) -> AdminChange:
    log = await ctx.database.read(logs.require_log)
    secret = key_rotation.get_passphrase(ctx, file)
    old = await asyncio.to_thread(signing.read_admin_key, ctx, log)
    new = make_signer(await asyncio.to_thread(file.prepare_next, secret), "agent", file.path)
    at = ctx.now()
    event = AdminRotated(at=at, id=ctx.new_id(), key=old.public, log=log.origin, new=new.public, v=events.VERSION)
    command = EventsOrdered(at=at, events=(sign(event, old, new),))

    def build_response(tx: Tx, applied: list[Applied]) -> AdminChange:
        return _read_last_rotation(tx, file)

    change = await ctx.journal.commit_events(lambda tx: Proposal(command, build_response))
    await asyncio.to_thread(key_rotation.activate_next_admin_key, file)
    return change


def _read_last_rotation(tx: Tx, file: AdminKeyFile) -> AdminChange:
    log = logs.require_log(tx)
    row: Any = tx.execute(
        "SELECT l.id - 1, l.hash, l.timestamp FROM vote_key AS k JOIN vote_ledger AS l ON l.id = k.from_idx + 1"
        " WHERE k.public = ?",
        (log.admin,),
    ).fetchone()
    return AdminChange(
        admin=log.admin.hex(), path=str(file.path), entry=row[0], hash=row[1].hex(), at=row[2], origin=log.origin
    )
