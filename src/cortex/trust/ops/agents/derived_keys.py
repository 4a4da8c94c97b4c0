"""Agent keys that a node derives from the cluster's secret, so that every member can sign with them."""

import asyncio
from pathlib import Path
from typing import Any

from cortex.base.system import files
from cortex.ops.context import Context
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.agent_keys import AgentKey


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
