"""Moving facts into the projects that the merge rule assigns to them."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from cortex.db.connect import Tx, query_integer, query_value
from cortex.memory.changes import derived_data, facts
from cortex.memory.facts import change_versions
from cortex.memory.graph import tables
from cortex.memory.index import full_text, vector_store
from cortex.memory.projects import projects
from cortex.memory.search import dialogue_windows, near_duplicates
from cortex.sync.replication import rule

# Up to this many revisions are always moved one by one, without considering a rebuild of the full-text index.
MOVED_SINGLY = 50


def settle_projects(tx: Tx, renamed: set[str], renames: rule.Renames) -> None:
    """Move facts into the right projects after these projects were renamed."""
    names = renames.find_reachable(renamed)
    rows: list[Any] = tx.execute(
        "SELECT id, project_id FROM fact WHERE project_id IN"
        " (SELECT id FROM project WHERE name IN (SELECT value FROM json_each(?)))",
        (msgspec.json.encode(names).decode(),),
    ).fetchall()
    wanted = [
        (fact_id, number, renames.derive_project(entries))
        for fact_id, number in rows
        if (entries := rule.read_entries(tx, fact_id))
    ]
    # Give each project row the name that most of its facts need, so that a plain rename moves no facts.
    numbers: dict[str, int] = {}
    for (number, name), _ in Counter(row[1:] for row in wanted).most_common():
        # A fact that is not placed yet may need any name, even that of a project whose facts were not read.
        if name in names and name not in numbers and number not in numbers.values():
            numbers[name] = number
            _swap_name(tx, number, name)
    move_facts(tx, {fact_id: name for fact_id, number, name in wanted if projects.find_number(tx, name) != number})


def _swap_name(tx: Tx, number: int, name: str) -> None:
    """Give a project this name. If another project has the name, the two swap names."""
    holder = projects.find_number(tx, name)
    if holder == number:
        return
    former = str(query_value(tx, "SELECT name FROM project WHERE id = ?", (number,)))
    tx.executemany("UPDATE project SET name = ? WHERE id = ?", [("", holder), (name, number), (former, holder)])
    change_versions.mark_changed(tx, (former, name))


def move_facts(tx: Tx, moves: Mapping[str, str]) -> None:
    """Move each fact into its project in `moves`. A project that becomes empty is deleted."""
    if not moves:
        return
    targets: dict[int, int] = {}
    successors: dict[Any, int] = {}
    for fact_id, name in moves.items():
        number = projects.find_or_create(tx, name)
        successors[query_value(tx, "SELECT project_id FROM fact WHERE id = ?", (fact_id,))] = number
        tx.execute("UPDATE fact SET project_id = ? WHERE id = ?", (number, fact_id))
        rows: Any = tx.execute("SELECT id FROM revision WHERE fact_id = ?", (fact_id,))
        targets |= {row_id: number for (row_id,) in rows}
    change_versions.mark_changed_by(tx, targets)
    _move_revisions(tx, targets)
    change_versions.mark_changed_by(tx, targets)
    for source_id, successor in successors.items():
        if not any(
            query_value(tx, f"SELECT 1 FROM {table} WHERE project_id = ?", (source_id,))
            for table in ("revision", "fact")
        ):
            for table in ("import_run", "entry"):
                tx.execute(f"UPDATE {table} SET project_id = ? WHERE project_id = ?", (successor, source_id))
            tx.execute("DELETE FROM project WHERE id = ?", (source_id,))


def _move_revisions(tx: Tx, targets: dict[int, int]) -> None:
    def move_all() -> None:
        for row_id, number in targets.items():
            _set_project(tx, row_id, number)

    count = len(targets)
    if count > MOVED_SINGLY and count * derived_data.JOINED_ONE_IN >= query_integer(
        tx, "SELECT count(*) FROM revision"
    ):
        derived_data.move_revisions(tx, list(targets), move_all)
    else:
        for row_id, number in targets.items():
            _move_revision(tx, row_id, number)
    rewrite_vectors(tx, list(targets))


def _move_revision(tx: Tx, row_id: int, number: int) -> None:
    # Unlike in a merge of projects, other turns of the thread may stay behind.
    dialogue_windows.remove_turn(tx, row_id)
    full_text.remove(tx, row_id)
    near_duplicates.remove(tx, row_id)
    tables.remove(tx, row_id)
    _set_project(tx, row_id, number)
    full_text.add(tx, row_id)
    if query_value(tx, "SELECT retired_at IS NULL FROM revision WHERE id = ?", (row_id,)):
        dialogue_windows.add_turn(tx, row_id)
        derived_data.queue_revision(tx, row_id)


def _set_project(tx: Tx, row_id: int, number: int) -> None:
    fields: Any = tx.execute("SELECT type, key, thread, seq, content FROM revision WHERE id = ?", (row_id,)).fetchone()
    duplicate_key = facts.compute_duplicate_key(number, *fields)
    tx.execute("UPDATE revision SET project_id = ?, fingerprint = ? WHERE id = ?", (number, duplicate_key, row_id))


def rewrite_vectors(tx: Tx, row_ids: Sequence[int]) -> None:
    """Store these revisions' vectors under new ids. In-memory indexes read a vector's project and state only once."""
    for start in range(0, len(row_ids), vector_store.SEGMENT_VECTORS):
        groups: dict[tuple[int, int], dict[int, list[Any]]] = defaultdict(lambda: defaultdict(list))
        rows: Any = tx.execute(
            "SELECT embedder_id, kind, revision_id, part_start, part_end, scale, codes FROM vector"
            " WHERE revision_id IN (SELECT value FROM json_each(?)) ORDER BY id",
            (msgspec.json.encode(row_ids[start : start + vector_store.SEGMENT_VECTORS]).decode(),),
        )
        for embedder, kind, row_id, *part in rows:
            groups[embedder, kind][row_id].append(part)
        for (embedder, kind), parts in groups.items():
            vector_store.insert(tx, embedder, kind, parts)
