"""The overview's lines on the health of the ledger, the backups and the subscriptions."""

import asyncio
from typing import Literal, NamedTuple

from cortex.admin import backup_status, database_file
from cortex.admin.health import Health
from cortex.base.plurals import format_count
from cortex.server.dashboard.rendering import format_age
from cortex.server.dashboard.request import PageRequest
from cortex.trust.ops.people.api_keys import ReadKeyInfo
from cortex.trust.ops.verification import run_history


class HealthLine(NamedTuple):
    """The state of one thing. `unknown` means that it was never checked or is not in use."""

    name: str
    state: Literal["ok", "degraded", "failed", "unknown"]
    summary: str
    detail: str


async def list_health(request: PageRequest, health: Health) -> list[HealthLine]:
    lines = [await _check_ledger(request, health)]
    # Backups hold all projects, so they are only for callers who may read the database's status.
    if request.may(database_file.status):
        lines.append(await _check_backups(request))
    return [*lines, await _check_subscriptions(request)]


async def _check_ledger(request: PageRequest, health: Health) -> HealthLine:
    check = next(check for check in health.checks if check.name == "ledger")
    if check.status != "ok":
        return HealthLine("Ledger", "failed", "needs attention", f"{check.found.capitalize()}.")
    # A verification of only the votes, or without the texts, says too little about the facts.
    run = await request.context.database.read(
        lambda tx: next(run_history.iter_complete_runs(tx, "transactions", full=False), None)
    )
    if run is None:
        return HealthLine("Ledger", "unknown", "not verified yet", "`cortex ledger verify` checks the whole history.")
    last = f"The last complete verification, {format_age(run.at, request.context.now())},"
    if not run.ok:
        return HealthLine("Ledger", "failed", "needs attention", f"{last} found something wrong.")
    return HealthLine("Ledger", "ok", "verified", f"{last} found nothing wrong.")


async def _check_backups(request: PageRequest) -> HealthLine:
    settings = request.context.settings
    status = await asyncio.to_thread(backup_status.read_backup_status, settings)
    if status is None:
        return HealthLine("Backups", "unknown", "none recorded", "`cortex backup FOLDER` makes one and records it.")
    last = f"Last success: {format_age(status.succeeded_at, request.context.now())}."
    if status.error:
        return HealthLine("Backups", "failed", "failed", f"{last} The last attempt failed: {status.error}")
    if backup_status.advise_on_backups(settings, status):
        return HealthLine("Backups", "degraded", "overdue", f"{last} Run `cortex backup`.")
    if status.succeeded_at is None:
        return HealthLine("Backups", "unknown", "running", "The first backup has not finished yet.")
    return HealthLine("Backups", "ok", "succeeded", last)


async def _check_subscriptions(request: PageRequest) -> HealthLine:
    states = (await request.call_cached(ReadKeyInfo())).subscriptions
    if not states:
        return HealthLine(
            "Subscriptions", "unknown", "none", "`cortex project subscribe` copies another team's project."
        )
    if failing := [f"{state.name}: {state.error}" for state in states if state.error]:
        return HealthLine("Subscriptions", "failed", "failing", "; ".join(failing))
    if old := [state.name for state in states if state.is_old(request.context.now())]:
        return HealthLine("Subscriptions", "degraded", "out of date", f"Not refreshed for a day: {', '.join(old)}.")
    return HealthLine(
        "Subscriptions", "ok", "up to date", f"{format_count(len(states), 'project')} refreshed within a day."
    )
