"""Text output of agent sessions and clients."""

from collections.abc import Iterator, Sequence

from cortex.base import times
from cortex.base.ids import shorten_id
from cortex.base.plurals import format_count
from cortex.base.quoting import abridge
from cortex.cli.output.plain import format_pairs
from cortex.cli.terminal import Screen, count_cells, join_lines, one_line, wrap
from cortex.memory.recall.fact_lines import format_age
from cortex.sessions.ops.activity.labels import describe_event, describe_state
from cortex.sessions.ops.activity.model import (
    ROWS_MAX,
    Activity,
    ActivityEvent,
    ActivityTotal,
    AgentSession,
    ClientActivity,
    FactDelivery,
    FactReach,
    ToldFact,
)

INSTALL_HINT = "run `cortex install` to connect Claude Code, Codex, Cursor and others"

_HEADINGS = ("session", "client", "project", "last", "briefed", "added", "pointers", "tools", "stored", "tokens")
_DELIVERY_HEADINGS = ("time", "person", "agent", "session", "how", "seen", "revision")
_TEXT_COLUMNS = 4
_INDENT = " " * 4
_UNUSED_CHARS = 100


def render_activity(activity: Activity, screen: Screen) -> Iterator[str]:
    """Render a table of sessions, or each session in full if the result includes events."""
    if activity.reach is not None:
        yield from _render_reach(activity.reach, screen)
        if activity.more:
            yield f"Only the latest {ROWS_MAX:,} are listed."
        return
    if activity.other_clients:
        yield f"That client has no sessions. Clients with sessions: {one_line(', '.join(activity.other_clients))}."
    elif not activity.sessions:
        yield "No agent sessions are recorded since the install. `cortex search` finds earlier ones, if they are kept."
        yield from format_pairs(list_client_rows(activity.clients, screen))
    elif activity.sessions[0].events:
        for number, session in enumerate(activity.sessions):
            yield from [""] if number else []
            yield from _render_session(session, screen)
    else:
        yield from _render_sessions(activity.sessions, screen)
        yield ""
        yield "Columns count facts: briefed at the start, added by hooks, the pointers among those, from tools, stored."
        yield f"To show one session in full: cortex activity {activity.sessions[0].id}"
    if activity.more:
        yield "To see earlier sessions, raise --limit or filter with --client."


def list_client_rows(clients: Sequence[ClientActivity], screen: Screen) -> Iterator[tuple[str, str]]:
    """Yield a row for each client. If none is installed, add a row that explains how to connect one."""
    texts = [_describe_client(client, screen) for client in clients]
    if not any(client.installed for client in clients):
        texts.append(f"none installed: {INSTALL_HINT}")
    for number, text in enumerate(texts):
        yield "" if number else "clients", text


def _describe_client(client: ClientActivity, screen: Screen) -> str:
    parts = ["installed"] if client.installed else []
    parts.append(
        f"last used {format_age(client.last_used_at, screen.now)} ago" if client.last_used_at else "no use recorded"
    )
    parts += [] if client.keeps_sessions else ["sessions not recorded"]
    return f"{client.name}: {', '.join(parts)}"


def _render_reach(reach: FactReach, screen: Screen) -> Iterator[str]:
    if reach.deliveries:
        rows = [_DELIVERY_HEADINGS, *map(_list_delivery_cells, reach.deliveries)]
        yield from (line.rstrip() for line in _render_table(rows, len(_DELIVERY_HEADINGS)))
        yield ""
    elif reach.fact is not None:
        yield f"No delivery of {shorten_id(reach.fact)} is recorded."
    elif reach.unused:
        yield f"No delivery is recorded for {format_count(len(reach.unused), 'current fact')}:"
        for fact in reach.unused:
            text = abridge(join_lines(fact.content), _UNUSED_CHARS)
            yield f"{shorten_id(fact.id)}  {one_line(fact.type)}  {format_age(fact.recorded_at, screen.now)}  {text}"
        yield ""
    else:
        yield "The project has no unused facts."
    if not all(delivery.is_shown for delivery in reach.deliveries):
        yield '"maybe": the server sent the fact, but a client shows only those that are new and fit its budget.'
    if reach.only_own:
        yield "This covers only your own agents."
    if reach.recorded_since is not None:
        yield f"The record begins at {_format_time(reach.recorded_since)}."
    yield from (f"Incomplete: {one_line(gap)}" for gap in reach.gaps)


def _list_delivery_cells(delivery: FactDelivery) -> tuple[str, ...]:
    person = "(you)" if delivery.is_own else delivery.person or "(owner)"
    state = describe_state(delivery)
    cells = (
        _format_time(delivery.at),
        person,
        delivery.agent,
        delivery.session or "-",
        describe_event(delivery),
        "yes" if delivery.is_shown else "maybe",
        f"{delivery.revision} ({state})" if state else str(delivery.revision),
    )
    return tuple(map(one_line, cells))


def _render_table(rows: Sequence[tuple[str, ...]], text_columns: int) -> Iterator[str]:
    widths = [max(map(count_cells, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        padded = [(cell, " " * (width - count_cells(cell))) for cell, width in zip(row, widths, strict=True)]
        yield "  ".join(cell + pad if at < text_columns else pad + cell for at, (cell, pad) in enumerate(padded))


def _render_sessions(sessions: list[AgentSession], screen: Screen) -> Iterator[str]:
    """Yield a table with each session's title below its row. In a pipe, the title ends the row."""
    heading, *rows = _render_table([_HEADINGS, *(_list_cells(one, screen) for one in sessions)], _TEXT_COLUMNS)
    yield heading
    for session, row in zip(sessions, rows, strict=True):
        title = one_line(session.title)
        if title and screen.width is not None:
            yield from (row, screen.line([(_INDENT + title, True)]))
        else:
            yield f"{row}  {title}".rstrip()


def _list_cells(session: AgentSession, screen: Screen) -> tuple[str, ...]:
    added = session.prompts
    counts = [session.briefing.facts, added.facts, added.pointers, session.tools.facts, session.changes.facts]
    names = (session.id, session.client, session.project, format_age(session.last_at, screen.now))
    return (*map(one_line, names), *(f"{count:,}" for count in (*counts, session.tokens)))


def _render_session(session: AgentSession, screen: Screen) -> Iterator[str]:
    yield from format_pairs(
        [
            ("session", session.id),
            *([("title", session.title)] if session.title else []),
            ("agent", session.agent),
            ("project", session.project),
            ("time", f"{_format_time(session.started_at)} to {_format_time(session.last_at)}"),
            ("briefing", _describe_total(session.briefing)),
            ("added by hooks", _describe_total(session.prompts)),
            ("from tools", f"{_describe_total(session.tools)}, in {format_count(session.tools.events, 'call')}"),
            ("stored or changed", _describe_total(session.changes)),
            ("total sent", format_count(session.tokens, "token")),
        ]
    )
    for number, event in enumerate(session.events):
        yield ""
        yield from _render_event(event, screen)
        if number == 0 and session.omitted_events:
            yield from ("", f"({format_count(session.omitted_events, 'event')} not shown)")


def _describe_total(total: ActivityTotal) -> str:
    pointers = f" ({format_count(total.pointers, 'pointer')})" if total.pointers else ""
    return f"{format_count(total.facts, 'fact')}{pointers}, {format_count(total.tokens, 'token')}"


def _render_event(event: ActivityEvent, screen: Screen) -> Iterator[str]:
    size = f"  ({format_count(event.tokens, 'token')})" if event.tokens else ""
    yield screen.line([(f"{_format_time(event.at)}  ", False), (one_line(describe_event(event)), True), (size, False)])
    for sign, facts in (("+", event.changed), (" ", event.shown)):
        for fact in facts:
            text = f"{sign} {_describe_fact(fact)}"
            yield from [text] if screen.width is None else wrap(text, screen.width, _INDENT)


def _describe_fact(fact: ToldFact) -> str:
    marks = [*(["private"] if fact.private else []), *filter(None, [describe_state(fact)])]
    if fact.replaced_by:
        marks[-1] += f" by {shorten_id(fact.replaced_by)}"
    marks += map(one_line, fact.caveats)
    return (
        f"{shorten_id(fact.id)}  {one_line(fact.type)}  "
        f"{''.join(f'[{mark}] ' for mark in marks)}{join_lines(fact.content)}"
    )


def _format_time(at: str) -> str:
    return f"{times.parse(at).astimezone():%Y-%m-%d %H:%M}"
