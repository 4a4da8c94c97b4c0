"""Votes, agents and the verification of votes as compact Markdown; hashes and promises are in the structured content.

Every text that a caller gave stands in quotes, on its line.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime

from cortex.base.ids import short
from cortex.base.plurals import counted
from cortex.base.quoting import label, quote
from cortex.memory.recall.fact_lines import age
from cortex.ops.agents.agents import AgentList, AgentSummary
from cortex.ops.verification import lines as report_lines
from cortex.ops.verification.run import VotesReport
from cortex.ops.votes import last_resolution, lines
from cortex.ops.votes.ballots import CountedVote, CountedVotes
from cortex.ops.votes.fact_votes import FactVotes, ShownVote
from cortex.ops.votes.history_and_proofs import VoteHistory, VoteLogEntry
from cortex.ops.votes.last_resolution import WORDS, AdminResolution
from cortex.ops.votes.tally import Tally


def format_response(response: object, now: datetime) -> list[str]:
    """The lines of a response about votes and agents; none for any other."""
    match response:
        case CountedVote():
            return vote(response)
        case CountedVotes():
            return batch(response)
        case FactVotes():
            return votes(response, now)
        case AgentList():
            return agents(response)
        case VoteHistory():
            return history(response)
        case VotesReport():
            return verification(response)
        case _:
            return []


def vote(done: CountedVote) -> list[str]:
    """A vote, where the fact stands with it, and what to know of it."""
    return [_cast(done), *verdict_lines(done), *_noted(done.notes)]


def batch(done: CountedVotes) -> list[str]:
    return [
        line
        for each in done.votes
        for line in (_cast(each), f"  {lines.describe_verdict(each)}", *_noted(each.notes, "  "))
    ]


def _cast(done: CountedVote) -> str:
    before = "Counted before: " if done.repeated else ""
    said = lines.describe_vote(done.vote)
    if done.queued:
        return f"Queued: {label(done.agent)} {said} on {short(done.fact)} r{done.revision}, vote_id {done.vote_id}"
    where = f"on {short(done.fact)} r{done.revision}, entry {done.entry}, vote_id {done.vote_id}"
    who = f"{label(done.agent)} ({done.level}{lines.describe_custody(done.custody)})"
    return f"{before}{who} {said} {where}: {lines.describe_weight(done)}"


def verdict_lines(found: Tally) -> list[str]:
    """Where a fact stands, and what a verdict lacks."""
    heading = f"Fact {short(found.fact)} r{found.revision}: {lines.describe_verdict(found)}"
    return [heading, *list_pending(found.missing, found.due)]


def list_pending(missing: list[str], due: str | None = None) -> list[str]:
    return [_capitalize(line) for line in lines.list_pending(missing, due)]


def _capitalize(line: str) -> str:
    return line[:1].upper() + line[1:]


def votes(found: FactVotes, now: datetime) -> list[str]:
    """Where a fact stands, a person's word on it, and each vote."""
    omissions = (_capitalize(line.strip()) for line in lines.list_omissions(found, "call again with a larger limit"))
    return [*verdict_lines(found), *word(found.resolution, now), *cast(found.votes, now), *omissions]


def word(said: AdminResolution | None, now: datetime) -> list[str]:
    """What a person said with the admin key; who held it is in no log."""
    if said is None:
        return []
    why = "" if said.reason is None else f": {quote(said.reason)}"
    return [f"{WORDS[said.truth]} by the admin key, whoever held it (entry {said.entry}, {age(said.at, now)}){why}"]


def cast(found: Iterable[ShownVote], now: datetime) -> list[str]:
    """A line for each vote, its reason quoted."""
    return [_shown(each, now) for each in found]


def _shown(each: ShownVote, now: datetime) -> str:
    why = "" if each.reason is None else f": {quote(each.reason)}"
    who = f"{label(each.agent)} ({each.level}{lines.describe_custody(each.custody)})"
    said = "withdrew" if each.vote == 0 else f"{each.vote:+d}"
    return f"- {said} by {who}, {lines.describe_weight(each)} (entry {each.entry}, {age(each.at, now)}){why}"


def agents(found: AgentList) -> list[str]:
    """A line for each agent."""
    return _add_cursor([_agent(each) for each in found.agents] or ["No agents."], found.next)


def _add_cursor(page: list[str], cursor: str | None) -> list[str]:
    return page if cursor is None else [*page, f"More: call again with cursor {quote(cursor)}."]


def _agent(each: AgentSummary) -> str:
    sums = f"{counted(each.votes, 'vote')}, {counted(each.keys, 'key')}"
    who = f"{label(each.name)} ({each.level}{lines.describe_custody(each.custody)})"
    return f"- {who} reputation {each.reputation:.3f}, weight {each.weight:.3f}, {sums}"


def history(found: VoteHistory) -> list[str]:
    """A line for each entry of the votes log about a fact."""
    return _add_cursor([_entry(each) for each in found.entries] or ["Nobody has voted on it."], found.next)


def _entry(each: VoteLogEntry) -> str:
    on = "" if each.revision is None else f" on r{each.revision}"
    why = "" if each.reason is None else f": {quote(each.reason)}"
    if each.kind != "vote":
        return (
            f"- entry {each.entry}, {each.at}: {last_resolution.resolution_text(each.truth)} by the admin key{on}{why}"
        )
    who = f"{label(each.agent or '')} {lines.describe_vote(each.vote)}{on}"
    weighed = f", weight {each.weight or 0:.3f}" if each.vote else ""
    return f"- entry {each.entry}, {each.at}: {who}{weighed}{lines.describe_custody(each.custody)}{why}"


def verification(report: VotesReport) -> list[str]:
    """The verdict, what was checked, and each finding; never more than was checked."""
    details = []
    if report.origin is not None:
        details += [
            f"log {label(report.origin)}: {report_lines.describe_extent(report.size, report.checked_from)}",
            f"{counted(report.checkpoints, 'checkpoint')}, checked against {report.checkpoint_key}",
            f"passes: {', '.join(report.passes)}",
        ]
    if report.texts_absent:
        details.append(f"not compared: {counted(report.texts_absent, 'text')} voted on at another node and not held")
    details.append(f"remembered outside the file: {report.memory}")
    details += [*report_lines.list_outside_notes(report, quote), *report_lines.list_findings(report, quote)]
    return [f"{_capitalize(report_lines.describe_votes_outcome(report, quote))}.", *(f"- {line}" for line in details)]


def _noted(notes: Iterable[str], indent: str = "") -> Iterator[str]:
    for note in notes:
        yield f"{indent}Note: {quote(note)}"
