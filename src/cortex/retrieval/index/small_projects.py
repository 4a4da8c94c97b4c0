"""Direct reads of small projects, such as the memory of one of an application's users.

The search indexes cover all projects, so a lookup gets slower as the database grows. Reading a few rows does not.
"""

from typing import Any

import msgspec

from cortex.db.connect import Tx, query_value
from cortex.retrieval.index.full_text import Index

# Above these limits, the indexes are faster.
ROWS_MAX = 100
TEXT_BYTES_MAX = 12 << 10

# The revisions `r` of the projects that `bind_projects` lists.
REVISIONS = "json_each(:project_ids) AS listed CROSS JOIN revision AS r ON r.project_id = listed.value"


def bind_projects(projects: tuple[int, ...]) -> dict[str, Any]:
    return {"project_ids": msgspec.json.encode(projects).decode()}


def has_few_rows(tx: Tx, projects: tuple[int, ...], rows_max: int) -> bool:
    return query_value(tx, f"SELECT 1 FROM {REVISIONS} LIMIT 1 OFFSET {rows_max}", bind_projects(projects)) is None


def read_texts(tx: Tx, index: Index, projects: tuple[int, ...]) -> list[Any] | None:
    """Return the id and the searched columns of each indexed row, in UTF-8. Return None if there is too much text."""
    if not has_few_rows(tx, projects, ROWS_MAX):
        return None
    bindings = bind_projects(projects)
    size = tx.execute(f"SELECT total(octet_length(r.content) + octet_length(r.tags)) FROM {REVISIONS}", bindings).get
    if size > TEXT_BYTES_MAX:
        return None
    columns = ", ".join(f"CAST(ifnull(t.{name}, '') AS BLOB)" for name in index.searched)
    sql = f"SELECT t.id, {columns} FROM {REVISIONS} CROSS JOIN {index.view} AS t ON t.id = r.id"
    return tx.execute(sql, bindings).fetchall()
