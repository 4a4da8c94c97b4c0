"""The operations that PostgreSQL supports, and the parts of a working copy that each one needs."""

from cortex.errors import Invalid
from cortex.ops.operation import Operation
from cortex.postgres.loading import ALL_PARTS, Part

_ADDING: tuple[Part, ...] = ("likeness", "forgotten")

# The operations on a working copy. Only the frequent ones go without the history, which no erasure shortens.
PARTS_BY_OPERATION: dict[str, tuple[Part, ...]] = {
    "user.add": _ADDING,
    "user.search": (),
    "user.recall": (),
    "user.list": (),
    "user.messages": (),
    "user.threads": (),
    "user.learn_prompt": (),
    "user.learn_reply": ALL_PARTS,
    "user.revise": ALL_PARTS,
    "user.delete": ALL_PARTS,
    "user.export": ALL_PARTS,
    "user.erase": ALL_PARTS,
    "user.erase_messages": ALL_PARTS,
    # The general requests behind them, and those that Python's view sends directly.
    "memory.search": (),
    "memory.recall": (),
    "fact.list": (),
    "message.list": (),
    "message.threads": (),
    "message.unread": (),
    "message.learn": ALL_PARTS,
    "message.forget": ALL_PARTS,
    "fact.store": ALL_PARTS,
    "fact.store_batch": ALL_PARTS,
    "fact.show": ALL_PARTS,
    "fact.history": ALL_PARTS,
    "fact.revise": ALL_PARTS,
    "fact.retract": ALL_PARTS,
    "fact.forget": ALL_PARTS,
    "fact.forget_many": ALL_PARTS,
    "fact.pin": ALL_PARTS,
    "fact.unpin": ALL_PARTS,
}
CHAIN_OPERATIONS = frozenset({"user.checkpoint", "user.verify", "user.ledger"})
ALL_USERS_OPERATIONS = frozenset({"project.list_users", "message.expire"})
KEY_OPERATIONS = frozenset({"key.create", "key.list", "key.info", "key.revoke"})
SUPPORTED_OPERATIONS = frozenset({*PARTS_BY_OPERATION, *CHAIN_OPERATIONS, *ALL_USERS_OPERATIONS, *KEY_OPERATIONS})


def check_supported(operation: Operation, *, is_user_view: bool) -> None:
    if operation.name not in SUPPORTED_OPERATIONS:
        raise Invalid(
            f"`{operation.method}` is not available on PostgreSQL, which holds only an application's users",
            "use `memory.for_user(id)` or the routes under /v1/users, and an SQLite database for everything else",
        )
    if not (is_user_view or operation.for_user or operation.name in ALL_USERS_OPERATIONS | KEY_OPERATIONS):
        raise Invalid(
            f"`{operation.method}` needs a user, because PostgreSQL holds only the memory of an application's users",
            "use the methods of `memory.for_user(id)`, or the routes under /v1/users",
        )
