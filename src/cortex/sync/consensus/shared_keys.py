"""The private keys that a new member receives over TLS when it joins."""

import asyncio
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from cortex.base.system import files, private_files
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.ledger.checkpoint import SEED_BYTES, Signer
from cortex.ops.context import Context
from cortex.trust.ops.agents import signing
from cortex.trust.votes import log as logs
from cortex.trust.votes.keys import agent_keys
from cortex.trust.votes.keys.agent_keys import AgentKey

_Seed = Annotated[bytes, Meta(min_length=SEED_BYTES, max_length=SEED_BYTES)]


class _SharedKeys(Struct):
    votes: _Seed
    secret: _Seed
    custody: dict[str, _Seed]
    # The admin key file's raw content, so that a passphrase-protected key stays protected.
    admin: str | None


async def export_keys(ctx: Context) -> bytes:
    """Export the vote ledger's signing key, the cluster secret, the agent keys that Cortex holds, and the admin key.

    An admin key configured with the admin.key setting is not shared.
    """
    log, agents = await ctx.database.read(lambda tx: (logs.require_log(tx), _list_custody_agents(tx)))
    return msgspec.json.encode(await asyncio.to_thread(_read_keys, ctx, log.origin, agents))


async def import_keys(ctx: Context, exported: bytes) -> None:
    """Write the keys from `export_keys` to their files. Install the cluster's snapshot first."""
    try:
        keys = msgspec.json.decode(exported, type=_SharedKeys)
    except msgspec.DecodeError as error:
        raise Invalid(f"cannot decode the cluster's keys: {error}", "join through another member") from None
    log = await ctx.database.read(logs.require_log)
    if Signer(log.origin, keys.votes).vkey != log.vkey:
        raise Invalid("the member sent the wrong signing key for the vote ledger", "join through another member")
    await asyncio.to_thread(_write_keys, ctx, log.origin, keys)
    ctx.keyring.forget()


def _list_custody_agents(tx: Tx) -> list[str]:
    rows: Any = tx.execute("SELECT DISTINCT agent FROM vote_key WHERE custody = 'server' AND ended IS NULL")
    return [row[0] for row in rows]


def _read_keys(ctx: Context, origin: str, agents: list[str]) -> _SharedKeys:
    paths = {name: agent_keys.get_custody_path(ctx.settings.home, origin, name) for name in agents}
    admin = agent_keys.get_admin_path(ctx.settings.home, origin)
    secret = ctx.node_key.secret_file
    if not secret.exists():
        raise Invalid(
            f"this member's cluster secret is missing: {secret.path}",
            "copy it from another member, or join through another member",
        )
    return _SharedKeys(
        votes=ctx.node_key.read_seed(origin),
        secret=secret.load_or_create(),
        custody={name: agent_keys.load(path, name, origin).seed for name, path in paths.items() if _exists(path)},
        admin=private_files.read(admin, "") if ctx.settings.admin_key is None and _exists(admin) else None,
    )


def _write_keys(ctx: Context, origin: str, keys: _SharedKeys) -> None:
    ctx.node_key.set_votes_seed(keys.votes)
    ctx.node_key.secret_file.replace(keys.secret)
    for name, seed in keys.custody.items():
        agent_keys.install(agent_keys.get_custody_path(ctx.settings.home, origin, name), AgentKey(name, seed), origin)
    admin = signing.get_admin_key_file(ctx.settings, origin).path
    if keys.admin is not None and ctx.settings.admin_key is None and not _exists(admin):
        private_files.make(admin, keys.admin + "\n")


def _exists(path: Path) -> bool:
    return files.stat_or_none(path) is not None
