"""The imported documents of a briefing without a query. Rule files are quoted, and notes are left to pointers."""

from typing import Any, NamedTuple

import msgspec

from cortex.base import limits, rule_scopes
from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.recall import ranks
from cortex.settings.project_detection import USER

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


class Documents(NamedTuple):
    """The names of a project's documents. `notes` has only those that the reader may see.

    All sections of the `rules` are read. Those of the `briefed` documents compete with stored facts.
    """

    rules: list[str]
    briefed: list[str]
    notes: list[str]


def read_documents(source: FactSource, place: int, view: TimeView) -> Documents:
    """Sort the documents of the project with the id `place`."""
    rows: Any = source.tx.execute(_NAMES, (place,))
    names = [name for (name,) in rows]
    documents = Documents([], [], [])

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


def read_rules(source: FactSource, place: int, view: TimeView, document: str) -> list[Fact]:
    """Read the sections of a rule file that apply to the reader, in their order."""
    rows = (
        f"revision AS r INDEXED BY revision_slot {gated.JOIN_PROJECT} AND r.project_id = :place"
        f" AND r.key >= :document || '#' AND r.key < :document || '$' AND {ranks.IS_DOCUMENT_PART}"
    )
    named = {"place": place, "document": document}
    sections = gated.select_facts(source, view, rows, named, f"LIMIT {_RULE_SECTIONS_MAX}", limits.RECALL_FACT_CHARS)
    return sorted(sections, key=ranks.read_line)
