"""When `doctor` and `status` suggest the multilingual model."""

from cortex.db.connect import Tx
from cortex.memory import language_share
from cortex.memory.background import backlog
from cortex.ops.context import Context
from cortex.retrieval.embed import choose
from cortex.retrieval.embed.model_files import ENGLISH, MULTILINGUAL

FOREIGN_SHARE_MIN = 0.2


def suggest_multilingual(tx: Tx, ctx: Context) -> str | None:
    """The advice, where the English model is chosen, the other would fit, and a good part of the facts needs it."""
    if ctx.semantic_index.embedder.name != ENGLISH.version or choose.why_too_big(ctx.settings, MULTILINGUAL):
        return None
    if backlog.embedder_of_vectors(tx) == MULTILINGUAL.version:
        return (
            "the multilingual model made the vectors of this file: set embedder.local_model to multilingual to use them"
        )
    share = language_share.estimate_foreign_share(tx)
    if share < FOREIGN_SHARE_MIN:
        return None
    return (
        f"about {round(share, 1):.0%} of the facts are not English, and the model in use knows English only: "
        f"`{MULTILINGUAL.pull_command}` gets one for other languages and says how to switch"
    )
