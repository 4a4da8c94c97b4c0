"""Score boosts for recency and for votes.

The formula is score x (1 + R x 2^(-age / H)) x (1 + C x (consensus - 1)), with the constants below.
"""

# R: a fact recorded just now scores 20% higher. H: the boost halves every 30 days.
RECENCY = 0.2
RECENCY_HALF_LIFE_DAYS = 30.0
# C: the strength of the vote boost. A fact without votes has the score CONSENSUS_NEUTRAL.
CONSENSUS = 0.5
CONSENSUS_NEUTRAL = 1.0


def apply_boosts(score: float, *, age_days: float | None = None, consensus_score: float = CONSENSUS_NEUTRAL) -> float:
    halvings = None if age_days is None else max(0.0, age_days) / RECENCY_HALF_LIFE_DAYS
    recent = 0.0 if halvings is None else float(0.5**halvings)
    return score * (1 + RECENCY * recent) * (1 + CONSENSUS * (consensus_score - CONSENSUS_NEUTRAL))
