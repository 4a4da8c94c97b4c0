"""Every operation of code memory. The catalog imports this module only when one of them is needed."""

from cortex.ops.code import answers, search, stop
from cortex.ops.operation import Operation
from cortex.ops.workspace import operations as workspace

OPERATIONS: tuple[Operation, ...] = (
    *search.OPERATIONS,
    *answers.OPERATIONS,
    *workspace.OPERATIONS,
    stop.stop_worker,
)
