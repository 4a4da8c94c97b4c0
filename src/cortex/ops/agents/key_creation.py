"""Making a key for an agent: what is refused afterwards leaves no file behind and takes nobody else's away."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cortex.base.system import files, private_files
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.ops.agents import key_rotation
from cortex.ops.context import Context
from cortex.ops.journal import OutcomeUnknown
from cortex.votes.keys import agent_keys
from cortex.votes.keys.agent_keys import AgentKey
from cortex.votes.keys.keyring import EventSigner, signer
from cortex.votes.log import Log


@asynccontextmanager
async def load_or_create_key(
    ctx: Context, log: Log, path: Path, name: str, new: AgentKey | None = None
) -> AsyncIterator[tuple[EventSigner, bool]]:
    """A key of an agent in the file `path`, `new` or a random one if there is none, and whether there was one.

    Where the block is refused, a key that was made for it is removed.
    """
    folder = agent_keys.agent_path(ctx.settings.home, log.origin, name).parent
    await asyncio.to_thread(private_files.make_folder, folder)
    # One after the other: else a key could be removed that another request found there and registers.
    async with key_rotation.rotation_lock(folder / "new"):
        left = await asyncio.to_thread(files.stat_or_none, path) is not None
        key = signer(await asyncio.to_thread(agent_keys.make, path, name, log.origin, new), "agent", path)
        try:
            yield key, left
        except CortexError as error:
            if not left and not isinstance(error, OutcomeUnknown):
                await _take_away(ctx, path, key)
            raise


def is_known(tx: Tx, key: EventSigner) -> bool:
    """Whether the log has or had a key."""
    return tx.execute("SELECT 1 FROM vote_key WHERE public = ?", (bytes.fromhex(key.public),)).fetchone() is not None


async def _take_away(ctx: Context, path: Path, key: EventSigner) -> None:
    """Remove the file of a new key that was refused. Where it cannot be seen that it was, the file stays."""
    with suppress(CortexError, OSError):
        held = await asyncio.to_thread(agent_keys.load, path)
        if held.public.hex() == key.public and not await ctx.database.read(lambda tx: is_known(tx, key)):
            await asyncio.to_thread(path.unlink, missing_ok=True)
            ctx.keyring.forget()
