"""Every operation but those of code memory, in the order of the help and of the lists of tools and routes.

Each subject has a folder, whose `operations.py` lists what can be done: in parts, where other subjects come between.
"""

from cortex.ops.activity import operations as activity
from cortex.ops.agents import operations as agents
from cortex.ops.cluster import operations as cluster
from cortex.ops.facts import operations as facts
from cortex.ops.ledger import operations as ledger
from cortex.ops.node import operations as node
from cortex.ops.operation import Operation
from cortex.ops.review import operations as review
from cortex.ops.search import operations as search
from cortex.ops.sync import hub
from cortex.ops.transfer import operations as transfer
from cortex.ops.votes import operations as votes
from cortex.ops.votes import submit_event

OPERATIONS: tuple[Operation, ...] = (
    *node.SETUP,
    *facts.STORING,
    *transfer.OPERATIONS,
    *search.SEARCHING,
    *facts.KEEPING,
    *review.OPERATIONS,
    *activity.OPERATIONS,
    *votes.VOTING,
    *agents.AGENTS,
    submit_event.submit,
    *agents.ADMIN_KEY,
    *votes.VOTES_LOG,
    *ledger.OPERATIONS,
    *node.UPKEEP,
    *search.MODEL,
    *cluster.OPERATIONS,
    *hub.OPERATIONS,
)
