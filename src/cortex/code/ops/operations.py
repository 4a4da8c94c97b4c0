"""Every operation of code memory. The catalog imports this module only when one of them is needed."""

from cortex.code.ops import anchored_facts, answers, flush, search, session, stop, vfs, workspace
from cortex.dispatch.catalog import CODE_OPERATIONS
from cortex.ops.operation import Operation

OPERATIONS: tuple[Operation, ...] = (
    *search.OPERATIONS,
    *answers.OPERATIONS,
    anchored_facts.list_anchored_facts,
    *workspace.OPERATIONS,
    *vfs.OPERATIONS,
    *session.OPERATIONS,
    *flush.OPERATIONS,
    stop.stop_worker,
)
CODE_OPERATIONS.fill(OPERATIONS)
