"""The voting policy: the integer parameters of a `policy` event. DESIGN.md explains each one."""

from functools import lru_cache
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from cortex.errors import Corrupt

Level = Literal["untrusted", "standard", "trusted"]
Rule = Literal["weighted", "linear"]

# The trust levels of agents that an admin vouches for.
VOUCHED = frozenset({"standard", "trusted"})

_Share = Annotated[int, Meta(ge=1, le=999_999)]
_Sum = Annotated[int, Meta(ge=1, le=100_000_000)]
_Count = Annotated[int, Meta(ge=1, le=1_000)]
_Units = Annotated[int, Meta(ge=1, le=10_000)]
_Prior = tuple[_Units, _Units]


class Prior(Struct, frozen=True, forbid_unknown_fields=True):
    """The initial evidence (for, against) of an agent at each trust level, in whole units."""

    standard: _Prior = (3, 1)
    trusted: _Prior = (9, 1)
    untrusted: _Prior = (1, 1)


class Policy(Struct, frozen=True, forbid_unknown_fields=True):
    """The voting rules. Fields are in canonical order, and `*_e6` values are in millionths."""

    cap_e6: Annotated[int, Meta(ge=0, le=1_000_000)] = 250_000
    ceiling_e6: _Share = 950_000
    contested: _Count = 3
    floor_e6: _Share = 50_000
    half_life_days: Annotated[int, Meta(ge=1, le=36_500)] = 180
    judge_e6: _Sum = 2_197_224
    prior: Prior = Prior()
    quorum: _Count = 3
    resolve: _Count = 1
    rule: Rule = "weighted"
    settle_s: Annotated[int, Meta(ge=0, le=366 * 86_400)] = 86_400
    threshold_e6: _Sum = 2_944_439


WEIGHTED = Policy()
LINEAR = Policy(rule="linear")


def get_prior(policy: Policy, level: str) -> tuple[int, int]:
    """Return a trust level's initial evidence. Revoked agents have no weight, so they need no prior."""
    return {"standard": policy.prior.standard, "trusted": policy.prior.trusted}.get(level, policy.prior.untrusted)


def encode(policy: Policy) -> str:
    return msgspec.json.encode(policy).decode()


@lru_cache(maxsize=64)
def decode(text: str) -> Policy:
    try:
        return msgspec.json.decode(text, type=Policy)
    except (msgspec.MsgspecError, RecursionError) as error:
        hint = "run `cortex vote-ledger verify` to see what was changed"
        raise Corrupt(f"cannot read the policy of the vote ledger: {error}", hint) from None
