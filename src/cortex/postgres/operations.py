"""The operations that PostgreSQL supports, and the parts of a working copy that each one needs."""

from cortex.admin.database_file import ReadStatus
from cortex.admin.doctor import Diagnose
from cortex.errors import Invalid
from cortex.memory.ops.erasure.requests import ForgetFacts
from cortex.memory.ops.erasure.retention import ExpireMessages, ForgetMessages
from cortex.memory.ops.facts import learned_messages, pin, read, threads, write
from cortex.memory.ops.search.recall import Recall
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.ops.users import requests
from cortex.memory.ops.users.listing import ListUsers
from cortex.ops.operation import Operation
from cortex.postgres.loading import ALL_PARTS, Part
from cortex.trust.ops.people.api_keys import CreateKey, ListKeys, ReadKeyInfo, RevokeKey

# The requests that run on a working copy. Only the frequent ones go without the history, which no erasure shortens.
PARTS_BY_REQUEST: dict[type, tuple[Part, ...]] = {
    requests.AddUserMessages: ("likeness", "forgotten"),
    requests.ApplyLearningReply: ALL_PARTS,
    requests.ExportUser: ALL_PARTS,
    requests.EraseUser: ALL_PARTS,
    # The general requests. A user's other requests are converted to these, and Python's view sends some directly.
    SearchFacts: (),
    Recall: (),
    read.ListFacts: (),
    threads.ListMessages: (),
    threads.ListThreads: (),
    learned_messages.ListUnreadMessages: (),
    learned_messages.StoreLearned: ALL_PARTS,
    ForgetMessages: ALL_PARTS,
    write.StoreFact: ALL_PARTS,
    write.StoreFacts: ALL_PARTS,
    read.ShowFact: ALL_PARTS,
    read.ReadHistory: ALL_PARTS,
    write.ReviseFact: ALL_PARTS,
    write.RetractFact: ALL_PARTS,
    write.ForgetFact: ALL_PARTS,
    ForgetFacts: ALL_PARTS,
    pin.PinFact: ALL_PARTS,
    pin.UnpinFact: ALL_PARTS,
}
ERASING_REQUESTS = frozenset({requests.EraseUser, ForgetMessages, write.ForgetFact, ForgetFacts})
ALL_USERS_REQUESTS = frozenset({ListUsers, ExpireMessages, ReadStatus, Diagnose})
KEY_REQUESTS = frozenset({CreateKey, ListKeys, ReadKeyInfo, RevokeKey})


def is_supported(operation: Operation, *, is_user_view: bool = True) -> bool:
    if operation.access.for_user or operation.request in ALL_USERS_REQUESTS | KEY_REQUESTS:
        return True
    return is_user_view and operation.request in PARTS_BY_REQUEST


def check_supported(operation: Operation, *, is_user_view: bool) -> None:
    if not is_supported(operation):
        raise Invalid(
            f"`{operation.method}` is not available on PostgreSQL, which holds only an application's users",
            "use `memory.for_user(id)` or the routes under /v1/users, and an SQLite database for everything else; "
            "an import from mem0 needs the database's URL in --db",
            reason="users_only",
        )
    if not is_supported(operation, is_user_view=is_user_view):
        raise Invalid(
            f"`{operation.method}` needs a user, because PostgreSQL holds only the memory of an application's users",
            "use the methods of `memory.for_user(id)`, or the routes under /v1/users",
            reason="users_only",
        )
