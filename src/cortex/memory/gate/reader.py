"""The reader of facts: who reads, with which access, and why."""

from typing import Any

import msgspec
from msgspec import Struct, structs

from cortex.base import rule_scopes
from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.db.connect import Tx
from cortex.db.old_records import locate_records
from cortex.memory.facts import marks
from cortex.memory.facts.application_data import HIDDEN_PREFIX
from cortex.memory.gate import audience, states
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.gate.states import (
    ALWAYS,
    BY_PERSON,
    OF_SOURCES,
    WITHHELD,
    DatabaseTraits,
    Purpose,
    Withheld,
    build_conditions,
)
from cortex.memory.projects import projects

# Each column is false if no fact can have the states beside it. `?1` lists the projects that are read, or is NULL.
_PROBES: dict[str, tuple[Withheld, ...]] = {
    "EXISTS (SELECT 1 FROM vote_tally) OR EXISTS (SELECT 1 FROM hub_verdict)": ("false", "disputed"),
    "EXISTS (SELECT 1 FROM vote_agent) OR EXISTS (SELECT 1 FROM hub_unvouched)": ("unvouched",),
    f"EXISTS (SELECT 1 FROM project WHERE name GLOB '{SUBSCRIBED}*')": ("unbriefed copy",),
    states.HAS_REWINDS: ("rewound",),
    "?1 IS NULL OR EXISTS (SELECT 1 FROM json_each(?1) AS j CROSS JOIN project AS p ON p.name = j.value"
    " CROSS JOIN revision AS r ON r.project_id = p.id AND r.type = 'pattern')": ("source withheld",),
    "?1 IS NULL OR EXISTS (SELECT 1 FROM json_each(?1) AS j CROSS JOIN project AS p ON p.name = j.value"
    f" CROSS JOIN revision AS r ON r.project_id = p.id AND r.key GLOB '{HIDDEN_PREFIX}*')": ("hidden message",),
}
_PROBE = f"SELECT {', '.join(_PROBES)}"

# A derived pattern quotes its task inside its text. In a pattern that a user stored, the task is the entire text.
# A pattern that has lost all its episodes still quotes the first one's task, and its `episode` is NULL.
_CITED = """
SELECT r.fact_id AS pattern, r.project_id AS place, j.value AS episode FROM {projects} CROSS JOIN revision AS r
ON r.project_id = p.id AND r.type = 'pattern' LEFT JOIN json_each(r.meta, '$.pattern.evidence') AS j
WHERE r.retired_at IS NULL AND ifnull(:only, r.fact_id) = r.fact_id
AND instr(r.content, r.meta ->> '$.pattern.task') > 1
"""
# An imported pattern cites the ids that its episodes had before, until it is derived again.
_IMPORTED = """
SELECT place, r.meta ->> '$.imported.id' AS episode, r.fact_id FROM (SELECT DISTINCT place FROM cited
WHERE episode IS NOT NULL AND place IS NOT (SELECT project_id FROM fact WHERE id = episode)) CROSS JOIN revision AS r
ON r.project_id = place AND r.type = 'episode' AND r.thread IS NULL
"""
# The last revision of a retracted episode counts too, or tidying up after a dispute would bring its pattern back.
_UNSUPPORTED = f"""
WITH cited AS MATERIALIZED ({_CITED}), imported AS MATERIALIZED ({_IMPORTED})
SELECT pattern FROM cited WHERE episode IS NULL UNION SELECT pattern
FROM (SELECT * FROM cited UNION ALL SELECT pattern, place, fact_id FROM imported JOIN cited USING (place, episode))
CROSS JOIN revision AS r INDEXED BY sqlite_autoindex_revision_2 ON r.fact_id = episode AND r.project_id = place
WHERE r.number = (SELECT max(number) FROM revision WHERE fact_id = r.fact_id) AND NOT
"""
_NAMED_PROJECTS = "json_each(:names) AS named CROSS JOIN project AS p ON p.name = named.value"


class Reader(Struct, frozen=True, kw_only=True):
    """A reader, as `make_reader` returns it. `viewpoint` is an agent's folder, and withholds other folders' rules."""

    purpose: Purpose
    person: str | None
    reach: ProjectAccess
    withheld: frozenset[Withheld]
    viewpoint: rule_scopes.Viewpoint | None = None
    traits: DatabaseTraits = DatabaseTraits()
    # The ids of the patterns in the state "source withheld", as JSON.
    unsupported: str | None = None

    @property
    def is_personal(self) -> bool:
        """Whether another person with the same access may get other facts."""
        return not self.withheld.isdisjoint(BY_PERSON)

    @property
    def is_reviewed_briefing(self) -> bool:
        """Whether this is a briefing or a prompt from a database that may have reviewed projects."""
        return self.purpose == "told" and self.traits.may_be_reviewed and self.person is not None

    @property
    def skips_proposals(self) -> bool:
        """Whether the database may have proposals that are withheld because they are another person's."""
        return self.is_reviewed_briefing and "another's proposal" not in self.traits.absent

    def as_maintainer(self) -> Reader:
        """Return the same person as a maintainer, who gets every fact within their reach but those of `ALWAYS`."""
        return make_reader("maintenance", self.person, self.reach)

    def admit_turns(self) -> Reader:
        return structs.replace(self, withheld=self.withheld - {"turn"})

    def admit_rewound(self) -> Reader:
        return structs.replace(self, withheld=self.withheld - {"rewound"})

    def adapt_to(self, tx: Tx, names: tuple[str, ...] | None, only_pattern: str | None = None) -> Reader:
        """Return the reader for these projects in one snapshot. Preparing a condition takes longer than running it."""
        # A hook may meet a database of CORTEX 4, which lacks the tables.
        if self.withheld <= ALWAYS or not tx.table_exists("main", "vote_tally"):
            return self
        locate_records(tx)  # the condition on proposals reads the hub's report
        row: Any = tx.execute(_PROBE, (None if names is None else msgspec.json.encode(names).decode(),)).fetchone()
        absent: set[Withheld] = set()
        for is_found, probed in zip(row, _PROBES.values(), strict=True):
            if not is_found:
                absent.update(probed)
        has_patterns = "source withheld" in self.withheld - absent
        if (self.is_personal or has_patterns) and not audience.may_have_others_facts(tx):
            absent.update(["proposed", *(BY_PERSON if self.person == audience.OWNER else ())])
        traits = DatabaseTraits(frozenset(absent), projects.may_be_reviewed(tx))
        unsupported = _list_unsupported(tx, traits, names, only_pattern) if has_patterns else []
        if not unsupported:
            traits = traits._replace(absent=traits.absent | {"source withheld"})
        return structs.replace(self, traits=traits, unsupported=msgspec.json.encode(unsupported).decode())

    def list_conditions(self, bindings: dict[str, Any]) -> list[str]:
        """Return the SQL conditions on revision `r`, other than its project, and add their bindings."""
        conditions = [*states.build_conditions(self.withheld, self.traits, is_owner=self.person == audience.OWNER)]
        bindings["person"] = self.person
        bindings["unsupported"] = self.unsupported
        if self.viewpoint is not None:
            bindings.update(self.viewpoint.bind())
            conditions.append(f"({rule_scopes.DISTANCE} <= {self.viewpoint.distance_max} OR {marks.IS_PINNED})")
        return conditions


def make_reader(purpose: Purpose, person: str | None, reach: ProjectAccess) -> Reader:
    """Return a reader. If `person` is None, no fact is another person's, as in the project of an application's user."""
    withheld = WITHHELD[purpose]
    if person is None:
        withheld -= BY_PERSON
        if purpose == "told":  # A user's recall labels a disputed fact, because they have no team.
            withheld -= {"disputed"}
    return Reader(purpose=purpose, person=person, reach=reach, withheld=withheld)


# Cortex itself, when it counts or changes facts and shows their text to nobody.
SYSTEM_READER = make_reader("maintenance", audience.OWNER, EVERYWHERE)
# The reader of the episodes that a pattern is derived from.
EVIDENCE_READER = Reader(purpose="derived", person=None, reach=EVERYWHERE, withheld=OF_SOURCES)


def _list_unsupported(tx: Tx, traits: DatabaseTraits, names: tuple[str, ...] | None, only: str | None) -> list[str]:
    """Return their ids in these projects, or in all. With `only`, check just that pattern."""
    # No pattern cites a turn. Without that condition most databases have none, and need no query.
    conditions = build_conditions(OF_SOURCES - ALWAYS, traits, is_owner=True)
    if not conditions:
        return []
    query = _UNSUPPORTED.format(projects="project AS p" if names is None else _NAMED_PROJECTS)
    bindings = {"names": msgspec.json.encode(names).decode(), "only": only}
    return [str(fact_id) for (fact_id,) in tx.execute(f"{query} ({' AND '.join(conditions)})", bindings)]
