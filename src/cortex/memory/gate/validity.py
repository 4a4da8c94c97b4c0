"""The labels that tell lists and exports why a fact is not current. `TimeView` alone decides whether it is."""

from cortex.base.ids import shorten_id
from cortex.base.quoting import format_label
from cortex.db.connect import Tx, query_value
from cortex.memory.gate import gated, labels
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.gate.time_view import TimeView
from cortex.memory.model import Fact


def explain_not_current(tx: Tx, fact: Fact, view: TimeView) -> labels.NotCurrent | None:
    """Return why a revision is not current in a view, or None if it is."""
    assert view.as_of is not None
    visible, bindings = view.to_sql()
    query = f"SELECT 1 FROM revision AS r WHERE r.fact_id = :id AND r.number = :number AND {visible}"
    if query_value(tx, query, {**bindings, "id": fact.id, "number": fact.revision}):
        return None
    if fact.retired_at is not None:
        return "retired"
    if fact.valid_from > view.as_of:
        return "not yet valid"
    if fact.valid_until is not None and fact.valid_until <= view.as_of:
        return "ended"
    return "superseded"


def add_caveat(tx: Tx, fact: Fact, view: TimeView, reach: ProjectAccess) -> Fact:
    """Label a fact that is not current. A plain retraction needs no label, since `retired_at` shows it."""
    fact = gated.label_pattern(tx, fact)
    if fact.retired_at:
        label = _describe_move(tx, fact, reach)
    else:
        state = explain_not_current(tx, fact, view)
        label = state and labels.make_label(state)
    return labels.set_labels(fact, [label, *labels.list_labels(fact)]) if label else fact


def _describe_move(tx: Tx, fact: Fact, reach: ProjectAccess) -> labels.Label | None:
    from cortex.memory.versions import moves  # imported late: few facts are retracted

    if not moves.was_moved(tx, fact.id):
        return None
    if (copy := moves.find_copy(tx, fact.id, reach)) is None:
        return labels.make_label("moved", "another project")
    copy_id, project = copy
    return labels.make_label("moved", f"{format_label(project)} as {shorten_id(copy_id)}")
