"""The list of operations on the ledger of facts."""

from cortex.ops.operation import Operation
from cortex.trust.ops.ledger import growth, ledger, verify_external

OPERATIONS: tuple[Operation, ...] = (
    ledger.checkpoint,
    ledger.list_checkpoints,
    ledger.verify,
    growth.prove_growth,
    ledger.accept,
    ledger.export_ledger,
    ledger.ledger_history,
    ledger.prove,
    verify_external.verify_external,
)
