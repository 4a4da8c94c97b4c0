"""The permissions of a caller: its scope, its project access and the agent that it may act as."""

import itertools
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal

from cortex.base.project_patterns import MixedAccess
from cortex.base.user_projects import is_user_project
from cortex.errors import Forbidden
from cortex.memory.gate.audience import name_person
from cortex.memory.gate.project_access import EVERYWHERE, ProjectAccess
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.trust.admission.writers import ProjectWriter

Scope = Literal["read", "write", "admin"]

# Each scope includes those before it.
SCOPES: tuple[Scope, ...] = ("read", "write", "admin")

# A server has one project `user` for everyone, so an access token may neither read nor write it, however it is spelled.
USER_SPELLINGS = tuple(map("".join, itertools.product(*zip(USER, USER.upper(), strict=True))))


@dataclass(frozen=True)
class SignIn:
    """The OAuth grant behind an access token. A person consented, or the holder of the API key `parent_key`."""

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
    # Set if the caller may only read some projects. `reach` includes those, and is then always limited.
    mixed: MixedAccess | None = None
    # True if the credential has the scope admin, but an agent uses it, so that `scope` is lowered.
    is_lowered: bool = False

    def __post_init__(self) -> None:
        if self.sign_in is not None and USER not in self.reach.hidden:
            object.__setattr__(self, "reach", self.reach.hide(USER_SPELLINGS + self.reach.hidden))

    def confine_to(self, project: str) -> Permissions:
        """Narrow the access to a user's project. Raises Forbidden if the caller may not access it."""
        self.check_project(project)
        return replace(self, reach=ProjectAccess((project,)), is_user_view=True)

    def hide_app_users(self, adapter_projects: tuple[str, ...] = ()) -> Permissions:
        hidden = self.reach.hidden + adapter_projects
        return replace(self, reach=ProjectAccess(self.reach.patterns, self.reach.prefix, hidden, hides_app_users=True))

    @property
    def is_owner(self) -> bool:
        """Whether the caller acts for the database's owner, who also has private facts and local files."""
        return self.key is None and not self.is_user_view

    @property
    def person_id(self) -> str | None:
        """The id of the person who signed in. It is None for an API key, and for a token that came from one."""
        return None if self.sign_in is None else self.sign_in.person_id

    @property
    def person(self) -> str:
        """The holder of the credential: a signed-in person's id, an API key's name, or "" for the owner."""
        return name_person(self.person_id, self.key_name)

    def identify_person(self, project: str | None) -> str | None:
        """Return the person whose preferences apply to the caller. In a user's project, all of them are the user's."""
        if self.is_user_view or is_user_project(project or ""):
            return None
        return self.person

    @property
    def erases_only_for(self) -> str | None:
        """The person whose text is the only text that the caller may erase, or None if there is no limit."""
        if self.allows("admin"):
            return None
        # A user's facts belong to the application, whichever of its API keys wrote them.
        return self.person_id if self.is_user_view else self.person

    @property
    def has_all_projects(self) -> bool:
        """Whether the caller may access all shared projects. Unlike `reach.limited`, this ignores a hidden `user`."""
        return self.reach.patterns is None

    @property
    def projects(self) -> tuple[str, ...] | None:
        """The patterns of the projects in which the caller has its scope, or None for all."""
        return self.reach.patterns if self.mixed is None else self.mixed.projects

    @property
    def read_projects(self) -> tuple[str, ...]:
        return () if self.mixed is None else self.mixed.read_projects

    @property
    def credential(self) -> str:
        """The caller's credential, as error messages name it."""
        if self.is_lowered:
            return "an agent"
        return "this API key" if self.sign_in is None else "this sign-in"

    def advise_asking(self, access: str) -> str:
        """Return a hint on how to get more access, such as "for all projects" or "to write there"."""
        if self.is_lowered:
            return "ask the user to run the command in their own terminal"
        if self.sign_in is None:
            return f"ask for an API key {access}"
        return f"sign in again {access}, if the server's admin allows you that"

    def refuse_token(self, action: str) -> None:
        if self.sign_in is not None:
            raise Forbidden(
                f"{action} is not available with a sign-in: it could expose personal facts, or outlast the sign-in",
                "use an API key, or run it on the server's machine",
            )

    def allows(self, scope: Scope) -> bool:
        """Check whether the caller has `scope` or a higher one."""
        return SCOPES.index(scope) <= SCOPES.index(self.scope)

    def check_project(self, name: str) -> None:
        """Raise Forbidden if the caller may not access a project. The error does not reveal if the project exists."""
        if self.reach.includes(name):
            return
        if self.is_user_view:
            raise Forbidden(f"a user's view has no access to the project {name!r}", "leave the project out")
        is_hidden = is_user_project(name) or (self.reach.is_hidden(name) and name not in USER_SPELLINGS)
        if self.reach.hides_app_users and is_hidden:
            raise Forbidden(
                f"{self.credential} has no access to an application's users", self.advise_asking("for their projects")
            )
        if self.sign_in is not None and name in USER_SPELLINGS:
            raise Forbidden(
                "this team server has no personal memory: the project `user` is not available with a sign-in",
                "do not store personal facts in another project, where colleagues would read them; tell the user that"
                " `cortex connect` keeps them on their own machine; for a rule of the whole team, name its project",
            )
        raise Forbidden(f"{self.credential} has no access to the project {name!r}", self.reached)

    def may_write(self, project: str) -> bool:
        """Check whether the caller may change a project that it can access."""
        return self.allows("write") and not (self.mixed is not None and self.mixed.is_read_only(project))

    def administers(self, project: str) -> bool:
        """Check whether the caller is an admin of a project that it can access, and does not only read it."""
        return self.allows("admin") and self.may_write(project)

    def refuse_read_only(self, project: str) -> None:
        if self.mixed is not None and self.mixed.is_read_only(project):
            raise Forbidden(
                f"the project {project!r} is read-only for {self.credential}", self.advise_asking("to write there")
            )

    def check_agent(self, name: str, *, signed: bool = False) -> None:
        """Raise Forbidden if the caller may not act as this agent.

        A caller may submit an event that another agent `signed`, unless its API key is bound to one agent.
        """
        if name.lower() in self.taken and not signed:
            raise Forbidden(f"cannot act as agent {name}: that name is bound to another API key", "use another name")
        if self.agent is not None and name != self.agent:
            raise Forbidden(
                f"cannot act as {name[:60]!r}: {self.credential} is bound to the agent {self.agent!r}",
                "leave the agent out",
            )

    @property
    def reaches_machine(self) -> bool:
        """Whether the caller may refer to folders on this machine. Such a folder can hold any project's code.

        It can also hold the server's secrets, which would outlast a sign-in.
        """
        return self.allows("admin") and self.has_all_projects and self.sign_in is None

    @property
    def reached(self) -> str:
        """A hint that lists the projects that the caller may access."""
        if self.sign_in is not None:
            return f"you have access to {', '.join(self.reach.patterns or ('all shared projects',))}"
        return f"the key has access to {', '.join(self.reach.patterns or ('all',))}"


# The permissions of anyone who can open the database directly. Its file mode is the only protection.
EVERYTHING = Permissions()

# The id of the API key of the running operation. `invoke` sets it and the journal records it, so operations need not
# pass it on.
ACTING_KEY: ContextVar[str | None] = ContextVar("acting_key", default=None)
# The permissions of that caller. The journal rolls back a command that changes one of its read-only projects.
ACTING_GRANT: ContextVar[Permissions] = ContextVar("acting_grant", default=EVERYTHING)
# Describes the caller of the running operation, for the guard of reviewed projects. It is None for the work that a
# process does by itself.
ACTING_WRITER: ContextVar[Callable[[], ProjectWriter] | None] = ContextVar("acting_writer", default=None)
