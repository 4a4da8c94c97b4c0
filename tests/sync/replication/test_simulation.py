"""Random histories end with the same, correct facts on all nodes, and errors planted in the code are noticed."""

import inspect
import pkgutil
import textwrap
from collections import Counter
from pathlib import Path

import apsw
import pytest
from tests.sync.replication.simulation import run_seed

from sampling import mark_cases

CHUNK = 25
# These chunks have the seeds that find the planted errors.
QUICK_SEEDS = [*range(50), *range(150, 175)]
SOAK_SEEDS = 5_000
CHUNKS = mark_cases([(first,) for first in range(0, SOAK_SEEDS, CHUNK)], lambda first: first in QUICK_SEEDS)


@pytest.mark.parametrize("first", CHUNKS)
def test_nodes_agree_after_any_faults(first: int, node_keys: Path) -> None:
    counts = sum((run_seed(seed, node_keys) for seed in range(first, first + CHUNK)), Counter[str]())

    assert {"conflicts", "late", "restored", "undone"} <= counts.keys()


R = "sync.replication."
# The function, a piece of its source, what replaces that, and the seed at which the search begins (to save time).
PLANTED = {
    "a child before its parent": (R + "rule:order_revisions", "entry.parent in unplaced", "False", 7),
    "the earlier clock wins": (R + "rule:order_revisions", "heapq.heappop(ready)", "ready.pop()", 0),
    "the next revision ends one": (R + "rule:derive_revisions", "min([*earliest_later, entry])", "entry", 29),
    "the latest entry ends one": (R + "rule:derive_revisions", "end = min", "end = max", 0),
    "retractions are ignored": (R + "rule:derive_revisions", " + retractions[entry.rev]", "", 0),
    "the latest erasure counts": (R + "rule:derive_erased_at", "min(", "max(", 2),
    "a text comes back": (R + "intake:_SliceWriter._store_revision", "fact_row[1] is None", "True", 0),
    "no tombstone if unknown": (R + "intake:make_tombstone", "fact_row is not None and", "fact_row is None or", 0),
    "gone without adoption": (R + "intake:adopt_orphans", "if not rows", "if True", 2),
    "the last entry's project": (R + "rule:Renames.derive_project", "at = min", "at = max", 2),
    "only one rename counts": (
        R + "rule:Renames.derive_project", "at = renames[following]", "return renames[following][6]", 3,
    ),
    "a foreign rename is ignored": (R + "placement:settle_projects", "if (entries :=", "if not (entries :=", 0),
    "an unread project is renamed": (R + "placement:settle_projects", "name in names and ", "", 171),
    "slots by arrival": ("memory.versions.slots:list_values", "r.rev, r.fact_id", "r.id", 18),
    "a second store is dropped": (
        R + "intake:_SliceWriter._store_revision", "fact_row[1] is None", "fact_row[1] is None and entry.leaf.parent", 4,
    ),
    "numbers collide": (R + "settle:_settle_revisions", ", renumbered)", ", [])", 0),
    "seen does not raise time": ("ledger.chain:LogAppender.begin", "self._state.seen", "None", 0),
    "seen is not the present": ("memory.gate.time_view:compute_effective_now", "isinstance(seen, str)", "False", 44),
    "a cursor has one size": ("memory.gate.pages:take_snapshot", "rows[:NAMED_LOGS_MAX]", "rows[:1]", 0),
    "texts of one writer": ("trust.texts.fact_texts:_choose_rule", "_ManyWriters", "_OneWriter", 0),
    "windows by arrival": ("memory.search.dialogue_windows:_find_neighbours", "rev {order}", "id {order}", 2),
    "neighbours by arrival": ("memory.gate.gated:find_neighbours", "r.seq, r.rev", "r.seq, r.id", 2),
    "lists by arrival": ("memory.gate.pages:read_page", '"r.rev"', '"r.id"', 0),
    "own changes unsettled": (R + "settle:settle_own_entries", "settle_facts(", "slice(", 15),
    "own renames unsettled": (R + "settle:settle_own_entries", "if renamed and", "if False and", 161),
    "no scrub": (R + "intake:make_tombstone", "erased_at = ?4", "erased_at = ?4, scrubbed_at = ?4", 3),
    "a fast clock ends caching": ("memory.runtime.answer_cache:compute_expiry", "not change_order.is_merged(tx)", "True", 3),
    "stale kept answers": (R + "settle:settle_facts", "changed.add(project)", "pass", 0),
    "vectors stay behind": (R + "placement:_move_revisions", "rewrite_vectors(", "slice(", 10),
    "retired rows stay derived": (R + "settle:_settle_revisions", "derived_data.retire_revision(", "slice(", 0),
}  # fmt: skip


def plant_error(monkeypatch: pytest.MonkeyPatch, name: str, right: str, wrong: str) -> None:
    function = pkgutil.resolve_name(f"cortex.{name}")
    source = textwrap.dedent(inspect.getsource(function))
    assert right in source, f"{name} has changed: plant this error anew"
    module = compile(source.replace(right, wrong), name, "exec")
    by_name = {code.co_name: code for code in module.co_consts if inspect.iscode(code)}
    monkeypatch.setattr(function, "__code__", by_name[function.__name__])


@pytest.mark.parametrize("error", PLANTED)
def test_a_planted_error_is_found_by_the_first_seeds(
    error: str, node_keys: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, right, wrong, first = PLANTED[error]
    plant_error(monkeypatch, name, right, wrong)
    seeds = sorted(QUICK_SEEDS, key=lambda seed: seed < first)

    with pytest.raises((AssertionError, apsw.ConstraintError)):
        [run_seed(seed, node_keys) for seed in seeds]
