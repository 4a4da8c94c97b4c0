"""Votes, agents and vote verification as compact Markdown. Hashes and promises appear only in structured content.

Every text from a caller is quoted on one line.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import format_label, quote
from cortex.memory.recall.fact_lines import format_age
from cortex.trust.ops.agents.agents import AgentList, AgentSummary
from cortex.trust.ops.verification import run
from cortex.trust.ops.verification.run import VotesReport
from cortex.trust.ops.votes import lines, tally
from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes
from cortex.trust.ops.votes.fact_votes import FactVotes, ShownVote
from cortex.trust.ops.votes.history_and_proofs import VoteHistory, VoteLogEntry
from cortex.trust.ops.votes.tally import WORDS, AdminResolution, Tally


def format_response(response: object, now: datetime) -> list[str]:
    match response:
        case CountedVote():
            return format_vote(response)
        case CountedVotes():
            return format_batch(response)
        case FactVotes():
            return format_votes(response, now)
        case AgentList():
            return format_agents(response)
        case VoteHistory():
            return format_history(response)
        case VotesReport():
            return format_verification(response)
        case _:
            return []


def format_vote(vote: CountedVote) -> list[str]:
    return [_format_counted(vote), *format_verdict(vote), *_format_notes(vote.notes)]


def format_batch(batch: CountedVotes) -> list[str]:
    return [
        line
        for each in batch.votes
        for line in (_format_counted(each), f"  {lines.describe_verdict(each)}", *_format_notes(each.notes, "  "))
    ]


def _format_counted(vote: CountedVote) -> str:
    before = "Already counted: " if vote.repeated else ""
    action = lines.describe_vote(vote.vote)
    if vote.queued:
        return (
            f"Queued: {format_label(vote.agent)} {action} on {shorten_id(vote.fact)} r{vote.revision}, vote_id "
            f"{vote.vote_id}"
        )
    where = f"on {shorten_id(vote.fact)} r{vote.revision}, entry {vote.entry}, vote_id {vote.vote_id}"
    who = f"{format_label(vote.agent)} ({vote.level}{lines.describe_custody(vote.custody)})"
    return f"{before}{who} {action} {where}: {lines.describe_weight(vote)}"


def format_verdict(tally: Tally) -> list[str]:
    heading = f"Fact {shorten_id(tally.fact)} r{tally.revision}: {lines.describe_verdict(tally)}"
    return [heading, *list_pending(tally.missing, tally.due)]


def list_pending(missing: list[str], due: str | None = None) -> list[str]:
    return [_capitalize(line) for line in lines.list_pending(missing, due)]


def _capitalize(line: str) -> str:
    return line[:1].upper() + line[1:]


def format_votes(fact_votes: FactVotes, now: datetime) -> list[str]:
    omissions = (
        _capitalize(line.strip()) for line in lines.list_omissions(fact_votes, "call again with a larger limit")
    )
    return [
        *format_verdict(fact_votes),
        *format_resolution(fact_votes.resolution, now),
        *format_vote_list(fact_votes.votes, now),
        *omissions,
    ]


def format_resolution(resolution: AdminResolution | None, now: datetime) -> list[str]:
    """Format a resolution by the admin key. No log records which person held the key."""
    if resolution is None:
        return []
    why = "" if resolution.reason is None else f": {quote(resolution.reason)}"
    return [
        (
            f"{WORDS[resolution.truth]} with the admin key (entry {resolution.entry}, "
            f"{format_age(resolution.at, now)}){why}"
        )
    ]


def format_vote_list(shown_votes: Iterable[ShownVote], now: datetime) -> list[str]:
    return [_format_shown_vote(each, now) for each in shown_votes]


def _format_shown_vote(vote: ShownVote, now: datetime) -> str:
    why = "" if vote.reason is None else f": {quote(vote.reason)}"
    who = f"{format_label(vote.agent)} ({vote.level}{lines.describe_custody(vote.custody)})"
    action = "withdrew" if vote.vote == 0 else f"{vote.vote:+d}"
    return f"- {action} by {who}, {lines.describe_weight(vote)} (entry {vote.entry}, {format_age(vote.at, now)}){why}"


def format_agents(page: AgentList) -> list[str]:
    return _add_cursor([_format_agent(each) for each in page.agents] or ["No agents."], page.next)


def _add_cursor(page: list[str], cursor: str | None) -> list[str]:
    return page if cursor is None else [*page, f"More: call again with cursor {quote(cursor)}."]


def _format_agent(agent: AgentSummary) -> str:
    sums = f"{format_count(agent.votes, 'vote')}, {format_count(agent.keys, 'key')}"
    who = f"{format_label(agent.name)} ({agent.level}{lines.describe_custody(agent.custody)})"
    return f"- {who} reputation {agent.reputation:.3f}, weight {agent.weight:.3f}, {sums}"


def format_history(page: VoteHistory) -> list[str]:
    return _add_cursor([_format_entry(each) for each in page.entries] or ["Nobody has voted on it."], page.next)


def _format_entry(entry: VoteLogEntry) -> str:
    on = "" if entry.revision is None else f" on r{entry.revision}"
    why = "" if entry.reason is None else f": {quote(entry.reason)}"
    if entry.kind != "vote":
        resolution = tally.describe_resolution(entry.truth)
        return f"- entry {entry.entry}, {entry.at}: {resolution} by the admin key{on}{why}"
    who = f"{format_label(entry.agent or '')} {lines.describe_vote(entry.vote)}{on}"
    weighed = f", weight {entry.weight or 0:.3f}" if entry.vote else ""
    return f"- entry {entry.entry}, {entry.at}: {who}{weighed}{lines.describe_custody(entry.custody)}{why}"


def format_verification(report: VotesReport) -> list[str]:
    """Format the result, the checks and each finding, without claiming more than was checked."""
    details = []
    if report.origin is not None:
        details += [
            f"log {format_label(report.origin)}: {run.describe_extent(report.size, report.checked_from)}",
            f"{format_count(report.checkpoints, 'checkpoint')}, checked against {report.checkpoint_key}",
            f"passes: {', '.join(report.passes)}",
        ]
    if report.texts_absent:
        details.append(
            f"not compared: {format_count(report.texts_absent, 'text')} voted on at another node and not stored here"
        )
    details.append(f"remembered outside the database: {report.memory}")
    details += run.list_outside_notes(report, quote)
    details += [*run.list_clone_checks(report, quote), *run.list_findings(report, quote)]
    return [f"{_capitalize(run.describe_votes_outcome(report, quote))}.", *(f"- {line}" for line in details)]


def _format_notes(notes: Iterable[str], indent: str = "") -> Iterator[str]:
    for note in notes:
        yield f"{indent}Note: {quote(note)}"
