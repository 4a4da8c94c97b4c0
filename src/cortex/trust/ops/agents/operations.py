"""The lists of operations on agents, their keys and the admin key."""

from cortex.ops.operation import Operation
from cortex.trust.ops.agents import admin_key, agents, keys, trust_level

AGENTS: tuple[Operation, ...] = (
    agents.add,
    agents.list_agents,
    agents.show,
    agents.history,
    trust_level.trust,
    trust_level.revoke,
    keys.add_key,
    keys.rotate,
)

ADMIN_KEY: tuple[Operation, ...] = (
    admin_key.show,
    admin_key.lock,
    admin_key.unlock,
    admin_key.rotate,
)
