"""`ledger verify`, `vote-ledger verify` and `ledger accept` in a connected clone."""

from collections.abc import Awaitable, Iterator

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.client.history import accepting, checking, comparing, notices
from cortex.client.history.checking import HistoryClient
from cortex.client.history.record import Breach, ServerHistory, format_key
from cortex.errors import Forbidden
from cortex.ledger.findings import CloneReport, Finding, Verification
from cortex.trust.ops.verification.run import VotesReport

_CODES: dict[Breach, str] = {"rolled_back": "ROLLBACK", "rewritten": "HISTORY_REWRITTEN", "key_changed": "OTHER_KEY"}
_LIMITED_KEY = "only the outcome of its last verification, because your access does not cover all projects"
_NO_REPORT = Verification(
    ok=True, findings=[], more_findings=0, logs=[], passes=[], entries=0, revisions=0, erased=0, not_remembered=None
)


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
    history, lines = await accepting.accept_history(client)
    report = _add_check(client, _NO_REPORT, history, "the outcome of its last verification")
    assert report.clone is not None, "the check was just added"
    return structs.replace(report, clone=structs.replace(report.clone, done=lines))


def _add_check[Report: (Verification, VotesReport)](
    client: HistoryClient, report: Report, history: ServerHistory, taken: str
) -> Report:
    url = str(client.settings.url)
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
