"""`ledger verify`, `vote-ledger verify` and `ledger accept` in a connected clone."""

import shlex
from collections import Counter
from collections.abc import Awaitable, Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import limits, rule_scopes, times
from cortex.base.plurals import format_count
from cortex.client.history import checking, comparing, notices, record
from cortex.client.history.checking import HistoryClient
from cortex.client.history.record import Breach, ServerHistory, format_key
from cortex.errors import Conflict, Forbidden, Unavailable
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.ledger.findings import CloneReport, Finding, Verification
from cortex.ledger.mark_entries import LOST_ID_KEY
from cortex.memory.anchors import stored
from cortex.memory.model import UNSHARED_KEY
from cortex.memory.ops.facts.write import StoreFact
from cortex.ops.client import recent_writes
from cortex.ops.client.recent_writes import RecentWrite
from cortex.trust.admission.proposals import read_proposed
from cortex.trust.ops.verification.run import VotesReport

_CODES: dict[Breach, str] = {"rolled_back": "ROLLBACK", "rewritten": "HISTORY_REWRITTEN", "key_changed": "OTHER_KEY"}
_LIMITED_KEY = "only the outcome of its last verification, because your access does not cover all projects"
_NO_REPORT = Verification(
    ok=True, findings=[], more_findings=0, logs=[], passes=[], entries=0, revisions=0, erased=0, not_remembered=None
)

# Cortex's other `meta` keys describe the fact's state on the server.
_OFFERED_META = (stored.META_KEY, rule_scopes.META_KEY)


async def verify_ledger(client: HistoryClient, on_server: Awaitable[Verification]) -> Verification:
    """Add the clone's own check to the server's report. An API key that may not ask for that report gets the check."""
    try:
        report = await on_server
    except Forbidden:
        return _add_check(client, _NO_REPORT, await checking.check_history(client), _LIMITED_KEY)
    return await add_own_check(client, report)


async def add_own_check[Report: (Verification, VotesReport)](client: HistoryClient, report: Report) -> Report:
    taken = "the checks of each entry, signature and text"
    return _add_check(client, report, await checking.check_history(client), taken)


async def accept_ledger(client: HistoryClient) -> Verification:
    await checking.check_history(client)  # it also erases the earlier offers whose originals were erased
    history, lines = await _accept_history(client)
    report = _add_check(client, _NO_REPORT, history, "the outcome of its last verification")
    assert report.clone is not None, "the check was just added"
    return structs.replace(report, clone=structs.replace(report.clone, done=lines))


def _add_check[Report: (Verification, VotesReport)](
    client: HistoryClient, report: Report, history: ServerHistory, taken: str
) -> Report:
    url = client.settings.place.name
    notice = notices.announce_history(client.settings, history) or ""
    findings = list(report.findings)
    unchecked = list(report.unchecked)
    if history.alarm is not None:
        findings.append(Finding(code=_CODES[history.alarm.breach], origin=None, entry=None, what=notice))
    elif not history.is_intact and report.ok:
        findings.append(Finding(code="SERVER_FAILED", origin=None, entry=None, what=notice))
    elif history.awaits_acceptance:
        unchecked.append(notice)
    if history.problem:
        unchecked.append(f"this clone could not check the server's history: {history.problem}")
    clone = CloneReport(url=url, state=history.state, checked=list(_list_checked(history)), taken=taken)
    return structs.replace(report, ok=report.ok and not findings, findings=findings, unchecked=unchecked, clone=clone)


def _list_checked(history: ServerHistory) -> Iterator[str]:
    if history.problem:
        yield f"nothing, because {history.problem}"
    elif history.awaits_acceptance:
        yield "the server's signing key and both ledgers, against what it had seen: they have changed"
    else:
        yield f"the server signs with the pinned key, {format_key(history.key)}"
        yield f"{describe_ledgers(history)} extend all that it has seen since {notices.format_time(history.since)}"
        if history.awaited:
            yield "not yet the newest entries, which this member of the cluster has not received"


def describe_ledgers(history: ServerHistory) -> str:
    sizes = {"ledger": 0, "vote ledger": 0}
    for head in comparing.list_verified_heads(history):
        sizes[comparing.name_log(head.origin)] += head.size
    return " and ".join(f"the {name} ({format_count(size, 'entry', 'entries')})" for name, size in sizes.items())


async def _accept_history(client: HistoryClient) -> tuple[ServerHistory, list[str]]:
    """Pin the server's present key and history. Return the new record, and the lines that say what was done."""
    url = client.settings.place.name
    async with checking.lock_history(client.settings) as folder:
        history, reply, lost = await checking.run_check(client, folder)
        if reply is None:
            raise Unavailable(f"cannot accept the history of {url}: {history.problem}", "ask its operator")
        if not history.awaits_acceptance:
            return history, ["there was nothing to accept"]
        if not record.was_shown(folder, history):
            message = f"nothing was accepted, because this is new: {notices.announce_history(client.settings, history)}"
            raise Conflict(message)
        accepted = comparing.compare_history(ServerHistory(), [], structs.replace(reply, restore=None), times.now())
        if accepted.alarm is not None:
            raise Conflict(f"cannot accept the history of {url}: it {accepted.alarm.cause}", "ask its operator")
        for write in lost:  # If this is interrupted and repeated, a fact that is stored again is a duplicate.
            offer = await client.call(_build_offer(write))
            if not offer.duplicate:  # An earlier private fact is the user's own, so no server may have it erased.
                recent_writes.keep_offer(folder, write.fact.id, offer.id)
            recent_writes.remove_writes(folder, [write.fact.id])
        record.write_history(folder, accepted)
        lines = [f"accepted the present history of {url}, and its signing key {record.format_key(accepted.key)}"]
        lines += notices.list_problems(history)
        return accepted, [*lines, *_describe_losses(folder, history, lost)]


def _build_offer(write: RecentWrite) -> StoreFact:
    fact = write.fact
    values = {name: getattr(fact, name) for name in FACT_FIELDS}
    replaces = list(write.replaces)
    if proposed := read_proposed(fact.meta):  # A proposal gets these fields only with its admission.
        values |= {"key": proposed.key, "thread": proposed.thread, "seq": proposed.seq}
        replaces += proposed.replaces
    if fact.revision > 1:  # The server may have an earlier revision, which only a later fact can replace.
        replaces.append(fact.id)
        if fact.valid_until is None or fact.valid_until > fact.recorded_at:
            values["valid_from"] = max(fact.valid_from, fact.recorded_at)
    meta = {name: value for name, value in (fact.meta or {}).items() if _is_offered(name)}
    values["meta"] = meta | {UNSHARED_KEY: replaces, LOST_ID_KEY: fact.id}
    return StoreFact(
        **values, project=fact.project, at=[], private=True, allow_secret=True, compare=False, detect_preference=False
    )


def _is_offered(meta_key: str) -> bool:
    return meta_key in _OFFERED_META or not meta_key.startswith("cortex.")


def _describe_losses(folder: Path, history: ServerHistory, lost: list[RecentWrite]) -> Iterator[str]:
    for project, count in Counter(write.fact.project for write in lost).items():
        command = shlex.join(["cortex", "review", "--kind", "unshared", "--project", project])
        yield f"the server lacks {format_count(count, 'fact')} that you stored; `{command}` offers to share each again"
    if lost and (history.alarm or (history.restore and history.restore.is_blind)):
        yield "check them first: the server cannot tell whether a colleague had retracted or forgotten one"
    # Without a declared restore, the time to which the server went back is unknown.
    since = history.restore.backup_at if history.restore and not history.alarm else ""
    for recent in recent_writes.list_imports(folder):
        is_later = times.add_seconds(recent.at, seconds=limits.CLOCK_STEP_SECONDS) > since
        if is_later and (history.restore or history.alarm):
            paths = shlex.join(recent.paths)
            yield f"it may lack your import of {notices.format_time(recent.at)}: import {paths} again"
