"""Requests and results for locks. Clients import this module, so it imports nothing heavy."""

from typing import Annotated, ClassVar, Literal

from msgspec import Meta

from cortex.base.quoting import format_label, quote
from cortex.base.result import Result
from cortex.code.jobs import TreeJob

TTL_SECONDS_DEFAULT = 600
TTL_SECONDS_MAX = 24 * 3600
WAIT_SECONDS_MAX = 600

LockMode = Literal["exclusive", "shared"]

_Target = Annotated[
    str, Meta(min_length=1, max_length=4096, description="A file, a folder, or a symbol as `name` or `path:name`.")
]
LockToken = Annotated[int, Meta(ge=1, le=2**53)]
_NAME_CHARS_MAX = 200


class HeldLock(Result, frozen=True, kw_only=True):
    """A lock held by an agent that works in `tree`. Each new lock has a higher `token` than all earlier ones."""

    token: int
    target: str
    path: str
    unit: str | None
    mode: LockMode
    agent: str
    tree: str
    reason: str
    expires_at: str
    seconds_left: int

    def describe(self) -> str:
        agent, tree, target = (format_label(name, _NAME_CHARS_MAX) for name in (self.agent, self.tree, self.target))
        kind = "a shared" if self.mode == "shared" else "an exclusive"
        return f"{agent} in {tree} holds {kind} lock on {target}" + (f" ({quote(self.reason)})" if self.reason else "")


class TakenLock(HeldLock, frozen=True, kw_only=True):
    """A lock that was just taken. `renewed` is true if the caller already held it."""

    renewed: bool


class LockList(Result, frozen=True):
    """Locks that have not expired, the oldest first."""

    locks: list[HeldLock]


class ReleasedLocks(Result, frozen=True):
    """The locks that were released."""

    released: list[HeldLock]


class TakeLock(TreeJob[TakenLock], frozen=True, kw_only=True):
    """Lock a file, folder or symbol in all trees of the workspace, or renew your lock.

    Writes through Cortex must then carry the token. Agents that edit with other tools are warned, not stopped.
    """

    writes: ClassVar[bool] = True
    free_text: ClassVar[tuple[str, ...]] = ("reason",)

    target: _Target
    shared: Annotated[bool, Meta(description="Let others take shared locks on it too.")] = False
    ttl_seconds: (
        Annotated[int, Meta(ge=1, le=TTL_SECONDS_MAX, description="Seconds until it expires (600 for a new lock).")]
        | None
    ) = None
    wait_seconds: Annotated[float, Meta(ge=0, le=WAIT_SECONDS_MAX, description="Seconds to wait for the lock.")] = 0
    reason: Annotated[str, Meta(max_length=200, description="Purpose of the lock, shown to others.")] = ""
    token: (
        Annotated[LockToken, Meta(description="Renew the lock that has this token. Fails if you lost it.")] | None
    ) = None


class ReleaseLock(TreeJob[ReleasedLocks], frozen=True, kw_only=True):
    """Release a lock by its target or token, or all of yours in the tree."""

    writes: ClassVar[bool] = True

    target: _Target | None = None
    token: Annotated[LockToken, Meta(description="The token of the lock.")] | None = None
    all: Annotated[bool, Meta(description="Release all your locks in the tree.")] = False
    force: Annotated[bool, Meta(description="Release it even if another agent holds it (admins only).")] = False


class ListLocks(TreeJob[LockList], frozen=True, kw_only=True):
    """List who holds which locks, or only the locks that overlap a target."""

    target: _Target | None = None
