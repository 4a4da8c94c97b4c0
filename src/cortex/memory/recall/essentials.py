"""Selection of the facts for a briefing without a query: some of each type, and the last session."""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct, structs

from cortex.base import limits, rule_scopes
from cortex.db.connect import Tx, query_integer, query_value
from cortex.ledger.fact_fields import RECORD_META_KEY
from cortex.ledger.mark_entries import REPEATED, is_of_kind_sql
from cortex.memory.anchors.briefing import BriefingAnchors
from cortex.memory.facts import change_order, lookup, marks
from cortex.memory.gate import audience, gated
from cortex.memory.gate.audience import IS_PROPOSAL
from cortex.memory.gate.filters import Filters
from cortex.memory.gate.sources import FactSource, keep_vouched, narrow_sources
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import GIT_META_KEY, Fact
from cortex.memory.projects import projects
from cortex.memory.recall import arranging, briefings, fading, ranks, rule_files, shares
from cortex.memory.recall.arranging import NOTHING, Selection
from cortex.memory.recall.briefings import Briefing
from cortex.memory.recall.line_writer import CHARS_PER_TOKEN, RECALL_LINE_TOKENS
from cortex.memory.updates import reading
from cortex.sessions.kept import kept_sessions
from cortex.sessions.kept.captured import LESSON_TAG
from cortex.sessions.learned.opening import open_records
from cortex.settings.project_detection import USER

# The last session is searched for among this many recent episodes.
RECALL_EPISODES_LOOKED = 10
# Read more than can be shown, because collapsing repeats and a hook's filters remove some facts.
_SURPLUS = 1.4
_DOCUMENTS_MAX = 8
# A briefing has this many of its reader's own waiting proposals.
_PROPOSALS_MAX = 5
_HAS_NOTES = "Imported notes are not shown here. cortex_recall finds them by subject."
# Each repeat makes a fact rank as if it were this many days newer.
_REPEAT_DAYS = 10
_REPEATS_COUNTED_MAX = 3
_REPEATS = (
    "(SELECT count(*) FROM (SELECT 1 FROM fact_repeat AS own CROSS JOIN fact_repeat AS other ON other.group_id ="
    f" own.group_id AND other.fact_id <> own.fact_id WHERE own.fact_id = r.fact_id LIMIT {_REPEATS_COUNTED_MAX}))"
)
_SECTIONS = f"FROM revision AS r WHERE r.project_id = :place AND r.type = :kind AND {ranks.IS_SECTION} = 1"
# A rule that is still in its file is current, however old its commit is. It therefore ranks by the time of its import.
_IS_DATED_BY_GIT = f"""(r.meta ->> '$."{GIT_META_KEY}".date') IS 'commit'"""
_SECTIONS_LOOKED = 50
_BY_ROW_ID = "FROM revision AS r NOT INDEXED CROSS JOIN project AS p ON p.id = r.project_id"
# Whether git dated one of the oldest sections. It is NULL if there are no sections.
_HAS_GIT_DATES = (
    f"SELECT max({_IS_DATED_BY_GIT}) FROM (SELECT meta {_SECTIONS} ORDER BY valid_from LIMIT {_SECTIONS_LOOKED}) AS r"
)
# A briefing has only the outline of a decision record's outcome, which takes about this many bytes.
_OUTLINE_BYTES = 180
_RECORD_PART = f"""iif(instr(r.meta, '{RECORD_META_KEY}'), r.meta ->> '$."{RECORD_META_KEY}".part', NULL)"""
_SHOWN_BYTES = f"iif({_RECORD_PART} = 'outcome', {_OUTLINE_BYTES}, octet_length(r.content))"
_TASKS_LOOKED = 150
_COUNTED_ROWS_MAX = 500
# A captured lesson that no person has changed, and that `cortex learn` has not judged to be worth keeping.
_IS_UNCONFIRMED = (
    f"""(instr(ifnull(r.tags, ''), '"{LESSON_TAG}"')"""
    " AND r.salt = (SELECT salt FROM revision WHERE fact_id = r.fact_id AND number = 1)"
    " AND r.fact_id NOT IN (SELECT value FROM json_each(:judged)))"
)
_OLDEST_TASK = (
    f"SELECT r.valid_from FROM revision AS r WHERE r.project_id = ? AND r.type = 'task' AND {ranks.IS_SECTION} = 0"
    f" AND NOT {IS_PROPOSAL} ORDER BY r.valid_from DESC LIMIT 1 OFFSET {_TASKS_LOOKED}"
)
# Verified facts are included regardless of age. The limit leaves room for new facts.
_VERIFIED_MAX = 12
# Verified facts have no index, so only the tallies of the newest facts are searched.
_TALLIES_LOOKED = 10_000
_VERIFIED_IDS = " UNION ALL ".join(
    f"SELECT fact FROM (SELECT fact, verdict, resolved FROM {table} ORDER BY fact DESC LIMIT {_TALLIES_LOOKED})"
    " WHERE iif(resolved, resolved > 0, verdict = 'verified')"
    for table in ("vote_tally", "hub_verdict")
)
# Nor has the time of a repeat. The facts that were last repeated are read apart from the newest ones.
_REPEATED_MAX = 30
_REPEATED_ROWS = (
    "(SELECT lower(hex(substr(m.digest, 1, 4))) || substr(m.subject, 9) AS id, max(m.ts) AS ts FROM transactions AS m"
    f" WHERE {is_of_kind_sql(REPEATED)} AND m.ts <= :as_of GROUP BY m.subject) AS mark CROSS JOIN revision AS r"
    f" INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = mark.id {gated.JOIN_PROJECT} AND NOT {ranks.IS_SECTION}"
    f" AND r.type <> '{kept_sessions.TYPE}'"
)
_HAS_LATER = (
    "EXISTS (SELECT 1 FROM fact_link WHERE earlier = r.fact_id AND NOT repeats"
    f" AND (score >= {reading.REPLACED_SCORE} OR {reading.HAS_CURRENT_RULES}))"
)

# Sections of these types are briefed even if their document is a note.
BRIEFED_TYPES = ("preference", "decision")
# Work limits for each project: the documents that are named, and those whose sections are looked at.
_NAMES_MAX = 50_000
_INSPECTED_MAX = 2_000
_STATEMENT_BYTES_MAX = 200

# Each step skips to the next document in the index of fact keys.
_NEXT_NAME = (
    "(SELECT substr(key, 1, instr(key, '#') - 1) FROM revision INDEXED BY revision_slot"
    " WHERE project_id = ?1 AND key >= {} AND instr(key, '#') ORDER BY key LIMIT 1)"
)
_FIRST_NAME = _NEXT_NAME.format("''")
_LATER_NAME = _NEXT_NAME.format("name || '$'")
_NAMES = (
    f"WITH RECURSIVE document (name) AS (SELECT {_FIRST_NAME} UNION ALL SELECT {_LATER_NAME} FROM document"
    f" WHERE name IS NOT NULL LIMIT {_NAMES_MAX}) SELECT name FROM document WHERE name IS NOT NULL"
)
_OF_DOCUMENT = (
    "FROM revision AS r INDEXED BY revision_slot CROSS JOIN project AS p ON p.id = r.project_id"
    " WHERE r.project_id = :place AND r.key >= d.value || '#' AND r.key < d.value || '$'"
)
# The rows of the documents in the JSON list `:briefed`.
BRIEFED_ROWS = (
    "SELECT s.id FROM json_each(:briefed) AS d CROSS JOIN revision AS s INDEXED BY revision_slot"
    " ON s.project_id = :place AND s.key >= d.value || '#' AND s.key < d.value || '$'"
)
# A file that a rule file imports has a stored scope. A section with votes may lack it, so a few are checked.
_TRAITS = (
    f"d.value = '' OR NOT {ranks.IS_DOCUMENT_PART} AS is_stored, octet_length(r.content) AS bytes,"
    f" instr(ifnull(r.meta, ''), '{rule_scopes.META_KEY}') > 0 AS is_imported"
)
_SECTIONS_CHECKED = 3
_NOTE, _STATEMENT, _IMPORTED = range(3)
# A file with one short statement is a fact like any other. This is NULL if the reader may see none of a file.
_KIND = (
    f"iif(count(*), iif(max(is_imported), {_IMPORTED}, iif(max(is_stored) OR count(*) = 1"
    f" AND max(bytes) <= :statement_bytes, {_STATEMENT}, {_NOTE})), NULL)"
)
# No briefing has room for a file with this many sections.
_RULE_SECTIONS_MAX = 1_000


def brief_essentials(
    sources: Sequence[FactSource],
    view: TimeView,
    remote: Selection,
    *,
    max_tokens: int,
    now: str,
    anchors: BriefingAnchors,
    select_included: Callable[[Selection], Selection] = lambda own: NOTHING,
) -> Briefing:
    """Build the briefing within `max_tokens`. `remote` holds the facts that a server selected for it.

    `select_included` returns the included facts, given the project's own.
    """
    candidates = select_essentials(sources, view, remote, max_tokens=max_tokens)
    if not _is_filtered(sources[0].filters):
        candidates = rule_files.fit_rule_files(candidates, max_tokens)
    apart = frozenset(candidates.unvouched)
    arranged = arranging.arrange_facts(sources, view, anchors.add_nearby(candidates.facts, apart), apart)
    arranged = arranging.finish_arrangement(sources, view, arranged, remote)
    others = select_included(candidates)
    return briefings.build_briefing(
        [*anchors.attach_states(arranged.facts), *others.facts],
        max_tokens=max_tokens,
        now=now,
        apart=apart.union(others.unvouched),
        notes=[*remote.notes, *candidates.notes, *others.notes],
        links=arranging.add_links(arranged, others),
        unread=arranging.count_unread(candidates.unread, candidates.facts, arranged),
    )


def select_essentials(
    sources: Sequence[FactSource], view: TimeView, remote: Selection = NOTHING, *, max_tokens: int
) -> Selection:
    """Select the candidates for a briefing of `max_tokens`. Of the saved sessions, only the last is included."""
    has_types = bool(sources[0].filters.types)
    narrow = sources if has_types else narrow_sources(sources, sessions="without")
    stated = find_stated(narrow, view, remote)
    if records := open_records(sources, view, remote.named):
        # Neither kind may use up the candidates of its type.
        hidden = [fact for fact, assessment in records.list_assessed() if assessment.hides]
        narrow = narrow_sources(narrow, without_ids=tuple(fact.id for fact in (*hidden, *stated)))
        remote = structs.replace(remote, facts=records.prepare_facts(remote.facts))
    open_reader = partial(_Reader, view=view, max_tokens=max_tokens, judged=records.list_judged() if records else [])
    reader = open_reader(narrow)
    facts = reader.read_all_types()
    proposed = [fact for fact in facts if ranks.is_proposed(fact) and not ranks.is_standing(fact)]
    if len(proposed) > _PROPOSALS_MAX:
        narrow = _keep_newest_proposals(narrow, view, proposed)
        reader = open_reader(narrow)
        facts = reader.read_all_types()
    apart = briefings.find_unvouched(sources, facts)
    if apart:  # otherwise a prolific unvouched agent would crowd out the others
        vouched = open_reader(keep_vouched(narrow)).read_all_types()
        facts = [*vouched, *(fact for fact in facts if fact.id in apart)]
    for source in keep_vouched(narrow):
        if marks.is_in_use(source.tx, REPEATED):
            latest = f"ORDER BY mark.ts DESC LIMIT {_REPEATED_MAX}"
            repeated = gated.select_facts(source, view, _REPEATED_ROWS, {}, latest, limits.RECALL_FACT_CHARS)
            facts = order_by_rank([fact for fact in facts if fact not in repeated], repeated, apart)
    if not has_types and (last := _find_last_session(sources, view)):
        facts = [last, *facts]
    facts += [fact for source in narrow for fact in _find_verified(*source, view)]
    pinned = find_pinned(sources, view)
    unread = reader.unread
    if not reader.has_read_all and (apart or pinned or unread < briefings.COUNTED_MAX):
        unread = reader.count_others([*pinned, *facts])
    unread += len(stated[limits.RECALL_FACTS_MAX :])
    facts = [*pinned, *fading.split_faded(sources, view, facts)[0], *stated[: limits.RECALL_FACTS_MAX]]
    apart = apart.union(briefings.find_unvouched(sources, pinned), remote.unvouched)
    facts = order_by_rank(facts, remote.facts, apart)
    notes = [_HAS_NOTES] if reader.has_notes() and _HAS_NOTES not in remote.notes else []
    return Selection(facts=facts, unvouched=sorted(apart), notes=notes, unread=unread + remote.unread)


def _keep_newest_proposals(sources: Sequence[FactSource], view: TimeView, own: list[Fact]) -> list[FactSource]:
    """Leave out the reader's other proposals, which would push the team's facts out of the briefing."""
    from cortex.trust.admission import proposals  # few readers have many

    kept = {fact.id for fact in heapq.nlargest(_PROPOSALS_MAX, own, key=lambda fact: fact.recorded_at)}
    narrowed = []
    for tx, filters in sources:
        others = set(proposals.list_waiting(tx, filters, view.as_of or "")) - kept
        narrowed.append(FactSource(tx, structs.replace(filters, without_ids=(*filters.without_ids, *others))))
    return narrowed


def _is_filtered(filters: Filters) -> bool:
    """Check whether the caller asked for certain facts, and so also gets notes, episodes and captured lessons."""
    return bool(filters.types or filters.tags or filters.source or filters.key or filters.meta or filters.thread)


def find_stated(sources: Sequence[FactSource], view: TimeView, remote: Selection) -> list[Fact]:
    """Return the facts that the user had to repeat and then the learned ones, whatever their age."""
    records = open_records(sources, view, remote.named)
    if records is None:
        return []
    facts = records.list_stated()
    return records.prepare_facts(fact for fact in facts if records.find_shown(fact) is fact)


def order_by_rank(facts: Sequence[Fact], others: Sequence[Fact], apart: Collection[str]) -> list[Fact]:
    """Order two lists of facts for a briefing. Within a rank, each list keeps its order, and newer facts go first."""
    by_rank: dict[Any, tuple[list[Fact], list[Fact]]] = {}
    for side, group in enumerate((facts, others)):
        for fact in group:
            by_rank.setdefault((fact.id in apart, ranks.rank_fact(fact)), ([], []))[side].append(fact)
    merged = (heapq.merge(*by_rank[rank], key=reading.get_date_key, reverse=True) for rank in sorted(by_rank))
    return list({fact.id: fact for group in merged for fact in group}.values())


def find_pinned(sources: Sequence[FactSource], view: TimeView) -> list[Fact]:
    pinned = [fact for source in sources for fact in _read_pinned(source, view)]
    return sorted(pinned, key=lambda fact: fact.stated_at, reverse=True)


def _read_pinned(source: FactSource, view: TimeView) -> list[Fact]:
    if not (pinned := marks.list_pinned_rows(source.tx)):
        return []
    rows = f"json_each(:pinned) AS pin CROSS JOIN revision AS r ON r.id = pin.value {gated.JOIN_PROJECT}"
    newest = f"ORDER BY r.valid_from DESC, r.rev DESC LIMIT {limits.RECALL_FACTS_MAX}"
    return gated.select_facts(source, view, rows, {"pinned": str(pinned)}, newest, limits.RECALL_FACT_CHARS)


def _find_verified(tx: Tx, filters: Filters, view: TimeView) -> list[Fact]:
    if query_value(tx, f"{_VERIFIED_IDS} LIMIT 1") is None:
        return []
    source = FactSource(tx, structs.replace(filters, verdicts=filters.verdicts or ("verified",)))
    rows = (
        f"({_VERIFIED_IDS}) AS tally CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2"
        f" ON r.fact_id = tally.fact {gated.JOIN_PROJECT}"
    )
    facts = gated.select_facts(source, view, rows, {}, f"LIMIT {_VERIFIED_MAX}", limits.RECALL_FACT_CHARS)
    return [fact for fact in facts if fact.verdict == "verified"]


def _build_lasting_sql(tx: Tx, filters: Filters, view: TimeView) -> tuple[str, dict[str, Any]]:
    parts = [filters.to_visible_sql(view), fading.build_lasting_condition(view)]
    if query_value(tx, "SELECT 1 FROM fact_repeat LIMIT 1") is not None:
        parts.append(reading.build_latest_wording_sql(filters, view))
    return " AND ".join(sql for sql, _ in parts), {name: each for _, named in parts for name, each in named.items()}


def _is_only_proposed(source: FactSource, project: int, kind: str) -> bool:
    """Check for a custom type that only other people's proposals have. A briefing reads a limited number of types."""
    tx, filters = source
    if not filters.reader.skips_proposals or kind in ranks.RANKS:
        return False
    query = f"SELECT 1 FROM revision AS r WHERE r.project_id = :place AND r.type = :kind AND {audience.IS_ADMITTED_FOR}"
    bindings = {"place": project, "kind": kind, "person": filters.reader.person}
    return query_value(tx, f"{query} LIMIT 1", bindings) is None


def _find_last_session(sources: Sequence[FactSource], view: TimeView) -> Fact | None:
    list_latest = partial(
        gated.list_ranked_facts, ranks={}, other=0, limit=RECALL_EPISODES_LOOKED, chars=limits.RECALL_FACT_CHARS
    )
    latest = []
    for tx, filters in narrow_sources(keep_vouched(sources), types=(kept_sessions.TYPE,)):
        episodes = list_latest(tx, filters, view)
        if any(map(ranks.is_in_agent_thread, episodes)):  # An import must not hide the session that hooks saved last.
            episodes += list_latest(tx, structs.replace(filters, sessions="only"), view)
        latest += episodes
    worked = (fact for fact in latest if ranks.is_episode(fact) and not kept_sessions.is_idle(fact.key, fact.content))
    return max(worked, key=lambda fact: fact.valid_from, default=None)


# A source, and the id of a project in it.
_Project = tuple[FactSource, int]


class _Row(Struct, frozen=True):
    """A candidate before its text is read."""

    tx: Tx
    row_id: int
    tokens: int
    document: str | None


class _Reader:
    """Reads the best facts of each type, up to the type's share of the budget."""

    def __init__(self, sources: Sequence[FactSource], view: TimeView, max_tokens: int, judged: list[str]) -> None:
        self._sources = sources
        self._judged = msgspec.json.encode(judged).decode()
        self._budget = max_tokens
        self._limit = briefings.estimate_capacity(max_tokens)
        self._view = view
        self.has_read_all = False
        # A lower bound on the number of facts left unread.
        self.unread = 0
        # For the type that is being read, by database and project.
        self._has_git_dates: dict[tuple[Tx, int], object] = {}
        # By database and project. A caller who filters by type, tag or source gets the sections of notes too.
        self._documents: dict[tuple[Tx, int], BriefingDocuments] = {}
        self._projects: dict[str, list[_Project]] = {}
        self._tie = "r.rev" if len(sources) > 1 or change_order.is_merged(sources[0].tx) else "r.id"

    def read_all_types(self) -> list[Fact]:
        kinds = self._projects
        rules: list[Fact] = []
        for source in self._sources:
            tx, filters = source
            is_filtered = _is_filtered(filters)
            for project, kind in gated.list_types(*source):
                if _is_only_proposed(source, project, kind) or (kind == kept_sessions.TYPE and not is_filtered):
                    continue
                kinds.setdefault(kind, []).append((source, project))
                if not is_filtered and (tx, project) not in self._documents:
                    vouched = FactSource(tx, filters.withhold("unvouched"))
                    self._documents[tx, project] = _read_documents(vouched, project, self._view)
                    for name in self._documents[tx, project].rules:
                        rules += _read_rules(source, project, self._view, name)
        by_rank = sorted(kinds, key=lambda kind: (ranks.RANKS.get(kind, ranks.RANK_OTHER), kind))[: self._limit]
        if len(by_rank) > 2:
            # half the budget still exceeds one type's share
            self._limit = briefings.estimate_capacity(self._budget // 2)
        lists = {kind: list(self._list_rows(kind, kinds[kind])) for kind in by_rank}
        quotas = self._estimate_shares({kind: sum(row.tokens for row in rows) for kind, rows in lists.items()})
        chosen = [row for kind, rows in lists.items() for row in _take(rows, quotas[kind] * _SURPLUS)]
        self.unread = sum(map(len, lists.values())) - len(chosen)
        self.has_read_all = (
            not self.unread and len(chosen) < self._limit and len(lists) == len(kinds) and "task" not in kinds
        )
        facts = {}
        for tx, filters in self._sources:
            if row_ids := [row.row_id for row in chosen if row.tx is tx]:
                facts[tx] = gated.read_rows(tx, filters.reader, row_ids, limits.RECALL_FACT_CHARS)
        others = [facts[row.tx][row.row_id] for row in chosen]
        return list({fact.id: fact for fact in (*rules, *others)}.values())

    def has_notes(self) -> bool:
        return any(each.notes for each in self._documents.values())

    def count_others(self, read: Sequence[Fact]) -> int:
        """Count the lasting facts that a briefing could show and that are not in `read`, up to _COUNTED_ROWS_MAX."""
        ids = msgspec.json.encode([fact.id for fact in read]).decode()
        count = 0
        for kind, places in self._projects.items():
            for (tx, filters), place in places:
                condition, bindings = _build_lasting_sql(tx, filters, self._view)
                for is_section in (False, True):
                    source, within, named = self._choose_rows(kind, tx, place, is_section=is_section)
                    rows = (
                        f"SELECT 1 {source} WHERE {within} AND {condition}"
                        f" AND r.fact_id NOT IN (SELECT value FROM json_each(:read)) LIMIT {_COUNTED_ROWS_MAX - count}"
                    )
                    count += query_integer(tx, f"SELECT count(*) FROM ({rows})", bindings | named | {"read": ids})
                if count == _COUNTED_ROWS_MAX:
                    return count
        return count

    def _choose_rows(self, kind: str, tx: Tx, place: int, *, is_section: bool) -> tuple[str, str, dict[str, Any]]:
        """Return the FROM clause, the condition and the bindings for a type's stored facts or its briefed sections."""
        within = f"r.project_id = :place AND r.type = :kind AND {ranks.IS_SECTION} = {is_section:d}"
        if kind == kept_sessions.TYPE:
            within += f" AND NOT {ranks.IS_AGENT_TURN}"
        named: dict[str, Any] = {"place": place, "kind": kind}
        if (tx, place) in self._documents:
            within += f" AND NOT {_IS_UNCONFIRMED}"
            named["judged"] = self._judged
        if not self._skips_notes(kind, tx, place, is_section=is_section):
            return lookup.FROM, within, named
        named["briefed"] = msgspec.json.encode(self._documents[tx, place].briefed).decode()
        return _BY_ROW_ID, f"r.id IN ({BRIEFED_ROWS}) AND {within}", named

    def _skips_notes(self, kind: str, tx: Tx, place: int, *, is_section: bool) -> bool:
        return is_section and kind not in BRIEFED_TYPES and (tx, place) in self._documents

    def _estimate_shares(self, sizes: dict[str, int]) -> dict[str, float]:
        """Estimate the tokens that each type will get, from the token counts of its candidates."""
        facts = [kind for kind in sizes if kind != kept_sessions.TYPE]
        quotas = {kind: min(size, shares.TYPE_STEPS[0] * self._budget) for kind, size in sizes.items()}
        for share, kinds in (*((step, facts) for step in shares.TYPE_STEPS), (1, list(sizes))):
            for kind in kinds:
                room = self._budget - sum(quotas[other] for other in facts if other != kind)
                quotas[kind] = max(quotas[kind], min(sizes[kind], share * self._budget, room))
        return quotas

    def _list_rows(self, kind: str, projects: list[_Project]) -> Iterator[_Row]:
        """Yield individually stored facts, then document sections. Sections beyond a document's share come last."""
        yield from self._query(kind, projects, is_section=False, excluded=[])
        self._has_git_dates = {
            (tx, place): query_value(tx, _HAS_GIT_DATES, {"place": place, "kind": kind}) for (tx, _), place in projects
        }
        if all(value is None for value in self._has_git_dates.values()):
            return
        used: Counter[str | None] = Counter()
        beyond_share = []
        for _ in range(_DOCUMENTS_MAX):
            rows = self._query(kind, projects, is_section=True, excluded=list(used))
            for row in rows:
                if used[row.document] < shares.DOCUMENT_SHARE * self._budget * _SURPLUS:
                    yield row
                else:
                    beyond_share.append(row)
                used[row.document] += row.tokens
            if len(rows) < self._limit or len(used) >= _DOCUMENTS_MAX:
                break
        yield from beyond_share

    def _query(
        self, kind: str, projects: list[_Project], *, is_section: bool, excluded: list[str | None]
    ) -> list[_Row]:
        rows = [
            row
            for project in projects
            for row in self._read_rows(kind, project, is_section=is_section, excluded=excluded)
        ]
        rows.sort(
            key=lambda row: (
                not row[6],
                datetime.fromisoformat(row[0]).timestamp() + row[2] * _REPEAT_DAYS * 86_400,
                row[1],
            ),
            reverse=True,
        )
        line_max = max(shares.LINE_TOKENS_MIN, int(shares.DOCUMENT_SHARE * self._budget))
        return [
            _Row(row[-1], row[3], min(line_max, RECALL_LINE_TOKENS + row[4] // CHARS_PER_TOKEN), row[5]) for row in rows
        ]

    def _read_rows(self, kind: str, project: _Project, *, is_section: bool, excluded: list[str | None]) -> list[Any]:
        (tx, filters), place = project
        # Collapse repeats per type, so that a preference keeps its rank even if it is repeated as knowledge.
        condition, bindings = _build_lasting_sql(tx, structs.replace(filters, types=(kind,)), self._view)
        document = "substr(r.key, 1, instr(r.key, '#') - 1)" if is_section else "NULL"
        others = "".join(f" AND {document} <> :but_{number}" for number in range(len(excluded)))
        since = "r.valid_from"
        source, within, named = self._choose_rows(kind, tx, place, is_section=is_section)
        tie = self._tie
        order = f"r.valid_from DESC, {tie} DESC"
        if self._skips_notes(kind, tx, place, is_section=is_section):
            # A file has its most important parts at the top.
            since = f"iif({_IS_DATED_BY_GIT}, r.recorded_at, r.valid_from)"
            tie = "-ifnull(r.meta ->> '$.line', 0)"
            order = "1 DESC, 2 DESC"
        elif is_section and self._has_git_dates[tx, place]:
            since = f"iif({_IS_DATED_BY_GIT}, r.recorded_at, r.valid_from)"
            within = f"r.id IN (SELECT r.id {_SECTIONS})"
            order = "r.id DESC"
            source = _BY_ROW_ID
        sql = (
            f"SELECT {since}, {tie}, {_REPEATS}, r.id, {_SHOWN_BYTES}, {document},"
            f" {_HAS_LATER} {source} WHERE {within}{others}"
            f" AND r.valid_from >= :oldest AND {_RECORD_PART} IS NOT 'detail'"
            f" AND {condition} ORDER BY {order} LIMIT {self._limit}"
        )
        named |= bindings | {f"but_{number}": name for number, name in enumerate(excluded)}
        # Most tasks in a large database have faded, so look for tasks with a key only among the latest tasks.
        looked = query_value(tx, _OLDEST_TASK, (place,)) if kind == "task" and not is_section else None
        oldest = min(str(looked or ""), fading.subtract_days(self._view, fading.TASK_DAYS))
        return [(*row, tx) for row in tx.execute(sql, named | {"oldest": oldest})]


def _take(rows: list[_Row], tokens: float) -> Iterator[_Row]:
    for row in rows[: limits.RECALL_FACTS_MAX]:
        if tokens <= 0:
            return
        tokens -= row.tokens
        yield row


# The imported documents of a briefing without a query. Rule files are quoted, and notes are left to pointers.


class BriefingDocuments(NamedTuple):
    """The names of a project's documents. `notes` has only those that the reader may see.

    All sections of the `rules` are read. Those of the `briefed` documents compete with stored facts.
    """

    rules: list[str]
    briefed: list[str]
    notes: list[str]


def _read_documents(source: FactSource, place: int, view: TimeView) -> BriefingDocuments:
    """Sort the documents of the project with the id `place`."""
    rows: Any = source.tx.execute(_NAMES, (place,))
    names = [name for (name,) in rows]
    documents = BriefingDocuments([], [], [])

    def add_briefed(name: str, *, is_imported: bool = False) -> None:
        # A handbook's rule files are not in this clone.
        is_binding = rule_scopes.is_binding(name, is_imported=is_imported) and not source.filters.included
        (documents.rules if is_binding else documents.briefed).append(name)

    is_personal = place == projects.find_number(source.tx, USER)
    for name in filter(rule_scopes.is_rule_document, names):
        add_briefed(name)
    others = sorted(set(names).difference(documents.rules, documents.briefed))[:_INSPECTED_MAX]
    if not others:
        return documents
    visible, bindings = source.filters.to_visible_sql(view)
    sections = f"SELECT {_TRAITS} {_OF_DOCUMENT} AND {ranks.IS_SECTION} AND {visible}"
    # An included handbook's shortest pages are stubs, which every session of every project would get.
    bindings["statement_bytes"] = 0 if source.filters.included else _STATEMENT_BYTES_MAX
    rows = source.tx.execute(
        f"SELECT d.value, (SELECT {_KIND} FROM ({sections} LIMIT {_SECTIONS_CHECKED})) FROM json_each(:names) AS d",
        bindings | {"place": place, "names": msgspec.json.encode(others).decode()},
    )
    for name, kind in rows:
        if kind == _NOTE and not is_personal:  # A person's own files say how they want an agent to work.
            documents.notes.append(name)
        elif kind is not None:
            add_briefed(name, is_imported=kind == _IMPORTED)
    return documents


def _read_rules(source: FactSource, place: int, view: TimeView, document: str) -> list[Fact]:
    """Read the sections of a rule file that apply to the reader, in their order."""
    rows = (
        f"revision AS r INDEXED BY revision_slot {gated.JOIN_PROJECT} AND r.project_id = :place"
        f" AND r.key >= :document || '#' AND r.key < :document || '$' AND {ranks.IS_DOCUMENT_PART}"
    )
    named = {"place": place, "document": document}
    sections = gated.select_facts(source, view, rows, named, f"LIMIT {_RULE_SECTIONS_MAX}", limits.RECALL_FACT_CHARS)
    return sorted(sections, key=ranks.read_line)
