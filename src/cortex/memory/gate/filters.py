"""The query of a list or a search, which becomes SQL only together with its reader."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import structs

from cortex.db.connect import Tx, query_integer
from cortex.memory.facts import marks
from cortex.memory.facts.application_data import ITEM_TYPE, UNINDEXED_TYPE
from cortex.memory.facts.lookup import AUTHOR, GIT_AUTHOR, SENDER, VERDICT, VIA_KEY
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import SYSTEM_READER, Reader
from cortex.memory.gate.states import BY_VOTES, Withheld
from cortex.memory.gate.tally_sql import SAME_STATEMENT, select_tally
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.sessions.kept import kept_sessions

if TYPE_CHECKING:
    from cortex.memory.gate.meta_filter import MetaFilter

_IS_REWRITTEN = "r.number > 1 AND r.content <> (SELECT content FROM revision WHERE fact_id = r.fact_id AND number = 1)"
_BY_AGENT = (
    f"(instr(lower({AUTHOR}) || '@', lower(:only_agent) || '@') = 1 OR :only_agent LIKE 'git:%'"
    f" AND instr(lower(:only_agent) || '{VIA_KEY}',"
    f" lower('git:' || {GIT_AUTHOR}) || '{VIA_KEY}') = 1)"
)
# The agents of a person who signs in are named like `codex@ben@3f9a1c2e`. With an API key, only the key has the name.
_BY_PERSON = (
    f"(instr(lower({AUTHOR}), '@' || lower(:only_agent) || '@') OR (SELECT"
    f" instr(lower({SENDER.format(r='same')}) || '@', lower(:only_agent) || '@') = 1"
    f" FROM revision AS same WHERE {SAME_STATEMENT} ORDER BY same.number LIMIT 1))"
)


class Staleness(msgspec.Struct, frozen=True):
    """Selects facts whose cited code changed, and facts with no revision or vote since `recorded_by`."""

    outdated_ids: frozenset[str]
    recorded_by: str

    def to_sql(self, bindings: dict[str, Any]) -> str:
        bindings |= {"outdated_ids": msgspec.json.encode(self.outdated_ids).decode(), "recorded_by": self.recorded_by}
        return (
            "(r.fact_id IN (SELECT value FROM json_each(:outdated_ids))"
            f" OR (r.recorded_at <= :recorded_by AND r.number = 1 AND {select_tally('1')} IS NULL))"
        )


class Filters(msgspec.Struct, frozen=True, kw_only=True):
    """A query for facts, and its reader. If `projects` is None, all projects in the reader's reach are included.

    `without_documents` excludes those documents' uncorrected sections. `agent` matches the author, ignoring case.
    Without an `@`, it matches that agent on every machine.
    `included` are those of the `projects` that the first one includes. Their tasks and episodes are excluded.
    """

    reader: Reader
    projects: tuple[str, ...] | None
    included: tuple[str, ...] = ()
    types: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    key: str | None = None
    thread: str | None = None
    verdicts: tuple[str, ...] = ()
    sessions: kept_sessions.Sessions = "with"
    without_documents: tuple[str, ...] = ()
    without_tag: str | None = None
    without_ids: tuple[str, ...] = ()
    only_ids: tuple[str, ...] | None = None
    pinned: bool = False
    since: str | None = None
    until: str | None = None
    agent: str | None = None
    # Whether `agent` may also name a person or an API key, and then stands for all their agents.
    matches_person: bool = True
    source: str | None = None
    stale: Staleness | None = None
    meta: MetaFilter | None = None

    @property
    def reach(self) -> ProjectAccess:
        return self.reader.reach

    def change_reader(self, **changes: Any) -> Filters:
        return structs.replace(self, reader=structs.replace(self.reader, **changes))

    def withhold(self, *states: Withheld) -> Filters:
        return self.change_reader(withheld=self.reader.withheld.union(states))

    def admit_turns(self) -> Filters:
        return structs.replace(self, reader=self.reader.admit_turns())

    def admit_rewound(self) -> Filters:
        return structs.replace(self, reader=self.reader.admit_rewound())

    def read_at(self, known_at: str | None) -> Filters:
        """Return the filters for a recorded time. Today's votes withhold nothing from a query of the past."""
        return self if known_at is None else self.ignore_votes()

    def ignore_votes(self) -> Filters:
        return self.change_reader(withheld=self.reader.withheld - BY_VOTES)

    def adapt_to(self, tx: Tx) -> Filters:
        """Return the filters for one snapshot of one database. Until then, they may withhold every pattern."""
        return structs.replace(self, reader=self.reader.adapt_to(tx, self.projects))

    def include(self, names: tuple[str, ...]) -> Filters:
        if not names:
            return self
        return structs.replace(self, projects=(*(self.projects or ()), *names), included=names)

    def without_included(self) -> Filters:
        if not self.included:
            return self
        names = tuple(name for name in self.projects or () if name not in self.included)
        return structs.replace(self, projects=names, included=())

    def with_dates(self, since: str | None, until: str | None) -> Filters:
        return structs.replace(self, since=since and str(since), until=until and str(until))

    def to_sql(self) -> tuple[str, dict[str, Any]]:
        """Return an SQL condition on `r` and `p`, and its bindings. A fact needs all `tags` and one of the `types`."""
        bindings: dict[str, Any] = {}
        parts = [*kept_sessions.CONDITIONS[self.sessions], *self._build_projects(bindings)]
        if self.types:
            parts.append(f"r.type IN ({_bind_placeholders('type', self.types, bindings)})")
        parts += [_build_tag_test(f"tag_{number}", tag, bindings) for number, tag in enumerate(self.tags)]
        if self.verdicts:
            parts.append(f"{VERDICT} IN ({_bind_placeholders('verdict', self.verdicts, bindings)})")
        if self.meta is not None:
            parts.append(self.meta.sql)
            bindings.update(self.meta.bindings)
        if self.pinned:
            parts.append(f"r.fact_id IN ({marks.PINNED_IDS})")
        parts += [*self._build_exclusions(bindings), *self.reader.list_conditions(bindings)]
        if self.stale:
            parts.append(self.stale.to_sql(bindings))
        tests = {"key": "r.key =", "thread": "r.thread =", "since": "r.valid_from >=", "until": "r.valid_from <="}
        for name, test in tests.items():
            if (wanted := getattr(self, name)) is not None:
                parts.append(f"{test} :only_{name}")
                bindings[f"only_{name}"] = wanted
        return " AND ".join(parts) or "1", bindings

    def to_visible_sql(self, view: TimeView) -> tuple[str, dict[str, Any]]:
        """Return an SQL condition for the matching revisions that are visible in `view`, and its bindings."""
        narrow, params = self.to_sql()
        visible, bindings = view.to_sql()
        return f"{narrow} AND {visible}", params | bindings

    def to_project_sql(self) -> tuple[str, dict[str, Any]]:
        """Return an SQL condition on `p` alone, and its bindings."""
        bindings: dict[str, Any] = {}
        return " AND ".join(self._build_projects(bindings)) or "1", bindings

    def find_project_numbers(self, tx: Tx) -> tuple[int, ...] | None:
        return projects.find_numbers(tx, self.projects, self.reader.reach)

    def covers(self, tx: Tx, fact: Fact) -> bool:
        """Apply the filters on projects and `meta` to a fact that need not be in this database."""
        is_named = self.projects is None or fact.project in self.projects
        if not (is_named and self.reach.includes(fact.project)):
            return False
        if self.meta is None:
            return True
        bindings = dict(self.meta.bindings, meta=msgspec.json.encode(fact.meta).decode())
        return bool(query_integer(tx, f"SELECT {self.meta.sql} FROM (SELECT :meta AS meta) AS r", bindings))

    def _build_projects(self, bindings: dict[str, Any]) -> Iterator[str]:
        if self.projects is not None:
            yield f"p.name IN ({_bind_placeholders('project', self.projects, bindings)})"
        if self.reader.reach.limited:
            within, patterns = self.reader.reach.to_sql("p.name")
            bindings |= patterns
            yield within

    def _build_exclusions(self, bindings: dict[str, Any]) -> Iterator[str]:
        if self.included:
            is_work = f"r.type = 'task' OR r.type = '{kept_sessions.TYPE}' AND r.thread IS NULL"
            names = _bind_placeholders("included", self.included, bindings)
            yield f"NOT (({is_work}) AND r.project_id IN (SELECT id FROM project WHERE name IN ({names})))"
        if self.agent is not None:
            bindings["only_agent"] = self.agent
            yield f"({_BY_AGENT} OR {_BY_PERSON})" if self.matches_person else _BY_AGENT
        if self.source is not None:
            bindings["only_source"] = self.source
            yield "instr(lower(r.source), lower(:only_source))"
        if self.without_tag is not None:
            bindings["without_tag"] = self.without_tag
            yield "NOT EXISTS (SELECT 1 FROM json_each(r.tags) WHERE value = :without_tag)"
        if self.only_ids is not None:
            bindings["only_ids"] = msgspec.json.encode(self.only_ids).decode()
            yield "+r.fact_id IN (SELECT value FROM json_each(:only_ids))"  # the plus keeps the query's own index
        if self.without_ids:
            bindings["without_ids"] = msgspec.json.encode(self.without_ids).decode()
            yield "r.fact_id NOT IN (SELECT value FROM json_each(:without_ids))"
        if self.without_documents:
            names = _bind_placeholders("document", self.without_documents, bindings)
            yield f"(r.key IS NULL OR {_IS_REWRITTEN} OR substr(r.key, 1, instr(r.key, '#') - 1) NOT IN ({names}))"


def build_system_filters(names: tuple[str, ...] | None) -> Filters:
    """Select these projects' facts, for code that counts or changes facts and shows their text to nobody."""
    return Filters(reader=SYSTEM_READER, projects=names)


def _build_tag_test(name: str, tag: str, bindings: dict[str, Any]) -> str:
    """Match a tag in any case, except on a store's items. Theirs name customers, and `Ana` is not `ana`."""
    from cortex.base.letter_case import build_glob  # imported late: most queries have no tag
    from cortex.memory.items.names import respell_path

    bindings[name] = build_glob(tag)
    bindings[f"{name}_typed"] = tag
    bindings[f"{name}_path"] = respell_path(tag)
    test = f"iif(r.type IN {(ITEM_TYPE, UNINDEXED_TYPE)}, value IN (:{name}_typed, :{name}_path), value GLOB :{name})"
    return f"EXISTS (SELECT 1 FROM json_each(r.tags) WHERE {test})"


def _bind_placeholders(stem: str, values: Iterable[str], bindings: dict[str, Any]) -> str:
    params = {f"{stem}_{number}": entry for number, entry in enumerate(values)}
    bindings.update(params)
    return ", ".join(f":{name}" for name in params)
