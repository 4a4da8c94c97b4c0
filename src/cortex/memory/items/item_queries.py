"""SQL for items. Each query reads only the projects of one namespace, however many others exist."""

from collections.abc import Iterable, Iterator
from itertools import starmap
from typing import Any

from msgspec import json

from cortex.base import letter_case, limits
from cortex.db.connect import Tx, query_value
from cortex.memory.gate import gated, pages
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.reader import Reader
from cortex.memory.gate.time_view import TimeView
from cortex.memory.items import names
from cortex.memory.items.item_format import ITEM_TYPES, ItemRow, ItemScope, ItemState
from cortex.memory.model import Fact

_IN_PROJECTS = "json_each(:projects) AS j CROSS JOIN project AS p ON p.id = j.value"
_IS_ITEM = f"r.project_id = p.id AND r.type IN {ITEM_TYPES}"
# A person can also end a fact. Only a TTL lets a sweep delete it.
_HAS_EXPIRED = "r.valid_until <= :as_of AND r.meta ->> 'ttl' IS NOT NULL"


def find_projects(tx: Tx, scope: ItemScope, reach: ProjectAccess) -> dict[int, str]:
    """Return the ids and names of the accessible projects that may hold the scope's items."""
    # A long name ends in a digest, so only its start is known.
    start = scope.path[: names.PROJECT_CHARS_KEPT]
    separator = "/" if len(start) < names.PROJECT_CHARS_KEPT else ""

    def seek(bound: str) -> str | None:
        name = query_value(tx, "SELECT min(name) FROM project WHERE name >= ?", (bound,))
        return None if name is None else str(name)[: len(start)]

    projects: dict[int, str] = {}
    # An item joins an existing project whose name differs only in case.
    for spelling in letter_case.iter_spellings(start, seek):
        rows: Any = tx.execute(
            "SELECT id, name FROM project WHERE name = ?1"
            " UNION ALL SELECT id, name FROM project WHERE name > ?2 AND name < ?2 || char(0x10ffff)",
            (spelling, spelling + separator),
        )
        projects.update(rows)
    if reach.limited:
        return {project_id: name for project_id, name in projects.items() if reach.includes(name)}
    return projects


def iter_rows(tx: Tx, projects: Iterable[int], state: ItemState, now: str, *, has_content: bool) -> Iterator[ItemRow]:
    visible, bindings = TimeView(now).to_sql()
    conditions = {
        "current": visible,
        "expired": f"r.retired_at IS NULL AND {_HAS_EXPIRED}",
        "swept": f"{_HAS_EXPIRED} AND {pages.IS_RETRACTED}",
    }
    rows = tx.execute(
        f"SELECT r.fact_id, p.name, iif(:has_content, r.content, ''), r.meta, r.recorded_at FROM {_IN_PROJECTS}"
        f" CROSS JOIN revision AS r INDEXED BY revision_type WHERE {_IS_ITEM} AND {conditions[state]}",
        bindings | {"projects": json.encode(list(projects)).decode(), "has_content": has_content},
    )
    return starmap(ItemRow, rows)


def read_facts(tx: Tx, reader: Reader, ids: Iterable[str]) -> list[Fact]:
    """Read facts until they fill a page."""
    facts: list[Fact] = []
    page_bytes = 0
    for fact_id in ids:
        facts.append(gated.read_current(tx, reader, fact_id))
        page_bytes += len(json.encode(facts[-1]))
        if page_bytes >= limits.PAGE_BYTES_MAX:
            break
    return facts


def list_namespaces(tx: Tx, scope: ItemScope, reach: ProjectAccess, now: str, limit: int | None) -> list[str]:
    """Return the first encoded namespaces that have a current item, in the order of their labels."""
    projects = find_projects(tx, scope, reach)
    ids = sorted(projects, key=lambda project_id: names.make_sort_key(projects[project_id]))
    # Only its items show where a shortened name belongs.
    shortened = _read_namespaces(tx, scope, [each for each in ids if "~" in projects[each]], now)
    ids = [each for each in ids if "~" not in projects[each]]
    namespaces: set[str] = set()
    step = limit or len(ids) + 1
    for start in range(0, len(ids), step):
        namespaces |= _read_namespaces(tx, scope, ids[start : start + step], now)
        if len(namespaces) >= step:
            break
    return sorted(namespaces | shortened, key=names.make_sort_key)[:limit]


def _read_namespaces(tx: Tx, scope: ItemScope, projects: list[int], now: str) -> set[str]:
    """Return the namespaces of the projects that have a current item. This reads one item of each."""
    visible, bindings = TimeView(now).to_sql()
    rows: Any = tx.execute(
        "SELECT p.id, p.name, (SELECT ifnull(r.meta ->> 'namespace', 0) FROM revision AS r INDEXED BY revision_type"
        f" WHERE {_IS_ITEM} AND {visible} LIMIT 1) FROM {_IN_PROJECTS}",
        bindings | {"projects": json.encode(projects).decode()},
    )
    namespaces: set[str] = set()
    for project_id, project, namespace in rows:
        if isinstance(namespace, str) and scope.includes(project, namespace):
            namespaces.add(namespace)
        elif namespace is not None:  # that fact is not an item, but another one may be
            metas = map(scope.read_meta, iter_rows(tx, [project_id], "current", now, has_content=False))
            namespaces.update(meta.namespace for meta in metas if meta)
    return namespaces
