"""The permissions of a caller: its scope, its project access and the agent that it may act as."""

from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import Literal

from cortex.errors import Forbidden
from cortex.memory.project_access import EVERYWHERE, ProjectAccess

Scope = Literal["read", "write", "admin"]

# Each scope includes those before it.
SCOPES: tuple[Scope, ...] = ("read", "write", "admin")


@dataclass(frozen=True)
class SignIn:
    """The OAuth grant behind an access token. A person consented to it, or else the holder of the API key `parent_key`."""

    person_id: str | None
    parent_key: str | None
    client_name: str
    # The default project, if one was chosen at consent.
    project: str | None


@dataclass(frozen=True)
class Permissions:
    """A caller's highest scope, its project access, and the agent that its API key is bound to, if any.

    `key` is the id of the API key, or None for the database's owner. A caller with an `agent` cannot act as any other.
    A caller without one cannot act as the agents in `taken` (lowercase), which are bound to other API keys.
    """

    scope: Scope = "admin"
    reach: ProjectAccess = EVERYWHERE
    agent: str | None = None
    key: str | None = None
    taken: frozenset[str] = frozenset()
    # When the API key expires; None if it does not.
    expires_at: str | None = None
    # True if `reach` is narrowed to the project of one user of an application.
    is_user_view: bool = False
    key_name: str | None = None
    # Set for an access token. `key` is then the id of its grant, and `key_name` the name of the person or parent key.
    sign_in: SignIn | None = None

    def confine_to(self, project: str) -> "Permissions":
        """Narrow the access to a user's project. Raises Forbidden if the caller may not access it."""
        self.check_project(project)
        return replace(self, reach=ProjectAccess((project,)), is_user_view=True)

    @property
    def is_owner(self) -> bool:
        """Whether the caller acts for the database's owner, who also has private facts and local files."""
        return self.key is None and not self.is_user_view

    def allows(self, scope: Scope) -> bool:
        """Check whether the caller has `scope` or a higher one."""
        return SCOPES.index(scope) <= SCOPES.index(self.scope)

    def check_project(self, name: str) -> None:
        """Raise Forbidden if the caller may not access a project. The error does not reveal if the project exists."""
        if self.reach.includes(name):
            return
        if self.is_user_view:
            raise Forbidden(f"a user's view has no access to the project {name!r}", "leave the project out")
        raise Forbidden(f"this API key has no access to the project {name!r}", self.reached)

    def check_agent(self, name: str, *, signed: bool = False) -> None:
        """Raise Forbidden if the caller may not act as this agent.

        A caller may submit an event that another agent `signed`, unless its API key is bound to one agent.
        """
        if name.lower() in self.taken and not signed:
            raise Forbidden(f"cannot act as agent {name}: that name is bound to another API key", "use another name")
        if self.agent is not None and name != self.agent:
            raise Forbidden(
                f"cannot act as {name[:60]!r}: this API key is bound to the agent {self.agent!r}", "leave the agent out"
            )

    @property
    def reaches_machine(self) -> bool:
        """Whether the caller may refer to folders on this machine. Such a folder can hold any project's code."""
        return self.allows("admin") and not self.reach.limited

    @property
    def reached(self) -> str:
        """A hint that lists the projects that the caller may access."""
        return f"the key has access to {', '.join(self.reach.patterns or ('all',))}"


# The permissions of anyone who can open the database directly. Its file mode is the only protection.
EVERYTHING = Permissions()

# The id of the API key of the running operation. `invoke` sets it and the journal records it, so operations need not
# pass it on.
ACTING_KEY: ContextVar[str | None] = ContextVar("acting_key", default=None)
