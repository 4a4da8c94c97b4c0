"""Lookup of the stored spelling of a project, fact key, type or tag. Names that already exist are never changed."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any

from cortex.base import letter_case
from cortex.db.connect import Tx, query_value
from cortex.memory.facts.application_data import IS_ADAPTER_PROJECT
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.memory.index import full_text, small_projects
from cortex.memory.items.names import respell_path
from cortex.memory.projects import projects
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER
from cortex.trust.admission import policy

# Tags have no index of their own. This many of the latest facts that have a tag's words in a tag or key are examined.
TAG_ROWS_MAX = 50

# These tags change how a fact is treated, so they keep the spelling that the caller chose.
_RESERVED_TAGS = frozenset({captured.LESSON_TAG, captured.RULE_TAG, captured.CANDIDATE_TAG})
_RESERVED_TAG_PREFIX = "memory:"


def list_projects(tx: Tx, name: str) -> list[str]:
    """Return the projects with facts whose name equals `name` apart from case."""
    names = letter_case.iter_spellings(name, lambda at: _seek(tx, "SELECT min(name) FROM project WHERE name >= ?", at))
    return [each for each in names if projects.has_facts(tx, each)]


def choose_project(tx: Tx, name: str, elsewhere: Sequence[str] = (), reach: ProjectAccess = EVERYWHERE) -> str:
    """Return the spelling of an existing project for a new name, or else the name itself.

    `elsewhere` lists more spellings, such as those in the private database. The name stays if it exists, or if the
    other spelling would change which API keys see the caller's facts, or lead from a reviewed name to an open project.
    """
    if (encoded := choose_adapter_project(tx, name, reach)) != name:
        return encoded
    existing = [*list_projects(tx, name), *elsewhere]
    if name in existing or name.lower() == USER or not reach.includes(name):
        return name
    if existing and policy.is_reviewed(tx, name):
        existing = [each for each in existing if policy.is_reviewed(tx, each)]
    accessible = filter(reach.includes, existing)
    return next((each for each in accessible if not projects.would_change_access(tx, name, each)), name)


def choose_adapter_project(tx: Tx, name: str, reach: ProjectAccess) -> str:
    """Return the encoded name for a customer who is spelled as in the application, or else the name itself.

    `Ana` is encoded even if only `ana` exists, who is another customer.
    """
    encoded = respell_path(name)
    if encoded == name or not (reach.includes(name) and reach.includes(encoded)) or projects.has_facts(tx, name):
        return name
    sql = f"SELECT {IS_ADAPTER_PROJECT} FROM project AS p WHERE name = ?"
    return encoded if any(query_value(tx, sql, (each,)) for each in (encoded, *list_projects(tx, name))) else name


def list_keys(tx: Tx, project_id: int, key: str) -> list[str]:
    sql = "SELECT min(key) FROM revision WHERE key >= ? AND project_id = ?"
    return list(letter_case.iter_spellings(key, lambda at: _seek(tx, sql, at, project_id)))


def map_keys(tx: Tx, project: str) -> dict[str, list[str]]:
    """Return the spellings of all of a project's fact keys by their folded form, without those of imported entries."""
    rows: Any = tx.execute(
        "SELECT DISTINCT key FROM revision WHERE project_id = ? AND instr(key, '#') = 0 ORDER BY key",
        (projects.find_number(tx, project),),
    )
    keys: dict[str, list[str]] = {}
    for (key,) in rows:
        keys.setdefault(letter_case.fold_case(key), []).append(key)
    return keys


def list_types(tx: Tx, project_id: int, kind: str) -> list[str]:
    sql = "SELECT min(type) FROM revision WHERE type >= ? AND project_id = ?"
    return list(letter_case.iter_spellings(kind, lambda at: _seek(tx, sql, at, project_id)))


def list_tags(tx: Tx, project_id: int, tag: str) -> list[str]:
    if "\0" in tag:  # SQLite would end the full-text query and the pattern there
        return []
    source = "SELECT id FROM revision WHERE project_id = :project_id"
    if not small_projects.has_few_rows(tx, (project_id,), TAG_ROWS_MAX):
        source = f"SELECT rowid AS id FROM {full_text.FACTS.table}(:match)"
    phrase = '"' + tag.replace('"', '""') + '"'
    match = f"labels:{phrase} AND project:p{project_id}"
    rows: Any = tx.execute(
        f"SELECT DISTINCT t.value FROM ({source} ORDER BY rowid DESC LIMIT {TAG_ROWS_MAX}) AS hit"
        " CROSS JOIN revision AS r ON r.id = hit.id, json_each(r.tags) AS t"
        " WHERE r.retired_at IS NULL AND t.value GLOB :glob",
        {"project_id": project_id, "match": match, "glob": letter_case.build_glob(tag)},
    )
    return [value for (value,) in rows]


def is_reserved_tag(tag: str) -> bool:
    return tag in _RESERVED_TAGS or tag.startswith(_RESERVED_TAG_PREFIX)


def is_imported_key(key: str) -> bool:
    """Check for the key of an imported entry. It holds a file name or a record id, whose case may matter."""
    return "#" in key


def _seek(tx: Tx, sql: str, *values: str | int) -> str | None:
    name = query_value(tx, sql, values)
    return None if name is None else str(name)


def list_split_projects(tx: Tx) -> list[list[str]]:
    """Return the groups of projects whose names differ only in case."""
    rows: Any = tx.execute(f"SELECT name FROM project AS p WHERE {projects.IN_USE}")
    return letter_case.group_spellings(name for (name,) in rows)


def iter_split_keys(tx: Tx) -> Iterator[tuple[str, list[str]]]:
    """Yield each group of a project's fact keys that differ only in case.

    Keys of imported entries are left out.
    """
    rows: Any = tx.execute(
        "SELECT p.name, r.key FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id WHERE r.key IS NOT NULL"
        " AND instr(r.key, '#') = 0 AND r.retired_at IS NULL AND r.valid_until IS NULL ORDER BY p.name"
    )
    for project, group in groupby(rows, key=itemgetter(0)):
        yield from ((project, keys) for keys in letter_case.group_spellings(key for _, key in group))
