"""Two requests that cross users: listing them, and retention. Both read just the table `chain`."""

from collections.abc import Awaitable, Callable, Iterator
from itertools import islice

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.base.user_projects import make_name_start
from cortex.errors import Corrupt, CortexError, Unavailable
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.ops.erasure.requests import ForgottenFacts
from cortex.memory.ops.erasure.retention import ExpiredMessages, ExpireMessages, ForgetMessages
from cortex.memory.ops.users.listing import ListUsers, UserPage, UserSummary
from cortex.postgres.connections import Connections

# Retention stops after this many users were unavailable, because the database itself may be.
_UNAVAILABLE_USERS_MAX = 5


def list_users(connections: Connections, reach: ProjectAccess, request: ListUsers) -> UserPage:
    users = _iter_users(connections, reach, request.prefix, "changed_at IS NOT NULL", after=request.cursor or "")
    return request.build_page(list(islice(users, request.limit + 1)))


async def expire_messages(
    connections: Connections,
    reach: ProjectAccess,
    request: ExpireMessages,
    erase: Callable[[str, ForgetMessages], Awaitable[ForgottenFacts]],
) -> ExpiredMessages:
    oldest = "oldest_message_at" if request.keep_learned else "least(oldest_message_at, oldest_learned_at)"
    own = ForgetMessages(before=request.before, keep_learned=request.keep_learned)
    users = 0
    facts = 0
    failures: dict[str, CortexError] = {}
    for user in _iter_users(connections, reach, request.prefix, f"{oldest} < %s", str(request.before)):
        try:
            erased = await erase(user.project, own)
        except (Corrupt, Unavailable) as error:  # Otherwise no run would ever reach the later users.
            failures[user.project] = error
            if sum(isinstance(each, Unavailable) for each in failures.values()) == _UNAVAILABLE_USERS_MAX:
                break
            continue
        users += bool(erased.facts)
        facts += erased.facts
    if failures:
        raise _summarize_failures(failures, users)
    return ExpiredMessages(users=users, facts=facts, unconfirmed=[], unscrubbed=facts)


def _summarize_failures(failures: dict[str, CortexError], users: int) -> CortexError:
    project, error = failures.popitem()
    others = f" and {len(failures)} more" if failures else ""
    error.message = (
        f"expired the messages of only {format_count(users, 'user')}; {project}{others} failed: {error.message}"
    )
    return error


def _iter_users(
    connections: Connections, reach: ProjectAccess, prefix: str, condition: str, *parameters: str, after: str = ""
) -> Iterator[UserSummary]:
    start = make_name_start(prefix)
    query = (
        f"SELECT project, changed_at FROM cortex.chain WHERE project > %s AND project < %s AND {condition}"
        f" ORDER BY project LIMIT {limits.PAGE_MAX + 1}"
    )
    past = start + after
    while rows := connections.fetch(query, (past, f"{start}g", *parameters)):
        yield from (UserSummary(project=project, changed_at=at) for project, at in rows if reach.includes(project))
        past = rows[-1][0]
