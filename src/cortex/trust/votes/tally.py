"""The arithmetic of the votes on one revision: sums, score, verdict, and what a verdict still needs. No I/O."""

import math
from typing import Literal, cast

from msgspec import Struct

from cortex.base.plurals import format_count
from cortex.trust.votes.policy import UNIT, Policy, compute_weight_e6

Verdict = Literal["none", "contested", "verified", "disputed"]

# The linear rule's initial score and its two thresholds, in tenths.
LINEAR_START = 10
LINEAR_VERIFIED = 15
LINEAR_DISPUTED = 5


class Sums(Struct):
    """Signed and absolute sums of the current votes' weights, in millionths, for vouched agents and for the others.

    `vouched_pro` and `vouched_con` count vouched agents of positive weight. `counted_*` count all unrevoked agents.
    """

    vouched_sum: int = 0
    vouched_abs: int = 0
    others_sum: int = 0
    others_abs: int = 0
    vouched_pro: int = 0
    vouched_con: int = 0
    counted_pro: int = 0
    counted_con: int = 0

    def add(self, vote: int, weight_e6: int, *, vouched: bool, counted: bool, times: int = 1) -> None:
        """Add a vote to the sums, or remove it with `times=-1`."""
        if vote == 0:
            return
        if vouched:
            self.vouched_sum += times * vote * weight_e6
            self.vouched_abs += times * weight_e6
            if weight_e6 > 0 and vote > 0:
                self.vouched_pro += times
            elif weight_e6 > 0:
                self.vouched_con += times
        else:
            self.others_sum += times * vote * weight_e6
            self.others_abs += times * weight_e6
        if counted and vote > 0:
            self.counted_pro += times
        elif counted:
            self.counted_con += times

    @property
    def tenths(self) -> int:
        return LINEAR_START + self.counted_pro - self.counted_con


def compute_sigma_e6(sums: Sums, policy: Policy) -> int:
    """Return the weighted sum. Untrusted agents' votes are capped at a share of the vouched agents' weight."""
    return sums.vouched_sum + apply_cap(sums.others_sum, sums, policy)


def apply_cap(part_e6: int, sums: Sums, policy: Policy) -> int:
    """Scale part of the untrusted agents' sum down to their cap, rounding toward zero."""
    cap = policy.cap_e6 * sums.vouched_abs
    if sums.others_abs * UNIT <= cap:
        return part_e6
    scaled = abs(part_e6) * cap // (UNIT * sums.others_abs)
    return scaled if part_e6 >= 0 else -scaled


def judge(sums: Sums, policy: Policy) -> tuple[int, int | None, Verdict]:
    """Return the weighted sum, the score in tenths (under the linear rule only), and the verdict."""
    sigma = compute_sigma_e6(sums, policy)
    if policy.rule == "linear":
        return sigma, sums.tenths, _judge_linear(sums, policy)
    has_quorum = sums.vouched_pro + sums.vouched_con >= policy.quorum
    if has_quorum and sigma >= policy.threshold_e6:
        return sigma, None, "verified"
    if has_quorum and sigma <= -policy.threshold_e6:
        return sigma, None, "disputed"
    is_contested = min(sums.vouched_pro, sums.vouched_con) >= policy.contested
    return sigma, None, "contested" if is_contested else "none"


def _judge_linear(sums: Sums, policy: Policy) -> Verdict:
    if sums.tenths >= LINEAR_VERIFIED:
        return "verified"
    if sums.tenths <= LINEAR_DISPUTED:
        return "disputed"
    return "contested" if min(sums.counted_pro, sums.counted_con) >= policy.contested else "none"


def compute_consensus_score(sigma: int, tenths: int | None, resolved: int = 0) -> float:
    """Return the score from 0 to 2, with 1 as neutral: 2 / (1 + exp(-sum)).

    The linear rule has its own, unbounded score. A fact that the admin resolved scores 2 or 0.
    """
    if resolved:
        return 1.0 + resolved
    if tenths is not None:
        return tenths / 10
    # Clamp the exponent to avoid overflow. Beyond 60, the rounded score no longer changes.
    return round(2 / (1 + math.exp(max(-60.0, min(60.0, -sigma / UNIT)))), 6)


def parse_tally(text: str) -> tuple[Verdict, bool, float]:
    """Parse "verdict resolution sum tenths". Return the verdict to show, whether it is resolved, and the score."""
    verdict, resolved, sigma, tenths = text.split(" ")
    truth = int(resolved)
    score = compute_consensus_score(int(sigma), int(tenths) if tenths else None, truth)
    return get_effective_verdict(cast("Verdict", verdict), truth), truth != 0, score


def get_effective_verdict(verdict: Verdict, resolved: int) -> Verdict:
    if resolved:
        return "verified" if resolved > 0 else "disputed"
    return verdict


def list_missing_conditions(sums: Sums, policy: Policy) -> list[str]:
    sigma, tenths, verdict = judge(sums, policy)
    if verdict in {"verified", "disputed"}:
        return []
    if tenths is not None:
        return [
            (
                f"{format_count(LINEAR_VERIFIED - tenths, 'more vote')} for it, or {tenths - LINEAR_DISPUTED} more "
                "against it"
            )
        ]
    missing = []
    voters = sums.vouched_pro + sums.vouched_con
    if voters < policy.quorum:
        missing.append(
            f"{format_count(policy.quorum - voters, 'more vouched agent')} of positive weight ({policy.quorum} needed)"
        )
    if abs(sigma) < policy.threshold_e6:
        lacking = max((policy.threshold_e6 - abs(sigma)) / UNIT, 0.001)  # a smaller gap would read as 0.000
        missing.append(f"{lacking:.3f} more weight on one side ({policy.threshold_e6 / UNIT:.3f} needed)")
    return missing


def list_missing_support(sums: Sums, policy: Policy) -> list[str]:
    """List what the verdict `verified` still needs. The votes against it must be outweighed too."""
    sigma, tenths, verdict = judge(sums, policy)
    if verdict == "verified":
        return []
    if tenths is not None:
        return [f"{format_count(LINEAR_VERIFIED - tenths, 'more vote')} for it"]
    # The estimate assumes new agents of the level `standard`. A policy may give those no weight.
    usual_e6 = compute_weight_e6(policy, "standard", 0, 0)
    if usual_e6 == 0:
        return ["more votes for it, from vouched agents with a good reputation"]
    for_quorum = policy.quorum - sums.vouched_pro - sums.vouched_con
    for_threshold = math.ceil((policy.threshold_e6 - sigma) / usual_e6)
    votes = format_count(max(for_quorum, for_threshold), "more vote")
    return [f"about {votes} for it, from agents that an admin has vouched for"]
