"""The voting policy: the integer parameters of a `policy` event, and the weights that follow from them."""

import decimal
from decimal import Decimal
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

UNIT = 1_000_000
_FADING = 10**12

_context = decimal.Context(
    prec=40, rounding=decimal.ROUND_HALF_EVEN, Emin=-999_999, Emax=999_999, capitals=1, clamp=0, flags=[], traps=[]
)
_LN2 = _context.ln(Decimal(2))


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


# Evidence, decay and weights, in integer and fixed-precision decimal arithmetic, so that every machine agrees. The
# weight of a vote is ln(r / (1 - r)), which is optimal for independent voters of known accuracy (Nitzan and Paroush,
# "Optimal Decision Rules in Uncertain Dichotomous Choice Situations", 1982). Python's decimal module specifies that
# `ln`, `exp` and `sqrt` are correctly rounded.


@lru_cache(maxsize=4096)
def _compute_decay_factor(days: int, half_life_days: int) -> int:
    exponent = _context.divide(_context.multiply(Decimal(-days), _LN2), Decimal(half_life_days))
    return int(_context.multiply(_context.exp(exponent), Decimal(_FADING)))


def fade(evidence_e6: int, days: int, half_life_days: int) -> int:
    """Return the evidence that remains after `days`. Negative `days` do not increase it."""
    if evidence_e6 == 0 or days <= 0:
        return evidence_e6
    return evidence_e6 * _compute_decay_factor(days, half_life_days) // _FADING


def compute_reputation_e6(policy: Policy, level: str, for_e6: int, against_e6: int) -> int:
    """Return the reputation in millionths, rounded toward zero. This is for display: weights use the exact value."""
    return int(_context.multiply(_compute_reputation(policy, level, for_e6, against_e6), Decimal(UNIT)))


@lru_cache(maxsize=65_536)
def compute_weight_e6(policy: Policy, level: str, for_e6: int, against_e6: int) -> int:
    if level == "revoked":
        return 0
    r = _compute_reputation(policy, level, for_e6, against_e6)
    weight = _context.ln(_context.divide(r, _context.subtract(Decimal(1), r)))
    return max(0, int(_context.multiply(weight, Decimal(UNIT))))


@lru_cache(maxsize=65_536)
def _compute_reputation(policy: Policy, level: str, for_e6: int, against_e6: int) -> Decimal:
    start_for, start_against = get_prior(policy, level)
    a = _context.divide(Decimal(start_for * UNIT + for_e6), Decimal(UNIT))
    b = _context.divide(Decimal(start_against * UNIT + against_e6), Decimal(UNIT))
    both = _context.add(a, b)
    r = _context.divide(a, both)
    if level not in VOUCHED:
        # Subtract one standard deviation of Beta(a, b), so that an agent with little evidence gets little weight.
        spread = _context.multiply(_context.multiply(both, both), _context.add(both, Decimal(1)))
        r = _context.subtract(r, _context.sqrt(_context.divide(_context.multiply(a, b), spread)))
    floor = _context.divide(Decimal(policy.floor_e6), Decimal(UNIT))
    ceiling = _context.divide(Decimal(policy.ceiling_e6), Decimal(UNIT))
    return min(max(r, floor), ceiling)
