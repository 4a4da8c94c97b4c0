"""The remarks that accompany a write: its audience, a clock that has jumped, or a hub that will not get it."""

import os
from collections.abc import Iterable
from functools import partial

from msgspec import json, structs

from cortex.base import limits, times
from cortex.base.subscribed_projects import refuse_subscribed
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.memory.model import Audience, ChangedFact
from cortex.memory.state_records import HUB_REFUSAL
from cortex.ops.consistency import has_reviewed_projects
from cortex.ops.context import Context
from cortex.ops.journal import Command
from cortex.ops.permissions import Permissions
from cortex.settings import Settings
from cortex.sync.state import hub_state
from cortex.trust.access.api_key_records import has_key_holders


async def read_warnings(ctx: Context) -> list[str]:
    """Return warnings for the next write if the clock has jumped or changes are not reaching the hub."""
    find = partial(_find_warnings, settings=ctx.settings, now=ctx.now())
    warnings = ctx.database.try_read_now(find)
    return await ctx.database.read(find) if warnings is None else warnings


def is_device_owner(ctx: Context) -> bool:
    return ctx.caller.grant.is_owner and ctx.settings.has_hub_file


async def note_first_shares(ctx: Context, projects: Iterable[str]) -> list[str]:
    """Return a note for each of these projects that the next write would share with a hub for the first time."""
    if not is_device_owner(ctx):
        return []
    from cortex.memory.projects.first_share import describe_first_share, is_shared  # only a device needs it

    names = sorted(set(projects))
    return await ctx.database.read(lambda tx: [describe_first_share(name) for name in names if not is_shared(tx, name)])


async def find_audience(ctx: Context) -> Audience:
    """Return who can read the facts that the caller stores in this database."""
    if ctx.settings.is_private_file:
        return "private"
    is_served = not ctx.caller.grant.is_owner or ctx.settings.postgres_url is not None
    return "shared" if is_served or await is_database_shared(ctx) else "local"


async def may_publish(ctx: Context, project: str) -> bool:
    if not await has_reviewed_projects(ctx):
        return True
    return await ctx.database.read(partial(ctx.caller.describe_writer().may_publish, project=project))


def require_writable(tx: Tx, grant: Permissions, fact_ids: Iterable[str]) -> None:
    """Refuse facts of copies and read-only projects. A change that takes several commits calls this first."""
    rows = tx.execute(
        "SELECT DISTINCT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id"
        " WHERE f.id IN (SELECT value FROM json_each(?))",
        (json.encode(list(fact_ids)).decode(),),
    )
    for (project,) in rows.fetchall():
        refuse_subscribed(str(project))
        grant.refuse_read_only(str(project))


async def require_publisher(ctx: Context, project: str) -> None:
    if not await may_publish(ctx, project):
        raise Forbidden(
            f"cannot publish files to {project}: the project is reviewed",
            "a maintainer, or the API key that `cortex project set --publisher` names, publishes merged files",
        )


async def find_proposer(ctx: Context) -> str | None:
    """Return the person whose proposals the caller's facts become in reviewed projects. None if it makes none."""
    if not await has_reviewed_projects(ctx) or ctx.caller.is_person:
        return None
    return ctx.caller.describe_writer().person


async def is_database_shared(ctx: Context) -> bool:
    """Check whether facts leave this machine, as it is a server's, a hub's, a device's or a cluster's."""
    settings = ctx.settings
    if settings.has_hub_file or settings.hub_url or settings.cluster_peers or settings.roster_path.exists():
        return True
    is_served = os.access(f"{settings.db}.served", os.F_OK)  # every store asks, and building a Path is slower
    if is_served and settings.served_file.stat().st_size:
        return True

    def has_readers(tx: Tx) -> bool:
        return has_key_holders(tx, is_served=is_served) or bool(hub_state.list_devices(tx))

    is_shared = ctx.database.try_read_now(has_readers)
    return await ctx.database.read(has_readers) if is_shared is None else is_shared


def add_notes[F: ChangedFact](fact: F, notes: list[str]) -> F:
    return structs.replace(fact, notes=[*fact.notes, *notes]) if notes else fact


async def commit_with_warnings[F: ChangedFact](ctx: Context, command: Command[F]) -> F:
    warnings = await read_warnings(ctx)
    return add_notes(await ctx.journal.commit(command), warnings)


def _find_warnings(tx: Tx, settings: Settings, now: str) -> list[str]:
    warnings = []
    last = query_value(tx, "SELECT ts FROM ledger_log WHERE active = 1 AND log = 'transactions'")
    if isinstance(last, str) and times.is_stored(last):
        gap_seconds = (times.to_micros(now) - times.to_micros(last)) // 1_000_000
        if settings.postgres_url is not None:  # a user's own chain may rest for any time
            if -gap_seconds > limits.CLOCK_STEP_SECONDS:
                warnings.append(f"the user's chain is dated {last}, ahead of the clock; check the clocks of all hosts")
        elif gap_seconds > limits.CLOCK_JUMP_DAYS * 86_400:
            warnings.append(
                f"the clock shows {now}, {gap_seconds // 86_400} days after the last change; check that it is correct"
            )
        elif -gap_seconds > limits.CLOCK_STEP_SECONDS:
            warnings.append(f"the ledger is dated {last}, ahead of the clock; run `cortex doctor`")
    if not settings.has_hub_file:
        return warnings
    key = hub_state.read_limits(tx, settings)
    if key is not None and key.expires_at is not None and key.expires_at <= now:
        warnings.append("stored on this device only: its API key has expired; run `cortex hub set` with a new one")
    elif (refusal := HUB_REFUSAL.read(tx)) is not None:
        warnings.append(f"stored on this device only, because the last sync was refused: {refusal}")
    return warnings
