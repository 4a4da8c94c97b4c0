"""Access to the admin key that signs events, and creation of the vote ledger."""

import asyncio

from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.errors import Conflict, CortexError, Forbidden, KeyNotValid, Unavailable
from cortex.ledger import chain, checkpoint_signing, verified_state
from cortex.ops import clock_check
from cortex.ops.context import Context
from cortex.ops.journal import EventsOrdered, Proposal
from cortex.settings import Settings
from cortex.trust.votes import events, policy
from cortex.trust.votes import log as logs
from cortex.trust.votes.apply import Applied
from cortex.trust.votes.events import AgentRegistered, Genesis, Signed
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile, read_origin
from cortex.trust.votes.keys.keyring import EventSigner, make_signer, sign
from cortex.trust.votes.log import Log

# How often to try creating the vote ledger when other processes are creating it at the same time.
BEGIN_ATTEMPTS_MAX = 100


def get_admin_key_file(settings: Settings, origin: str) -> AdminKeyFile:
    return AdminKeyFile(settings.admin_key or agent_keys.get_admin_path(settings.home, origin), origin)


def read_admin_key(ctx: Context, log: Log) -> EventSigner:
    """Return the log's admin key, from its usual file or from a file left by a rotation (see the key's `path`).

    Raises Forbidden if the key is missing, or locked without a passphrase.
    """
    file = get_admin_key_file(ctx.settings, log.origin)
    require_admin_key_file(file)
    return _open_matching_key(file, ctx.settings, log)


def require_admin_key_file(file: AdminKeyFile) -> None:
    if file.state == "absent":
        raise Forbidden(
            f"the admin key of this log is not on this machine ({file.path})",
            "run this on the machine that has the admin key, or set admin.key to its file",
        )


def find_usable_admin_key(settings: Settings, log: Log) -> EventSigner | None:
    file = get_admin_key_file(settings, log.origin)
    return _open_matching_key(file, settings, log) if is_usable(file, settings) else None


def is_usable(file: AdminKeyFile, settings: Settings) -> bool:
    state = file.state
    return state == "plain" or (state == "locked" and settings.admin_passphrase is not None)


def describe_old_key(settings: Settings, log: Log, admin: EventSigner) -> str | None:
    """Describe `admin` if it is an old key, needed because the log predates a rotation. Otherwise return None."""
    path = get_admin_key_file(settings, log.origin).path
    if admin.path is None or admin.path == path:
        return None
    return (
        f"the admin key from before a rotation ({admin.path.name}), which is now back in {path}; the newer key is kept"
    )


def reinstate_old_key(settings: Settings, log: Log, admin: EventSigner) -> None:
    """Move an old admin key back to the usual file, if the log predates the rotation that replaced it."""
    file = get_admin_key_file(settings, log.origin)
    if admin.path is not None and admin.path != file.path:
        file.put_back(admin.path)


def _open_matching_key(file: AdminKeyFile, settings: Settings, log: Log) -> EventSigner:
    secret = None if settings.admin_passphrase is None else str(settings.admin_passphrase)
    current = file.open(secret)
    if current.public == log.admin:
        return make_signer(current, "agent", file.path)
    old_key = file.find_old_key(log.admin, secret)
    if old_key is None:
        raise KeyNotValid(
            f"neither {file.path} nor an old key next to it is this log's admin key ({log.admin.hex()[:16]}…)",
            f"copy the right key to that path, or next to it as {file.path.name}.1; a locked key needs its passphrase",
        )
    return make_signer(old_key[1], "agent", old_key[0])


def sign_registration(key: EventSigner, event_id: str, origin: str, at: str) -> Signed:
    """Sign the event that registers a new agent as untrusted."""
    event = AgentRegistered(
        admin=None,
        agent=key.name,
        at=at,
        custody=key.custody,
        id=event_id,
        key=key.public,
        log=origin,
        projects=["*"],
        trust="untrusted",
        v=events.VERSION,
    )
    return sign(event, key)


async def ensure_log(ctx: Context) -> bool:
    """Create the vote ledger if the database has none, and return whether this call created it.

    This creates the admin key and signs the genesis event. The key exists only in a file on this machine, so the
    creator of the log is its admin.
    """
    log = await ctx.database.read(logs.read_state)
    if log is not None:
        return False
    at = ctx.now()
    clock_check.check_sane(at)
    file = await _prepare_admin_key(ctx, at)
    if file is None:
        return False
    key = make_signer(file.open(), "agent", file.path)
    origin = file.origin
    event = Genesis(
        at=at,
        id=ctx.new_id(),
        key=key.public,
        log=origin,
        policy=policy.WEIGHTED,
        v=events.VERSION,
        vkey=ctx.node_key.vkey(origin),
    )
    command = EventsOrdered(at=at, events=(sign(event, key),))

    def decide(tx: Tx) -> Proposal[bool]:
        if logs.read_state(tx) is not None:
            return Proposal(EventsOrdered(at=at, events=()), _report_not_created)
        return Proposal(command, _report_created)

    try:
        created = await ctx.journal.commit_events(decide)
    except CortexError:
        await _delete_unused_key(ctx, file)
        raise
    if not created:
        await _delete_unused_key(ctx, file)  # another process created the log first
    return created


async def _delete_unused_key(ctx: Context, file: AdminKeyFile) -> None:
    log = await ctx.database.read(logs.read_state)
    if file.path == agent_keys.get_admin_path(ctx.settings.home, file.origin) and (
        log is None or log.origin != file.origin
    ):
        file.path.unlink(missing_ok=True)


async def _prepare_admin_key(ctx: Context, at: str) -> AdminKeyFile | None:
    """Return the admin key file for a new log, creating it if needed. Return None if a log exists by now.

    Raises Conflict, without writing anything, if admin.key holds the key of another log.
    """
    for _ in range(BEGIN_ATTEMPTS_MAX):
        origin = await _choose_origin(ctx, at)
        if origin is None:
            return None
        file = get_admin_key_file(ctx.settings, origin)
        try:
            await asyncio.to_thread(file.make)
            return file
        except Conflict:
            if read_origin(file.path) in {None, origin}:
                raise
            # Another process created the key file in the meantime. Check again which log it belongs to.
    raise Unavailable("other processes are creating the admin key at the same time", "try again", retry_after_ms=100)


async def _choose_origin(ctx: Context, at: str) -> str | None:
    """Choose the log's origin. Reuse the admin key's origin if a crash left that key without a genesis event."""
    key_path = ctx.settings.admin_key
    key_origin = None if key_path is None else await asyncio.to_thread(read_origin, key_path)
    transactions = await ctx.database.read(chain.find_active_log)
    if key_path is None or key_origin is None:
        if transactions is None:
            transactions = await ctx.database.write(
                lambda tx: checkpoint_signing.ensure_log(tx, ctx.node_key, at=at, actor=ctx.caller.actor)
            )
        return logs.generate_origin(chain.parse_node_name(transactions.origin))
    is_own_origin = transactions is not None and key_origin.startswith(
        logs.get_origin_prefix(chain.parse_node_name(transactions.origin))
    )
    if is_own_origin and await asyncio.to_thread(_is_unused_key, ctx.settings, AdminKeyFile(key_path, key_origin)):
        return key_origin
    if await ctx.database.read(logs.read_state) is not None:
        return None
    raise Conflict(
        f"admin.key ({key_path}) is the admin key of another log, {key_origin}",
        "set it to a new file for each database, or leave it unset",
    )


def _is_unused_key(settings: Settings, file: AdminKeyFile) -> bool:
    """Check that no log on this machine was ever created with this admin key.

    Otherwise a database copy that predates the log would create a second log with the same origin.
    """
    folders = (
        locate(settings.home, file.origin, "x").parent
        for locate in (agent_keys.get_agent_path, agent_keys.get_custody_path)
    )
    if file.was_changed() or any(files.stat_or_none(folder) is not None for folder in folders):
        return False
    return not verified_state.has_log(settings.home, file.origin)


def _report_created(tx: Tx, applied: list[Applied]) -> bool:
    return True


def _report_not_created(tx: Tx, applied: list[Applied]) -> bool:
    return False
