"""The JSON messages on the member port. New fields need defaults, unless the protocol number is raised."""

import re

import msgspec
from msgspec import Struct

from cortex.base.protocol import PROTOCOL, make_mismatch_error
from cortex.errors import BY_KIND, CortexError, Invalid, Unavailable
from cortex.ops.client.responses import Problem
from cortex.sync.membership.certificates import CertificateAuthority
from cortex.sync.membership.roster import Roster, RosterEntry
from cortex.sync.state.cluster import MemberRole

# The path names the protocol, so a member with another one never runs the request.
PATH_PREFIX = f"/v{PROTOCOL}/cluster/"

_ANY_PREFIX = re.compile(r"/v([0-9]{1,9})/cluster/")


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


class JoinAnswer(Struct, frozen=True, kw_only=True):
    """The response to a join: the roster, the CA and the shared keys."""

    roster: Roster
    authority: CertificateAuthority
    shared_keys: bytes


def parse_topic(path: str, node: str) -> str:
    """Return the topic of a request to `node`. Raises Unavailable if the caller has another protocol."""
    prefix = _ANY_PREFIX.match(path)
    if prefix and int(prefix[1]) != PROTOCOL:
        raise make_mismatch_error(node, "this node", int(prefix[1]))
    return path.removeprefix(PATH_PREFIX)


def decode_message[T](body: bytes, kind: type[T]) -> T:
    """Decode a message. Raises Invalid if it is malformed."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(
            f"cannot decode a member's message: {error}", "check that the members run compatible versions of Cortex"
        ) from None


def decode_error(body: bytes, sender: str) -> CortexError:
    problem = decode_message(body, Problem)
    if problem.protocol != PROTOCOL:
        return make_mismatch_error("this node", sender, problem.protocol)
    return BY_KIND.get(problem.kind, Unavailable)(problem.detail, problem.hint, problem.retry_after_ms)
