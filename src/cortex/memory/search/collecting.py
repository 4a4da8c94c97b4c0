"""Collection of one database's candidates for a query. Filters are applied inside each list."""

import json
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from msgspec import Struct, structs

from cortex.db.connect import Tx
from cortex.memory.facts import change_order, lookup
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text, small_projects, spellings
from cortex.memory.index.fuse import ListName, Ranked
from cortex.memory.index.vector_query import VectorFilter, VectorHit, VectorSearch
from cortex.memory.index.vector_store import PASSAGE
from cortex.memory.search import dialogue_scores, period_ranking, relevance, scoped_bm25
from cortex.memory.search.application_scope import selects_user_data
from cortex.memory.search.candidates import SESSIONS, VECTOR_LISTS, Candidates, CandidateTraits, Lists, list_rows
from cortex.memory.search.query import SearchQuery, choose_depth
from cortex.memory.search.ranked_lists import ListReader
from cortex.memory.search.vector_filter import build_vector_filter
from cortex.sessions.kept import kept_sessions
from cortex.sessions.kept.turns import IS_NO_TURN
from cortex.trust.votes import tally

# In a user's dialogue, at least this many results of each list are scored.
CONTENDERS_MIN = 20
# A prefix that covers more projects is searched like the entire database, and only filters the results.
PREFIX_PROJECTS_MAX = 200
# The length of each list of saved sessions, and the number of their revisions up to which all are compared.
SESSIONS_DEPTH = 30
SESSIONS_COMPARED_MAX = 500

_EARLIEST = "1971-01-01T00:00:00.000000Z"
# SQL for when revision `r` was first recorded. An imported fact keeps the time from its source database, so a restored
# database ranks like the original. Since callers control `meta`, that time may only make a fact older.
FIRST_RECORDED = (
    f"min(r.recorded_at, ifnull(max('{_EARLIEST}',"
    " strftime('%Y-%m-%dT%H:%M:%fZ', r.meta ->> '$.imported.recorded_at')), r.recorded_at))"
)


_IS_EPISODE = f"(r.type = '{kept_sessions.TYPE}' AND r.thread IS NULL)"
_AMONG = "FROM json_each(?) AS j CROSS JOIN revision AS r ON r.id = j.value"


class Collected(Struct, frozen=True):
    """A database's candidates, the query as parsed for it, and the nearest passage of each revision."""

    candidates: Candidates
    parsed: full_text.Query | None
    depth: int
    parts: dict[int, VectorHit] = {}
    # Up to LIST_SPARE extra results, ranked just after the end of the vector list.
    spare: Ranked = ()
    has_sessions: bool = False


def collect_candidates(
    source: FactSource, near: VectorSearch | None, wanted: SearchQuery, view: TimeView, *, is_pooled: bool
) -> Collected:
    """Read a database's candidates. With `is_pooled`, add the data needed to rank them with those of other sources."""
    tx, filters = source
    has_words = wanted.mode != "semantic"
    numbers = filters.find_project_numbers(tx)
    windows = wanted.windows and has_turns(tx, numbers)
    if filters.projects is None and filters.reach.patterns is None and len(numbers or ()) > PREFIX_PROJECTS_MAX:
        numbers = None
    has_all_types = filters.sessions == "without" and not filters.types
    sessions = scoped_bm25.find_sessions(tx, numbers) if has_all_types else set()
    depth = choose_depth(wanted, is_reordered=windows or is_pooled or bool(sessions))
    if numbers == ():
        return Collected(Candidates(), full_text.parse(wanted.words, None) if has_words else None, depth)
    parsed = spellings.parse_search(tx, wanted.words, numbers) if has_words else None
    if parsed and numbers and wanted.speakers and selects_user_data(filters):
        parsed = scoped_bm25.drop_common_names(tx, parsed, wanted.speakers.named, numbers)
    narrow = structs.replace(build_vector_filter(filters, view, numbers), keeps_far=wanted.keeps_far)
    is_user_dialogue = windows and near is not None and not (is_pooled or wanted.boosts) and selects_user_data(filters)
    contenders = max(CONTENDERS_MIN, 2 * wanted.top_k)
    if is_user_dialogue:
        depth = min(depth, 2 * contenders)  # On LoCoMo, longer lists find no more answers.
    reader = ListReader(tx, parsed, near, depth, windows, has_words, filters.sessions, is_pooled)
    lists = reader.read(narrow)
    if is_user_dialogue:
        lists = _keep_contenders(lists, contenders)
    spare = reader.spare
    traits: defaultdict[int, CandidateTraits] = defaultdict(CandidateTraits)
    more: list[Lists] = []
    whole_query: Ranked = ()
    if wanted.phrase is not None:
        dated = period_ranking.PeriodSearch(reader, wanted.query, wanted.phrase, narrow)
        more, whole_query = period_ranking.collect_dated(dated, lists, traits)
    if has_all_types and _has_episodes(tx, numbers):
        episodes = _find_episodes(tx, list_rows(lists, *more))
        for row in episodes:
            traits[row].is_episode = True
        if 2 * len(episodes) >= depth:  # they may have crowded the facts out of the lists
            more.append(reader.read(structs.replace(narrow, sql=f"NOT {_IS_EPISODE} AND {narrow.sql}")))
    if sessions:
        only = build_vector_filter(structs.replace(filters, sessions="only"), view, numbers)
        more += _add_sessions(reader, wanted, only, sessions, lists, traits)
    candidates = Candidates(
        lists=lists,
        more={name: [one for each in more for one in each.get(name, ())] for name in lists},
        whole_query=whole_query,
        words=reader.words,
        traits=traits,
        nearness=relevance.judge_relevance(tx, lists, parsed, wanted.floor, understood=wanted.understood),
        speakers=wanted.speakers,
        understood=wanted.understood,
    )
    candidates = add_traits(tx, wanted, candidates, is_pooled=is_pooled)
    return Collected(candidates, parsed, depth, reader.parts, spare, has_sessions=bool(sessions))


def _add_sessions(
    facts: ListReader,
    wanted: SearchQuery,
    narrow: VectorFilter,
    rows: set[int],
    lists: Lists,
    traits: defaultdict[int, CandidateTraits],
) -> list[Lists]:
    """Add the best saved sessions to the facts' lists, traits and statistics. Return the lists for the query's period.

    They are read separately, so that they neither crowd the facts out of the lists nor make their words look common.
    """
    among = list(rows) if len(rows) <= SESSIONS_COMPARED_MAX else None
    reader = replace(facts, depth=SESSIONS_DEPTH, has_windows=False, sessions="only", among=among, words={})
    own = reader.read(narrow)
    dated: list[Lists] = []
    if wanted.phrase is not None:
        search = period_ranking.PeriodSearch(reader, wanted.query, wanted.phrase, narrow)
        dated, _ = period_ranking.collect_dated(search, own, traits)
    for name, ranked in own.items():
        lists[name] = sorted([*lists[name], *ranked], key=lambda one: -one[1])
    for row in rows.intersection([*traits, *list_rows(own, *dated)]):
        traits[row].is_session = True
    if "text" in reader.words:
        facts.words[SESSIONS] = reader.words["text"]
    return dated


def _keep_contenders(lists: Lists, count: int) -> Lists:
    """Drop the results that no list has among its first `count`. They rarely win, and scoring a turn is slow.

    The last result of each list stays, because it sets the scale of the fusion.
    """
    contenders = {row for ranked in lists.values() for row, _ in (*ranked[:count], *ranked[-1:])}
    return {name: [one for one in ranked if one[0] in contenders] for name, ranked in lists.items()}


def add_traits(tx: Tx, wanted: SearchQuery, candidates: Candidates, *, is_pooled: bool) -> Candidates:
    """Read the traits that the ranking of this query needs."""
    traits = defaultdict(CandidateTraits, candidates.traits)
    lists = {name: [*ranked, *candidates.more.get(name, ())] for name, ranked in candidates.lists.items()}
    rows = list_rows(candidates.lists, candidates.more)
    for row, names in _find_unembedded(tx, lists).items():
        traits[row].unembedded = tuple(sorted(names))
    has_windows = "text-window" in lists or "vector-window" in lists
    turns = dialogue_scores.read_turns(tx, rows, wanted.speakers) if has_windows else {}
    for row, turn in turns.items():
        traits[row].turn = turn
    if wanted.speakers is not None:
        for row in dialogue_scores.find_mentions(tx, rows, turns, wanted.speakers):
            traits[row].names_speaker = True
    if is_pooled or wanted.boosts or wanted.phrase is not None or change_order.is_merged(tx):
        _read_revisions(tx, sorted({*rows, *traits, *dict(candidates.whole_query)}), traits)
    return structs.replace(candidates, traits=dict(traits))


def has_turns(tx: Tx, numbers: tuple[int, ...] | None) -> bool:
    if numbers is None:
        return tx.execute("SELECT 1 FROM turn_window LIMIT 1").fetchone() is not None
    sql = f"SELECT 1 FROM {small_projects.REVISIONS} WHERE r.thread IS NOT NULL AND r.retired_at IS NULL"
    sql += f" AND {IS_NO_TURN} LIMIT 1"
    return tx.execute(sql, small_projects.bind_projects(numbers)).fetchone() is not None


def _has_episodes(tx: Tx, numbers: tuple[int, ...] | None) -> bool:
    sql = f"SELECT 1 FROM {small_projects.REVISIONS} WHERE r.type = '{kept_sessions.TYPE}' LIMIT 1"
    return numbers is None or tx.execute(sql, small_projects.bind_projects(numbers)).fetchone() is not None


def _find_episodes(tx: Tx, rows: list[int]) -> list[int]:
    episodes: Any = tx.execute(f"SELECT r.id {_AMONG} WHERE {_IS_EPISODE}", (json.dumps(rows),))
    return [row for (row,) in episodes]


def _read_revisions(tx: Tx, rows: list[int], traits: defaultdict[int, CandidateTraits]) -> None:
    revisions: Any = tx.execute(
        f"SELECT r.id, r.fact_id, r.rev, r.type, r.valid_from, {FIRST_RECORDED}, {lookup.STANDING} {_AMONG}",
        (json.dumps(rows),),
    )
    for row, fact_id, rev, kind, valid_from, recorded_at, standing in revisions:
        own = traits[row]
        own.fact_id = fact_id
        own.rev = rev
        own.is_decision = kind == "decision"
        own.valid_from = valid_from
        own.known_since = min(valid_from, recorded_at)
        if standing is not None:
            own.consensus = min(2.0, max(0.0, tally.parse_tally(standing)[2]))


def _find_unembedded(tx: Tx, lists: Mapping[ListName, Ranked]) -> dict[int, frozenset[ListName]]:
    """Map each result that has no embedding yet to the vector lists, which cannot score it."""
    if "vector" not in lists or "text" not in lists:
        return {}
    if tx.execute("SELECT 1 FROM pending LIMIT 1").fetchone() is None:
        return {}
    row_ids = {row_id for ranked in lists.values() for row_id, _ in ranked}
    rows: Any = tx.execute(
        "SELECT p.revision_id FROM json_each(?) AS j CROSS JOIN pending AS p ON p.revision_id = j.value AND p.task = ?",
        (json.dumps(list(row_ids.difference(dict(lists["vector"])))), PASSAGE),
    )
    return {row_id: frozenset(lists.keys() & VECTOR_LISTS) for (row_id,) in rows}
