"""The JSON messages on the member port. New fields need defaults, because versions differ during an upgrade."""

import msgspec
from msgspec import Struct

from cortex.cluster.membership.certificates import CertificateAuthority
from cortex.cluster.membership.roster import Roster, RosterEntry
from cortex.errors import BY_KIND, CortexError, Invalid, Unavailable
from cortex.ops.client.responses import Problem
from cortex.ops.node_state.cluster import MemberRole

PATH_PREFIX = "/v1/cluster/"


class Heartbeat(Struct, frozen=True, kw_only=True):
    """A member's roster and progress, sent as both request and response. `logs` has the size of each ledger."""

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
    """A request to join as `entry`. `attempt` is a secret of the joining node, used to retry an interrupted join."""

    secret: bytes
    attempt: str
    entry: RosterEntry
    commands_version: int = 1


class JoinAnswer(Struct, frozen=True, kw_only=True):
    """The response to a join: the roster, the CA and the shared keys."""

    roster: Roster
    authority: CertificateAuthority
    shared_keys: bytes


def decode_message[T](body: bytes, kind: type[T]) -> T:
    """Decode a message. Raises Invalid if it is malformed."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(
            f"cannot decode a member's message: {error}", "check that the members run compatible versions of Cortex"
        ) from None


def decode_error(body: bytes) -> CortexError:
    problem = decode_message(body, Problem)
    return BY_KIND.get(problem.kind, Unavailable)(problem.detail, problem.hint, problem.retry_after_ms)
