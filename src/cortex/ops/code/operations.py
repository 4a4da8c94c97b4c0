"""Every operation of code memory. The catalog imports this module only when one of them is needed."""

from cortex.ops.anchors import with_code
from cortex.ops.code import answers, search, stop
from cortex.ops.episodes import operations as episodes
from cortex.ops.flush import operations as flush
from cortex.ops.operation import Operation
from cortex.ops.session import operations as session
from cortex.ops.vfs import operations as vfs
from cortex.ops.workspace import operations as workspace

OPERATIONS: tuple[Operation, ...] = (
    *search.OPERATIONS,
    *answers.OPERATIONS,
    with_code.list_anchored_facts,
    *episodes.OPERATIONS,
    *workspace.OPERATIONS,
    *vfs.OPERATIONS,
    *session.OPERATIONS,
    *flush.OPERATIONS,
    stop.stop_worker,
)
