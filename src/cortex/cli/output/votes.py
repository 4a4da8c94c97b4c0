"""Text output of votes, agents, the admin key and the voting rules."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from cortex.base import plurals
from cortex.base.ids import shorten_id
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, count_cells, one_line, wrap
from cortex.memory.recall.fact_lines import format_age
from cortex.trust.ops.votes import lines
from cortex.trust.ops.votes.tally import WORDS, AdminResolution
from cortex.trust.votes.check_results import parse_reason

if TYPE_CHECKING:  # `show` prints votes, but should not import the voting operations
    from cortex.trust.ops.agents.admin_key import AdminChange, AdminStatus
    from cortex.trust.ops.agents.agents import AgentList, AgentSummary, AgentView
    from cortex.trust.ops.agents.trust_level import AgentChange, ShownKey
    from cortex.trust.ops.votes.ballots import CountedVote, CountedVotes
    from cortex.trust.ops.votes.fact_votes import FactVotes, ShownVote
    from cortex.trust.ops.votes.policies import ClockConfirmed, PolicyView
    from cortex.trust.ops.votes.resolve import Resolution
    from cortex.trust.ops.votes.submit_event import SubmittedEvent
    from cortex.trust.ops.votes.tally import Tally

_HASH_CHARS = 16
_SIGNS = {1: "+1", -1: "-1", 0: " 0"}


def render_vote(vote: CountedVote, screen: Screen) -> Iterator[str]:
    yield _format_vote(vote)
    if not vote.queued:
        yield from _format_tally(vote)
        yield _format_entry(vote.entry, vote.hash)
    yield from _format_notes(vote.notes)


def render_vote_batch(votes: CountedVotes, screen: Screen) -> Iterator[str]:
    """Render each vote briefly. `cortex votes` shows the unmet conditions for a verdict."""
    for vote in votes.votes:
        yield _format_vote(vote)
        if not vote.queued:
            yield f"  {lines.describe_verdict(vote)}  {_format_entry(vote.entry, vote.hash)}"
        yield from _format_notes(vote.notes, "  ")


def _format_vote(vote: CountedVote) -> str:
    action = f"{lines.describe_vote(vote.vote)}  {shorten_id(vote.fact)}  by {one_line(vote.agent)}"
    if vote.queued:
        return f"queued: {action}  vote_id {vote.vote_id}"
    repeated = "already counted: " if vote.repeated else ""
    custody = " (signed by the server)" if vote.custody == "server" else ""
    return f"{repeated}{action}{custody}  {one_line(lines.describe_weight(vote))}"


def _format_tally(tally: Tally) -> Iterator[str]:
    yield lines.describe_verdict(tally)
    yield from map(one_line, lines.list_pending(tally.missing, tally.due))


def render_fact_votes(result: FactVotes, screen: Screen) -> Iterator[str]:
    yield f"{shorten_id(result.fact)}  revision {result.revision}"
    yield from _format_tally(result)
    if result.resolution is not None:
        yield from format_resolution(result.resolution, screen)
    yield from format_votes(result.votes, screen)
    yield from lines.list_omissions(result, "raise --limit")


def format_resolution(decision: AdminResolution, screen: Screen) -> Iterator[str]:
    """Format a resolution with its time and reason. The log records the admin key, but not who used it."""
    by = f"with the admin key {decision.key[:_HASH_CHARS]}…"
    yield f"{WORDS[decision.truth]} {by}  (entry {decision.entry}, {format_age(decision.at, screen.now)})"
    if decision.reason is not None:
        yield screen.line([(f"    {one_line(decision.reason)}", False)])


def format_votes(votes: list[ShownVote], screen: Screen) -> Iterator[str]:
    """Format each vote with its weight, or why it has none. The voter's stated reason goes below it."""
    width = max((count_cells(vote.agent) for vote in votes), default=0)
    level = max((len(vote.level) for vote in votes), default=0)
    for vote in votes:
        name = one_line(vote.agent)
        voter = f"{name}{' ' * (width - count_cells(name))}  {vote.level:<{level}}"
        entry_note = f"entry {vote.entry}, {format_age(vote.at, screen.now)}" + lines.describe_custody(vote.custody)
        yield f"  {_SIGNS[vote.vote]}  {voter}  {one_line(lines.describe_weight(vote))}  ({entry_note})"
        # A check's reason has a line for each piece of evidence, and Cortex has limited their length.
        if parse_reason(vote.reason) is not None:
            for line in (f"      {one_line(line)}" for line in str(vote.reason).splitlines()):
                yield from [line] if screen.width is None else wrap(line, screen.width, " " * 8)
        elif vote.reason is not None:
            yield screen.line([(f"      {one_line(vote.reason)}", False)])


def render_resolution(result: Resolution, screen: Screen) -> Iterator[str]:
    outcome = f"{WORDS[result.truth]}  {shorten_id(result.fact)}"
    yield f"{outcome}  agent reputations affected: {result.judged}"
    yield from _format_tally(result)
    yield _format_entry(result.entry, result.hash)
    yield from _format_notes(result.notes)


def render_agents(result: AgentList, screen: Screen) -> Iterator[str]:
    """Render one agent per line: `bob  standard  reputation 0.750  weight 1.099  votes: 3  keys: 1`."""
    width = max((count_cells(agent.name) for agent in result.agents), default=0)
    for agent in result.agents:
        yield screen.line([(_format_agent(agent, width), False)])
    if not result.agents:
        yield "no agents"
    if result.next is not None:
        yield f"more: --cursor {result.next}"


def _format_agent(agent: AgentSummary, width: int) -> str:
    name = one_line(agent.name)
    scores = f"reputation {agent.reputation:.3f}  weight {agent.weight:.3f}"
    custody = lines.describe_custody(agent.custody, "  ")
    return (
        f"{name}{' ' * (width - count_cells(name))}  {agent.level:<9}  {scores}  votes: {agent.votes}  keys: "
        f"{agent.keys}"
        f"{custody}"
    )


def render_agent(result: AgentView, screen: Screen) -> Iterator[str]:
    """Render an agent in full, including its keys and the log details that another machine needs to sign votes."""
    local_key = {"agent": "the agent's own", "server": "managed by Cortex"}.get(result.key_here or "", "none")
    yield f"{one_line(result.name)}  {result.level}  reputation {result.reputation:.3f}  weight {result.weight:.3f}"
    yield from format_pairs(
        [
            ("evidence", f"{result.evidence_for:.2f} for, {result.evidence_against:.2f} against"),
            ("votes", f"{result.votes:,}"),
            ("registered", result.registered),
            ("local key", local_key),
            ("log", f"{result.log}, {plurals.format_count(result.entries, 'entry', 'entries')}, last at {result.at}"),
            ("log key", result.vkey),
            ("admin key", result.admin),
            ("rule", str(result.policy.get("rule"))),
        ]
    )
    yield "keys:"
    for key in result.keys:
        yield f"  {_format_key(key)}"


def _format_key(key: ShownKey) -> str:
    end = "on" if key.until is None else f"to {key.until} ({key.ended})"
    projects = "" if key.projects == ["*"] else f"  for {one_line(', '.join(key.projects))}"
    return f"{key.public}  from entry {key.since} {end}  custody {key.custody}{projects}"


def render_agent_change(result: AgentChange, screen: Screen) -> Iterator[str]:
    level = "" if result.change == "revoked" else f"  {result.level}"
    yield f"{result.change}  {one_line(result.agent)}{level}"
    projects = "" if result.projects in ([], ["*"]) else f"  for {one_line(', '.join(result.projects))}"
    if result.public is not None:
        yield f"key {result.public}{projects}"
    if result.key_path is not None:
        yield f"private key in {one_line(result.key_path)}"
    yield _format_entry(result.entry, result.hash)
    yield from _format_notes(result.notes)


def render_submitted_event(result: SubmittedEvent, screen: Screen) -> Iterator[str]:
    yield f"{'already recorded' if result.repeated else 'accepted'}  {result.kind}  {result.event_id}"
    yield _format_entry(result.entry, result.hash)


def render_admin_status(result: AdminStatus, screen: Screen) -> Iterator[str]:
    detail = ""
    if result.in_force is not None:
        detail = ", the current key" if result.in_force else ", NOT the current key"
    if result.rotating:
        detail += "; a rotation is unfinished: run `cortex admin rotate` to complete it"
    yield from format_pairs(
        [("log", result.origin), ("admin key", result.admin), ("file", f"{result.path} ({result.state}{detail})")]
    )
    if result.in_force is False and result.public is not None:
        yield f"the file's key is {result.public}"
    if result.kept is not None:
        yield f"the current admin key is saved as {one_line(result.kept)}; Cortex moves it back when it is next needed"


def render_admin_change(result: AdminChange, screen: Screen) -> Iterator[str]:
    yield f"admin key {result.admin}"
    yield f"private key in {one_line(result.path)}; the previous key is saved next to it"
    yield _format_entry(result.entry, result.hash)


def render_policy(result: PolicyView, screen: Screen) -> Iterator[str]:
    """Render the voting parameters under the names that `--set` accepts."""
    yield from format_pairs(_list_parameters(result.policy))
    if result.entry is not None and result.hash is not None:
        yield _format_entry(result.entry, result.hash)
    yield from _format_notes(result.notes)


def _list_parameters(parameters: dict[str, Any]) -> Iterator[tuple[str, str]]:
    for name, value in parameters.items():
        if isinstance(value, dict):
            for level, (pro, con) in value.items():
                yield f"{name}.{level}", f"{pro} for, {con} against"
        else:
            yield name, str(value)


def render_clock_confirmation(result: ClockConfirmed, screen: Screen) -> Iterator[str]:
    if result.entry is None or result.hash is None:
        yield f"to be confirmed: from {result.before} to {result.at}"
        return
    yield f"confirmed: from {result.before} to {result.at}"
    yield _format_entry(result.entry, result.hash)


def _format_entry(entry: int, hashed: str) -> str:
    return f"entry {entry}  {hashed[:_HASH_CHARS]}…"


def _format_notes(notes: Iterable[str], indent: str = "") -> Iterator[str]:
    for note in notes:
        yield f"{indent}note: {one_line(note)}"
