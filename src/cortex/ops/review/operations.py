"""The operations of the review queue."""

from cortex.ops.operation import Operation
from cortex.ops.review import deciding, listing, undoing

OPERATIONS: tuple[Operation, ...] = (listing.list_queue, deciding.decide, deciding.propose, undoing.undo)
