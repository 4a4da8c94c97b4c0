"""Evidence, decay and weights, in integer and fixed-precision decimal arithmetic, so that every machine agrees.

The weight of a vote is ln(r / (1 - r)), which is optimal for independent voters of known accuracy (Nitzan and Paroush,
"Optimal Decision Rules in Uncertain Dichotomous Choice Situations", 1982). Python's decimal module specifies that `ln`,
`exp` and `sqrt` are correctly rounded.
"""

import decimal
from decimal import Decimal
from functools import lru_cache

from cortex.trust.votes import policy as policies
from cortex.trust.votes.policy import Policy

UNIT = 1_000_000
_FADING = 10**12

_context = decimal.Context(
    prec=40, rounding=decimal.ROUND_HALF_EVEN, Emin=-999_999, Emax=999_999, capitals=1, clamp=0, flags=[], traps=[]
)
_LN2 = _context.ln(Decimal(2))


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
    start_for, start_against = policies.get_prior(policy, level)
    a = _context.divide(Decimal(start_for * UNIT + for_e6), Decimal(UNIT))
    b = _context.divide(Decimal(start_against * UNIT + against_e6), Decimal(UNIT))
    both = _context.add(a, b)
    r = _context.divide(a, both)
    if level not in policies.VOUCHED:
        # Subtract one standard deviation of Beta(a, b), so that an agent with little evidence gets little weight.
        spread = _context.multiply(_context.multiply(both, both), _context.add(both, Decimal(1)))
        r = _context.subtract(r, _context.sqrt(_context.divide(_context.multiply(a, b), spread)))
    floor = _context.divide(Decimal(policy.floor_e6), Decimal(UNIT))
    ceiling = _context.divide(Decimal(policy.ceiling_e6), Decimal(UNIT))
    return min(max(r, floor), ceiling)
