"""Direct reads of small projects, such as the memory of one of an application's users.

The search indexes cover all projects, so a lookup gets slower as the database grows. Reading a few rows does not.
"""

from typing import Any

import msgspec

from cortex.db.connect import Tx, query_integer
from cortex.memory.index.full_text import Index

# Above these limits, the indexes are faster.
ROWS_MAX = 100
TEXT_BYTES_MAX = 12 << 10

# The revisions `r` of the projects that `bind_projects` lists.
REVISIONS = "json_each(:project_ids) AS listed CROSS JOIN revision AS r ON r.project_id = listed.value"
_COUNT = f"SELECT count(*) FROM (SELECT 1 FROM {REVISIONS} LIMIT ?)"


def bind_projects(projects: tuple[int, ...]) -> dict[str, Any]:
    return {"project_ids": msgspec.json.encode(projects).decode()}


def count_rows(tx: Tx, projects: tuple[int, ...], limit: int) -> int:
    return query_integer(tx, _COUNT, (msgspec.json.encode(projects).decode(), limit))


def has_few_rows(tx: Tx, projects: tuple[int, ...], rows_max: int) -> bool:
    return count_rows(tx, projects, rows_max + 1) <= rows_max


def read_texts(tx: Tx, index: Index, projects: tuple[int, ...]) -> list[Any] | None:
    """Return the id and the searched columns of each row of small projects, in UTF-8. None if the texts are long."""
    bindings = bind_projects(projects)
    size = tx.execute(f"SELECT total(octet_length(r.content) + octet_length(r.tags)) FROM {REVISIONS}", bindings).get
    if size > TEXT_BYTES_MAX:
        return None
    columns = ", ".join(f"CAST(ifnull(t.{name}, '') AS BLOB)" for name in index.searched)
    sql = f"SELECT t.id, {columns} FROM {REVISIONS} CROSS JOIN {index.view} AS t ON t.id = r.id"
    return tx.execute(sql, bindings).fetchall()
