"""The labels of facts as users see them. Other releases read these texts, so they must not change."""

DIFFERS_FROM_FILE = "unreviewed: differs from the team's file"
NOT_IN_CLONE = "not in your clone's team files"
POSSIBLY_OUTDATED = "possibly outdated"
PROPOSED = "proposed, not admitted"
USER_REPEATED = "user repeated"
