"""The links from rules, candidates, lessons and learned facts to the turns that they came from.

A link is a mark in the private ledger (`facts/marks.py`). It has no text, needs no revision, and stays behind when its
fact is shared. A fact has one statement for each time that it was stated, and each statement names its own turn.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

from msgspec import Struct

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.ledger.chain import LogAppender
from cortex.ledger.mark_entries import DERIVED, REPEATED, SESSION_TURN, SOURCE_TURN, STATED_BY
from cortex.memory.facts import lookup
from cortex.memory.facts.text_lines import split_words
from cortex.memory.model import Fact
from cortex.memory.versions import histories
from cortex.sessions.kept import captured, kept_sessions, turns
from cortex.sessions.learned.messages import LEARNED_FROM
from cortex.sessions.learned.records import QUOTE_KEY

# The revisions after the row `:after`. The types come from an index, so the long row of a turn or an imported message
# is never touched.
_STATEMENTS = (
    "revision AS r WHERE r.id IN"
    f" (SELECT id FROM revision WHERE +id > :after AND type NOT IN ('{turns.TYPE}', 'episode'))"
)
_IS_LEARNED = f"""r.number = 1 AND instr(r.meta, '"{QUOTE_KEY}"')"""
_IS_CAPTURED = (
    f"instr(r.meta, :key) AND :key IN (r.meta ->> '$.{captured.SESSION_KEY}', r.meta ->> '$.{captured.STATED_IN_KEY}')"
)
_CANDIDATES = f"SELECT r.fact_id, r.valid_from, {_IS_CAPTURED} FROM {_STATEMENTS} AND ({_IS_LEARNED} OR {_IS_CAPTURED})"
# A hook may record a rule this long before the client dates its session.
_EARLY_SECONDS = 60
_REPEATS = "SELECT ts, digest FROM transactions WHERE subject = ? ORDER BY ts DESC"


class SourceTurn(NamedTuple):
    """A turn from which facts may have come. It lasted from `at` to `until`."""

    id: str
    at: str
    until: str = ""
    prompt: str = ""
    answer: str = ""


class TurnLink(Struct, frozen=True):
    """A fact and one of its turns. `stated_at` names the statement that the turn made, if the fact records one."""

    fact_id: str
    turn_id: str
    session_id: str
    stated_at: str = ""


def list_derived(tx: Tx, turn_ids: Iterable[str], pending: Iterable[TurnLink] = ()) -> list[str]:
    """Return the facts of these turns with all their versions. Some may be erased, for example by a share."""
    wanted = dict.fromkeys(turn_ids)
    linked = [fact_id for turn_id in wanted for fact_id in histories.read_links(tx, DERIVED, turn_id)]
    return histories.collect_ids(tx, [*linked, *(link.fact_id for link in pending if link.turn_id in wanted)])


def list_sources(tx: Tx, fact_id: str) -> list[str]:
    """Return the turns of a fact and of its other versions."""
    versions = histories.collect_ids(tx, [fact_id])
    return list(dict.fromkeys(turn for one in versions for turn in histories.read_links(tx, SOURCE_TURN, one)))


def list_statements(tx: Tx, history: Sequence[Fact]) -> dict[str, str | None]:
    """Map each time at which a fact was stated to the key of its session, if a hook recorded the statement."""
    sessions = {fact.recorded_at: (fact.meta or {}).get(captured.STATED_IN_KEY) for fact in history}
    rows: Any = tx.execute(_REPEATS, (REPEATED + history[0].id[8:],))
    statements = {times.from_micros(int.from_bytes(digest[24:])): sessions.get(ts) for ts, digest in rows}
    return statements | {history[0].valid_from: sessions[history[0].recorded_at]}


def list_stating_turns(tx: Tx, fact_id: str, stated_at: str) -> list[str]:
    return histories.read_links(tx, STATED_BY, _identify_statement(fact_id, stated_at))


def list_linked_turns(tx: Tx, session_id: str) -> list[str]:
    """Return the turns of a session from which facts came, whether or not they are kept."""
    return histories.read_links(tx, SESSION_TURN, _identify_session(session_id))


def list_kept_ids(tx: Tx, session: str) -> list[str]:
    """Return the first id of each of a session's kept turns, in any project."""
    rows: Any = tx.execute(
        "SELECT r.meta ->> ? FROM project AS p CROSS JOIN revision AS r INDEXED BY revision_thread"
        " ON r.project_id = p.id WHERE r.thread = ? AND r.type = ?",
        (f'$."{turns.ORIGIN_KEY}"', turns.name_thread(session), turns.TYPE),
    )
    return [turn_id for (turn_id,) in rows]


def find_message_links(tx: Tx, session_id: str) -> list[TurnLink]:
    """Return the missing links of the messages that `cortex import` made of a session's turns."""
    rows: Any = tx.execute(
        "SELECT r.fact_id, r.meta ->> ? AS turn, r.valid_from FROM project AS p CROSS JOIN revision AS r INDEXED BY"
        " revision_thread ON r.project_id = p.id WHERE r.thread = ? AND r.number = 1 AND typeof(turn) = 'text'",
        (f'$."{LEARNED_FROM}"', turns.name_thread(session_id)),
    ).fetchall()
    links = (TurnLink(fact_id, turn_id, session_id, at) for fact_id, turn_id, at in rows)
    return [link for link in links if not _exists(tx, link)]


def list_unlinked(tx: Tx) -> list[str]:
    """Return the learned facts of an earlier release whose session is unknown."""
    rows: Any = tx.execute(
        f"SELECT r.fact_id FROM {_STATEMENTS} AND {_IS_LEARNED}"
        f" AND r.valid_from NOT IN (SELECT valid_from FROM revision WHERE type = '{turns.TYPE}')",
        {"after": 0},
    ).fetchall()
    return [fact_id for (fact_id,) in rows if not list_sources(tx, fact_id)]


def find_kept_links(tx: Tx, thread: Sequence[Fact]) -> list[TurnLink]:
    """Return the missing links to the kept turns of one whole conversation."""
    if not thread:
        return []
    sources = []
    for turn in thread:
        meta = turn.meta or {}
        sources.append(
            SourceTurn(meta[turns.ORIGIN_KEY], turn.valid_from, meta[turns.ANSWERED_KEY], *turns.read_text(turn))
        )
    return find_links(tx, str(thread[0].thread).removeprefix(turns.THREAD_PREFIX), sources)


def find_links(
    tx: Tx,
    session_id: str,
    sources: Sequence[SourceTurn],
    lesson_ids: Sequence[str] = (),
    *,
    began: str = "",
    lacks_rewound: bool = False,
) -> list[TurnLink]:
    """Return the missing links to a session's turns. `lesson_ids` may have been stored by another session first.

    The facts that were recorded before the session `began` are not searched.
    With `lacks_rewound`, the client deletes rewound turns. A rule whose turn is gone then gets a stand-in for it.
    """
    key = kept_sessions.make_session_key(session_id)
    matcher = _Matcher(sources, lacks_rewound=lacks_rewound)
    rows: Any = tx.execute(_CANDIDATES, {"key": key, "after": _find_row_before(tx, began)}).fetchall()
    captures = [fact_id for fact_id, _, is_captured in rows if is_captured]
    links = []
    for fact_id in dict.fromkeys([*captures, *lesson_ids]):
        history = lookup.read_history(tx, fact_id)
        if not history:
            continue
        first = history[0]
        if captured.SESSION_KEY in (first.meta or ()):
            matches = matcher.match_lesson(first, is_own=(first.meta or {})[captured.SESSION_KEY] == key)
        else:
            own = [at for at, stated_in in list_statements(tx, history).items() if stated_in == key]
            matches = matcher.match_rule(first, [at for at in own if not list_stating_turns(tx, fact_id, at)])
        links += [TurnLink(fact_id, turn_id, session_id, at) for turn_id, at in matches]
    # A learned fact is dated exactly as its turn.
    by_time = {turn.at: turn.id for turn in sources}
    for fact_id, at, is_captured in rows:
        if at in by_time and not is_captured:
            links.append(TurnLink(fact_id, by_time[at], session_id, at))
    return [link for link in links if not _exists(tx, link)]


def _find_row_before(tx: Tx, began: str) -> int:
    """Return the last revision from before a session, or 0. After the clock was set back, the order says nothing."""
    if not began or began > times.now():
        return 0
    query = "SELECT id FROM revision WHERE recorded_at < ? ORDER BY id DESC LIMIT 1"
    return int(tx.execute(query, (times.add_seconds(began, seconds=-_EARLY_SECONDS),)).get or 0)


def write_links(tx: Tx, log: LogAppender, links: Iterable[TurnLink]) -> None:
    written = set()
    for link in links:
        project = query_value(tx, lookup.PROJECT_OF_FACT, (link.fact_id,))
        if project is None or _exists(tx, link):
            continue
        entries = [
            (SOURCE_TURN, link.fact_id, link.turn_id),
            (DERIVED, link.turn_id, link.fact_id),
            (SESSION_TURN, _identify_session(link.session_id), link.turn_id),
        ]
        if link.stated_at:
            entries.append((STATED_BY, _identify_statement(link.fact_id, link.stated_at), link.turn_id))
        for mark, own_id, other_id in entries:
            if (mark, own_id, other_id) not in written and other_id not in histories.read_links(tx, mark, own_id):
                histories.write_link(log, mark, own_id, other_id, str(project))
                written.add((mark, own_id, other_id))


def _exists(tx: Tx, link: TurnLink) -> bool:
    if link.stated_at:
        return link.turn_id in list_stating_turns(tx, link.fact_id, link.stated_at)
    return link.turn_id in histories.read_links(tx, SOURCE_TURN, link.fact_id)


def _identify_session(session_id: str) -> str:
    return ids.uuid8(f"session\n{session_id}")


def _identify_statement(fact_id: str, stated_at: str) -> str:
    return ids.uuid8(f"statement\n{fact_id}\n{stated_at}")


class _Matcher:
    """Finds the turns with a fact's words. Its methods yield a turn's id, and the statement that it made or ""."""

    def __init__(self, sources: Sequence[SourceTurn], *, lacks_rewound: bool) -> None:
        self._lacks_rewound = lacks_rewound
        self._sources = sources
        self._join_words = cache(lambda text: f" {' '.join(split_words(text))} ")

    def match_rule(self, rule: Fact, statements: list[str]) -> Iterator[tuple[str, str]]:
        """Take the nearest prompt, because the hook and the client each read the clock."""
        for at in statements:
            stating = [turn for turn in self._sources if self._has_words(turn.prompt, rule)]
            # A long prompt is kept without its middle.
            stating = stating or [turn for turn in self._sources if turns.GAP in turn.prompt and _is_near(turn, at)]
            if stating:
                yield min(stating, key=lambda turn: _measure_distance(turn, at)).id, at
            elif self._lacks_rewound and at < self._sources[-1].at:
                yield _identify_statement(rule.id, at), at

    def match_lesson(self, lesson: Fact, *, is_own: bool) -> Iterator[tuple[str, str]]:
        """A lesson is dated as its answer. A kept turn lacks the lessons of the agent's earlier remarks."""
        stating = [turn for turn in self._sources if self._has_words(turn.answer, lesson)]
        if is_own and not stating:
            stating = [turn for turn in self._sources if turn.at <= lesson.valid_from <= turn.until][-1:]
        for turn in stating:
            yield turn.id, lesson.valid_from if is_own else ""

    def _has_words(self, text: str, fact: Fact) -> bool:
        # The fact may have been shortened, or have lost a secret.
        words = self._join_words(max(re.split(r"\[[^\]]*\]|…", fact.content), key=len))
        return bool(words.strip()) and words in self._join_words(text)


def _measure_distance(turn: SourceTurn, at: str) -> float:
    return abs(times.to_micros(turn.at) - times.to_micros(at)) / 1e6


def _is_near(turn: SourceTurn, at: str) -> bool:
    return _measure_distance(turn, at) <= captured.SAME_PROMPT_SECONDS
