"""The lists of operations on votes and on the vote ledger."""

from cortex.ops.operation import Operation
from cortex.trust.ops.votes import (
    ballots,
    check_history,
    exports,
    fact_votes,
    history_and_proofs,
    log,
    policies,
    resolve,
    resubmit,
)

VOTING: tuple[Operation, ...] = (
    ballots.cast,
    ballots.cast_batch,
    fact_votes.read,
    check_history.read,
    resolve.resolve,
)

VOTES_LOG: tuple[Operation, ...] = (
    policies.set_policy,
    policies.confirm_clock,
    log.init,
    log.checkpoint,
    log.verify,
    log.accept,
    resubmit.resubmit,
    exports.export_votes,
    exports.list_exports,
    history_and_proofs.history,
    history_and_proofs.prove,
)
