"""Creation of an agent's key file. A rejected request leaves no new file and never removes another request's file."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cortex.base.system import files, private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ops.context import Context
from cortex.ops.journal import OutcomeUnknown
from cortex.trust.ops.agents import key_rotation
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.agent_keys import AgentKey
from cortex.trust.votes.keys.keyring import EventSigner, make_signer
from cortex.trust.votes.log import Log


@asynccontextmanager
async def load_or_create_key(
    ctx: Context, log: Log, path: Path, name: str, new: AgentKey | None = None
) -> AsyncIterator[tuple[EventSigner, bool]]:
    """Yield the agent's key from `path`, and whether the file already existed.

    A missing file is created from `new`, or with a random key. If the block is rejected, the new file is removed.
    """
    folder = agent_keys.get_agent_path(ctx.settings.home, log.origin, name).parent
    await asyncio.to_thread(private_files.make_folder, folder)
    # Serialize requests. Otherwise one could remove a key that another has just loaded and is registering.
    async with key_rotation.lock_rotation(folder / "new"):
        existed = await asyncio.to_thread(files.stat_or_none, path) is not None
        key = make_signer(await asyncio.to_thread(agent_keys.make, path, name, log.origin, new), "agent", path)
        try:
            yield key, existed
        except CortexError as error:
            if not existed and not isinstance(error, OutcomeUnknown):
                await _remove_rejected_key(ctx, path, key)
            raise


def is_known(tx: Tx, key: EventSigner) -> bool:
    return tx.execute("SELECT 1 FROM vote_key WHERE public = ?", (bytes.fromhex(key.public),)).fetchone() is not None


async def _remove_rejected_key(ctx: Context, path: Path, key: EventSigner) -> None:
    """Remove the file of a new key that was rejected. If the rejection cannot be confirmed, keep the file."""
    with suppress(CortexError, OSError):
        stored = await asyncio.to_thread(agent_keys.load, path)
        if stored.public.hex() == key.public and not await ctx.database.read(lambda tx: is_known(tx, key)):
            await asyncio.to_thread(path.unlink, missing_ok=True)
            ctx.keyring.forget()
