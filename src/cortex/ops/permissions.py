"""What a caller is granted: scopes, the projects in its reach, and for how many requests a minute."""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Literal

from cortex.errors import Forbidden
from cortex.memory.project_access import EVERYWHERE, ProjectAccess

Scope = Literal["read", "write", "admin"]

# Each includes those before it.
SCOPES: tuple[Scope, ...] = ("read", "write", "admin")


@dataclass(frozen=True)
class Permissions:
    """The highest scope, the projects that may be seen, and the agent that the caller is, where a key says so.

    `key` is the id of the API key it comes from; None for who owns the file. A caller with an `agent` cannot act as
    another; one without can be none of the `taken`, the agents that other keys stand for, in small letters.
    """

    scope: Scope = "admin"
    reach: ProjectAccess = EVERYWHERE
    agent: str | None = None
    key: str | None = None
    taken: frozenset[str] = frozenset()
    # When the API key expires; None if it does not.
    expires_at: str | None = None

    def allows(self, scope: Scope) -> bool:
        """Whether what needs `scope` may be done."""
        return SCOPES.index(scope) <= SCOPES.index(self.scope)

    def check_project(self, name: str) -> None:
        """Raise Forbidden for a project out of reach, in the same words whether or not there is one."""
        if not self.reach.includes(name):
            raise Forbidden(f"this key does not reach the project {name!r}", self.reached)

    def check_agent(self, name: str, *, signed: bool = False) -> None:
        """Raise Forbidden where a caller would act as an agent that it is not.

        What an agent `signed` itself, others may hand in, but for those who are one agent alone.
        """
        if name.lower() in self.taken and not signed:
            raise Forbidden(f"agent {name} has API keys of its own, and this is none of them", "give another name")
        if self.agent is not None and name != self.agent:
            raise Forbidden(f"this key acts as {self.agent!r}, and not as {name[:60]!r}", "leave the agent out")

    @property
    def reaches_machine(self) -> bool:
        """Whether it may name folders of this machine, which can hold the code of any project."""
        return self.allows("admin") and not self.reach.limited

    @property
    def reached(self) -> str:
        """The projects in reach, as a hint."""
        return f"it reaches {', '.join(self.reach.patterns or ('all',))}"


# What whoever can open the file may do: the file's mode is the lock.
EVERYTHING = Permissions()

# The id of the API key whose operation is running. `invoke` sets it and the journal records it, so that no operation
# has to pass it on.
ACTING_KEY: ContextVar[str | None] = ContextVar("acting_key", default=None)
