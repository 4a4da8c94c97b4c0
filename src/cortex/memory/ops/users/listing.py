"""Lists the users of an application. Their ids are not stored, so the names of their projects stand for them."""

from cortex.base import limits
from cortex.base.result import Result
from cortex.base.user_projects import DEFAULT_PREFIX, USER_PROJECT_GLOB, is_user_project, make_name_start
from cortex.db.connect import Tx
from cortex.errors import Invalid
from cortex.memory.facts.application_data import PROGRESS_TYPE
from cortex.memory.ops.users.requests import Prefix
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Request, Steps, operation


class UserSummary(Result, frozen=True, kw_only=True):
    """A user's project, and when a message or fact was last stored or revised in it."""

    project: str
    changed_at: str


class UserPage(Result, frozen=True, kw_only=True):
    """A page of users, sorted by project. `next` is the cursor of the next page, or null on the last."""

    users: list[UserSummary]
    next: str | None


class ListUsers(Request[UserPage], frozen=True, kw_only=True):
    """List the users of an application."""

    prefix: Prefix = DEFAULT_PREFIX
    limit: fields.Limit = limits.PAGE_DEFAULT
    cursor: fields.Cursor | None = None

    def check(self) -> None:
        if self.cursor is not None and not is_user_project(make_name_start(self.prefix) + self.cursor):
            raise Invalid("invalid cursor", "pass the `next` value of the previous page")

    def build_page(self, users: list[UserSummary]) -> UserPage:
        """Build the response from up to one user more than the limit."""
        if len(users) <= self.limit:
            return UserPage(users=users, next=None)
        return UserPage(users=users[:-1], next=users[-2].project.removeprefix(make_name_start(self.prefix)))


async def has_users(ctx: Context) -> bool:
    """Check whether the caller can access any application's user."""
    within, patterns = ctx.reach.to_sql("name")
    query = f"SELECT 1 FROM project WHERE name GLOB :glob AND {within} LIMIT 1"
    return await ctx.database.read(lambda tx: bool(tx.execute(query, patterns | {"glob": USER_PROJECT_GLOB}).get))


@operation(
    "project.list_users",
    effect="read",
    runs_on="machine",
    method="list_users",
    http=("GET /v1/users",),
    access=Access(confined=True),
    steps=Steps(following="none"),
)
async def list_users(ctx: Context, request: ListUsers) -> UserPage:
    """List a page of the users who have messages or facts.

    Ids are not stored, so each user appears as the name of their project, which `for_user(project=name)` opens.
    """
    start = make_name_start(request.prefix)
    # The plus sign makes SQLite start at the cursor, and not at the beginning of an API key's range.
    within, patterns = ctx.reach.to_sql("+p.name")
    bindings: dict[str, str | int] = {
        "after": start + (request.cursor or ""),
        "end": f"{start}g",
        "glob": USER_PROJECT_GLOB,
        "limit": request.limit + 1,
    }

    def read(tx: Tx) -> list[UserSummary]:
        rows = tx.execute(
            "SELECT p.name, r.recorded_at FROM project AS p"
            " CROSS JOIN revision AS r ON r.id ="
            f" (SELECT max(id) FROM revision WHERE project_id = p.id AND type <> '{PROGRESS_TYPE}')"
            f" WHERE p.name > :after AND p.name < :end AND +p.name GLOB :glob AND {within}"
            " ORDER BY p.name LIMIT :limit",
            patterns | bindings,
        )
        return [UserSummary(project=name, changed_at=at) for name, at in rows]

    return request.build_page(await ctx.database.read(read))
