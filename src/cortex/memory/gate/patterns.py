"""The patterns whose stored text quotes an episode that nothing may be derived from any more."""

import msgspec

from cortex.db.connect import Tx
from cortex.memory.gate.states import ALWAYS, OF_SOURCES, DatabaseTraits, build_conditions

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


def list_unsupported(tx: Tx, traits: DatabaseTraits, names: tuple[str, ...] | None, only: str | None) -> list[str]:
    """Return their ids in these projects, or in all. With `only`, check just that pattern."""
    # No pattern cites a turn. Without that condition most databases have none, and need no query.
    conditions = build_conditions(OF_SOURCES - ALWAYS, traits, is_owner=True)
    if not conditions:
        return []
    query = _UNSUPPORTED.format(projects="project AS p" if names is None else _NAMED_PROJECTS)
    bindings = {"names": msgspec.json.encode(names).decode(), "only": only}
    return [str(fact_id) for (fact_id,) in tx.execute(f"{query} ({' AND '.join(conditions)})", bindings)]
