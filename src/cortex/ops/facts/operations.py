"""What can be done with facts."""

from cortex.ops.facts import audit, day_counts, forget_many, graph, pin, projects, read, retract_many, write
from cortex.ops.operation import Operation

STORING: tuple[Operation, ...] = (
    write.store,
    write.store_batch,
)

KEEPING: tuple[Operation, ...] = (
    day_counts.count_days,
    audit.audit,
    read.show,
    read.list_facts,
    read.history,
    write.revise,
    pin.pin,
    pin.unpin,
    write.retract,
    retract_many.retract_many,
    write.forget,
    forget_many.forget_many,
    forget_many.forget_tagged,
    graph.relate,
    graph.entities,
    graph.show,
    graph.path,
    projects.list_projects,
    projects.rename,
    forget_many.delete_project,
)
