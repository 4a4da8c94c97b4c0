"""The suggestion in `doctor` and `status` to use the multilingual model."""

from collections.abc import Callable

from cortex.db.connect import Tx
from cortex.memory.background import backlog
from cortex.memory.embed import choose
from cortex.memory.embed.model_files import ENGLISH, MULTILINGUAL
from cortex.memory.facts import counts
from cortex.ops.context import Context
from cortex.settings import Settings

FOREIGN_SHARE_MIN = 0.2


def suggest_multilingual(tx: Tx, ctx: Context) -> str | None:
    return advise_on_model(
        ctx.settings,
        ctx.semantic_index.embedder.name,
        backlog.find_stored_embedder(tx),
        lambda: counts.estimate_foreign_share(tx),
    )


def advise_on_model(
    settings: Settings, model: str | None, stored_model: str | None, estimate_foreign_share: Callable[[], float]
) -> str | None:
    """Suggest the multilingual model if many facts are not English, the English model is in use, and memory allows."""
    if model != ENGLISH.version or choose.explain_too_big(settings, MULTILINGUAL):
        return None
    if choose.explain_missing_runtime():
        return None
    if stored_model == MULTILINGUAL.version:
        return (
            "the multilingual model computed the stored vectors: set embedder.local_model to multilingual to use them"
        )
    share = estimate_foreign_share()
    if share < FOREIGN_SHARE_MIN:
        return None
    return (
        f"about {round(share, 1):.0%} of the facts are not English, but the model in use supports only English: "
        f"`{MULTILINGUAL.pull_command}` downloads a multilingual one and explains how to switch"
    )
