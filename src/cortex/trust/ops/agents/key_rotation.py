"""Key rotation updates the log first and the key file second. This module also recovers from a crash in between.

The new key is stored beside the current one, and replaces it once the log has the rotation event. Until then, each
attempt reuses the same new key. Neither key is ever lost.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from cortex.base.system import files, private_files
from cortex.db.connect import Tx
from cortex.errors import KeyNotValid, Locked
from cortex.ops.context import Context
from cortex.trust.ops.agents import signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.admin_key import AdminKeyFile
from cortex.trust.votes.keys.agent_keys import AgentKey
from cortex.trust.votes.keys.keyring import EventSigner
from cortex.trust.votes.log import Log


@asynccontextmanager
async def lock_rotation(path: Path) -> AsyncIterator[None]:
    """Lock out other rotations of the key in `path`. Hold this from writing the event until the file is replaced."""
    # Use a separate lock, because each change to the key file takes that file's own lock.
    lock = private_files.lock_exclusively(path.with_name(f"{path.name}.rotation"))
    # Wait in a dedicated thread, so that waiters cannot use up the pool threads that the lock holder needs.
    executor = ThreadPoolExecutor(1)
    with ExitStack() as stack:
        try:
            await asyncio.get_running_loop().run_in_executor(executor, stack.enter_context, lock)
        finally:
            executor.shutdown(wait=False)
        yield


def has_next_key(path: Path) -> bool:
    return files.stat_or_none(private_files.locate_next_key(path)) is not None


async def finish(ctx: Context, log: Log, path: Path, name: str) -> AgentKey | None:
    """Activate an agent's next key if the log has it. Return that key, or None if there is nothing to finish.

    The caller must hold `lock_rotation`.
    """
    if not has_next_key(path):
        return None
    next_key = await asyncio.to_thread(agent_keys.load, private_files.locate_next_key(path), name, log.origin)

    def is_in_log(tx: Tx) -> bool:
        return tx.execute("SELECT 1 FROM vote_key WHERE public = ?", (next_key.public,)).fetchone() is not None

    if not await ctx.database.read(is_in_log):
        return None
    await asyncio.to_thread(activate_next_key, path)
    ctx.keyring.forget()
    return next_key


def activate_next_key(path: Path) -> AgentKey:
    """Replace an agent's key with the prepared one. Keep the old key, because older backups need it."""
    return agent_keys.take_next(path, keep_old=True)


async def reinstate_old_key(ctx: Context, log: Log, path: Path, name: str) -> Path | None:
    """Reinstate an agent's older key if the log was restored to a point before its rotation.

    Return the path to which the newer key was moved. Return None if the log has the current key, or none of the old
    keys.
    """
    if not await asyncio.to_thread(private_files.list_old_keys, path):
        return None
    async with lock_rotation(path):
        current = await asyncio.to_thread(agent_keys.load, path, name, log.origin)
        old_keys = await asyncio.to_thread(lambda: list(agent_keys.iter_old_keys(path, name, log.origin)))
        old = await ctx.database.read(lambda tx: _find_valid_old_key(tx, name, current, old_keys))
        if old is None:
            return None
        newer = await asyncio.to_thread(agent_keys.put_back, path, old)
    ctx.keyring.forget()
    return newer


def _find_valid_old_key(tx: Tx, name: str, current: AgentKey, old_keys: list[tuple[Path, AgentKey]]) -> Path | None:
    """Return the path of the newest old key that is still valid. Return None if the log has the current key."""
    if tx.execute("SELECT 1 FROM vote_key WHERE public = ?", (current.public,)).fetchone() is not None:
        return None
    query = "SELECT 1 FROM vote_key WHERE public = ? AND agent = ? AND ended IS NULL"
    return next((path for path, key in old_keys if tx.execute(query, (key.public, name)).fetchone() is not None), None)


def find_key_path(ctx: Context, log: Log, name: str) -> Path | None:
    own = agent_keys.get_agent_path(ctx.settings.home, log.origin, name)
    in_custody = agent_keys.get_custody_path(ctx.settings.home, log.origin, name)
    return next((path for path in (own, in_custody) if files.stat_or_none(path) is not None), None)


async def recover(ctx: Context, log: Log, name: str) -> Path | None:
    """Like `find_key_path`, but first finish an interrupted rotation or reinstate the key of a restored backup."""
    await restore_derived_key(ctx, log.origin, name)
    path = find_key_path(ctx, log, name)
    if path is not None and has_next_key(path):
        async with lock_rotation(path):
            await finish(ctx, log, path, name)
    if path is not None:
        await reinstate_old_key(ctx, log, path, name)
    return path


@contextmanager
def suggest_new_key(names: Iterable[str]) -> Iterator[None]:
    """Add a hint to a KeyNotValid error. Use it when all local keys of these agents have been tried."""
    try:
        yield
    except KeyNotValid as error:
        hints = [
            f"add a key with `cortex agent key {name} --out FILE`, which needs the admin key"
            for name in dict.fromkeys(names)
        ]
        raise KeyNotValid(error.message, "; ".join(hints[:1]) or error.hint) from None


async def finish_admin(ctx: Context, file: AdminKeyFile) -> bool:
    if not has_next_key(file.path):
        return False
    secret = get_passphrase(ctx, file)
    next_key = await asyncio.to_thread(file.prepare_next, secret)
    log = await ctx.database.read(logs.require_log)
    if next_key.public != log.admin:
        return False
    await asyncio.to_thread(activate_next_admin_key, file)
    return True


def activate_next_admin_key(file: AdminKeyFile) -> None:
    """Replace the admin key with the prepared one. Keep the old key, because older backups need it."""
    file.take_next(keep_old=True)


async def load_admin_key(ctx: Context) -> tuple[Log, EventSigner]:
    log = await ctx.database.read(logs.require_log)
    file = signing.get_admin_key_file(ctx.settings, log.origin)
    if has_next_key(file.path) and file.state != "absent":
        async with lock_rotation(file.path):
            await finish_admin(ctx, file)
        log = await ctx.database.read(logs.require_log)
    get_passphrase(ctx, file)
    admin = await asyncio.to_thread(signing.read_admin_key, ctx, log)
    if admin.path != file.path:
        # Hold the lock so that no rotation happens between reading the log and reading the file.
        async with lock_rotation(file.path):
            log = await ctx.database.read(logs.require_log)
            admin = await asyncio.to_thread(signing.read_admin_key, ctx, log)
            await asyncio.to_thread(signing.reinstate_old_key, ctx.settings, log, admin)
    return log, admin


async def find_usable_admin_key(ctx: Context) -> EventSigner | None:
    log = await ctx.database.read(logs.require_log)
    if not signing.is_usable(signing.get_admin_key_file(ctx.settings, log.origin), ctx.settings):
        return None
    try:
        return (await load_admin_key(ctx))[1]
    except KeyNotValid:
        return None  # The key was rotated on another machine.


def get_passphrase(ctx: Context, file: AdminKeyFile) -> str | None:
    configured = ctx.settings.admin_passphrase
    if configured is None and file.state == "locked":
        hint = "set CORTEX_ADMIN_PASSPHRASE to its passphrase"
        if ctx.caller.face == "dashboard":
            command = "cortex ui" if ctx.caller.grant.key is None else "cortex serve"
            hint = f"do this on the command line, or {hint} and restart `{command}`"
        raise Locked(f"the admin key {file.path} is locked", hint)
    return None if configured is None else str(configured)


async def restore_derived_key(ctx: Context, origin: str, name: str) -> None:
    """Recreate the file of an agent's valid key if another member derived the key and this member lacks it."""
    if ctx.keyring.derive_key(origin, name) is None:
        return
    query = "SELECT public, custody, ended FROM vote_key WHERE agent = ?"
    rows: list[Any] = await ctx.database.read(lambda tx: tx.execute(query, (name,)).fetchall())
    valid = {public: custody for public, custody, ended in rows if ended is None}
    ended = {public for public, _, how in rows if how is not None}
    for previous in (b"", *ended):
        key = ctx.keyring.derive_key(origin, name, previous)
        if key is not None and key.public in valid:
            locate = agent_keys.get_custody_path if valid[key.public] == "server" else agent_keys.get_agent_path
            if await asyncio.to_thread(
                _install_if_outdated, locate(ctx.settings.home, origin, name), key, origin, ended
            ):
                ctx.keyring.forget_key(origin, name)
            return


async def is_derived(ctx: Context, origin: str, name: str, public: bytes) -> bool:
    """Check whether this agent key is derived, which means that every member can recreate it."""
    query = "SELECT public FROM vote_key WHERE agent = ? UNION SELECT x''"
    rows: list[Any] = await ctx.database.read(lambda tx: tx.execute(query, (name,)).fetchall())
    keys = (ctx.keyring.derive_key(origin, name, previous) for (previous,) in rows)
    return any(key is not None and key.public == public for key in keys)


def _install_if_outdated(path: Path, key: AgentKey, origin: str, ended: set[bytes]) -> bool:
    if files.stat_or_none(path) is not None and agent_keys.load(path, key.name, origin).public not in ended:
        return False
    agent_keys.install(path, key, origin)
    return True
