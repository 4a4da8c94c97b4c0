"""What members send each other, as JSON on the member port. New fields need defaults: versions differ in an upgrade."""

from typing import TypeVar

import msgspec
from msgspec import Struct

from cortex.cluster.membership.certificates import CertificateAuthority
from cortex.cluster.membership.roster import Roster, RosterEntry
from cortex.errors import BY_KIND, CortexError, Invalid, Unavailable
from cortex.ops.node_state.cluster import MemberRole

PATH_PREFIX = "/v1/cluster/"

T = TypeVar("T")


class Heartbeat(Struct, frozen=True, kw_only=True):
    """A member's roster and progress; request and answer alike. `logs` has the size of each ledger that it holds."""

    roster: Roster
    version: str
    votes: int
    applied: int
    logs: dict[str, int]
    url: str | None = None
    role: MemberRole = "member"
    term: int = 0
    ordering: bool = False
    problem: str | None = None


class JoinRequest(Struct, frozen=True, kw_only=True):
    """A node asks to become `entry`. Only that node knows `attempt`, by which it may repeat an interrupted join."""

    secret: bytes
    attempt: str
    entry: RosterEntry


class JoinAnswer(Struct, frozen=True, kw_only=True):
    """What a new member needs."""

    roster: Roster
    authority: CertificateAuthority
    shared_keys: bytes


class _Problem(Struct):
    kind: str
    detail: str
    hint: str = ""
    retry_after_ms: int | None = None


def decode_message(body: bytes, kind: type[T]) -> T:
    """Read a message. Raises Invalid."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(f"a member's message cannot be read ({error})", "compare the versions of Cortex") from None


def decode_error(body: bytes) -> CortexError:
    """The error that a member answered with."""
    problem = decode_message(body, _Problem)
    return BY_KIND.get(problem.kind, Unavailable)(problem.detail, problem.hint, problem.retry_after_ms)
