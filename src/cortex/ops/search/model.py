"""Operations on the model that texts become vectors with: getting it, and saying what is there."""

import asyncio
import threading
from pathlib import Path
from typing import Annotated, Literal

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Cli, Request, operation
from cortex.retrieval.embed import choose, download, model_files
from cortex.retrieval.embed.model_files import LocalModel, ModelChoice
from cortex.settings import Settings
from cortex.settings.settings import CONFIG_FILE


class PulledModel(Struct, frozen=True, kw_only=True):
    """The local model as it lies there now, and where it came from."""

    name: str
    folder: str
    origin: str
    bytes: int
    next: str


class PullModel(Request[PulledModel], frozen=True, kw_only=True):
    """Have a local model."""

    model: Annotated[
        ModelChoice | None,
        Meta(description="english, multilingual or reranker. Default: the one that embedder.local_model names."),
    ] = None
    source: Annotated[
        fields.FilePath | None,
        Meta(
            description="File to take it from instead of the network: model.safetensors with tokenizer.json beside "
            "it, or the folder of both."
        ),
    ] = None
    seconds: Annotated[
        int, Meta(description="Most seconds that downloading may take.", ge=1, le=limits.MODEL_PULL_SECONDS_MAX)
    ] = limits.MODEL_PULL_SECONDS


@operation(
    "model.pull",
    effect="read",
    order="local",
    file="unused",
    method="pull_model",
    cli=(Cli("model pull [MODEL]", rename={"source": "from"}),),
    scope="admin",
)
async def pull(ctx: Context, request: PullModel) -> PulledModel:
    """Get a local model, unless it is there.

    Search by meaning needs `english` or `multilingual`, the mode `deep` needs `reranker`.
    It comes from Hugging Face, is checked by hash and kept for all your memories.
    """
    model = model_files.MODELS[request.model or ctx.settings.embedder_local_model]
    where = model_files.model_folder(ctx.settings, model)
    stop = threading.Event()
    given = None if request.source is None else Path(request.source)
    try:
        origin = await asyncio.to_thread(
            download.pull, where, model, given=given, seconds=request.seconds, stop=stop, progress=ctx.progress
        )
    finally:
        stop.set()  # Ctrl-C ends the wait, but not the thread
    return PulledModel(
        name=model.version,
        folder=str(where),
        origin=origin,
        bytes=model.bytes,
        next=_describe_next_step(ctx.settings, model),
    )


def _describe_next_step(settings: Settings, model: LocalModel) -> str:
    """What is left to do before a model that was pulled is used."""
    if (why := choose.why_too_big(settings, model)) is not None:
        return f"raise max_memory_mb to use it: {why}"
    if model.reads_pairs:
        return "`cortex search --mode deep QUESTION` uses it"
    lines = [] if settings.embedder_kind == "local" else ['kind = "local"']
    if model != model_files.chosen_model(settings):
        lines.append(f'local_model = "{model.choice}"')
    if not lines:
        return "`cortex embed` embeds what a memory holds already"
    return "\n".join(
        [
            f"1. Choose it in {settings.home / CONFIG_FILE}:",
            *(f"     {line}" for line in ["[embedder]", *lines]),
            "2. Restart nodes and agents that have the memory open.",
            "3. Run `cortex embed`, which makes the vectors anew. Until then search goes by words.",
        ]
    )


class ModelSummary(Struct, frozen=True, kw_only=True):
    """One of the local models: what `model pull` calls it, its full name, and whether it is there."""

    model: ModelChoice
    name: str
    state: model_files.State


class ModelStatus(Struct, frozen=True, kw_only=True):
    """The local model, and the embedder that the settings choose; `reason` says why that one gives no vector."""

    model: str
    folder: str
    state: Literal["whole", "missing", "damaged"]
    bytes: int
    kind: str
    embedder: str | None
    ready: bool
    reason: str | None
    models: list[ModelSummary] = []


class ReadModelStatus(Request[ModelStatus], frozen=True, kw_only=True):
    """What there is to turn texts into vectors."""


@operation(
    "model.status",
    effect="read",
    order="local",
    file="unused",
    method="model_status",
    cli=(Cli("model status"),),
)
async def status(ctx: Context, request: ReadModelStatus) -> ModelStatus:
    """Say which local models are there and unchanged, and whether the chosen embedder answers.

    An embedder behind HTTP is asked for the vector of one word.
    """
    model, where = model_files.chosen_model(ctx.settings), model_files.model_folder(ctx.settings)
    states = {
        each: await asyncio.to_thread(model_files.state, model_files.model_folder(ctx.settings, each), each)
        for each in model_files.MODELS.values()
    }
    state = states[model]
    reason = await asyncio.to_thread(choose.try_embedder, ctx.settings)
    return ModelStatus(
        model=model.version,
        folder=str(where),
        state=state,
        bytes=model.bytes if state == "whole" else 0,
        kind=ctx.settings.embedder_kind,
        embedder=choose.embedder_name(ctx.settings),
        ready=reason is None,
        reason=reason,
        models=[ModelSummary(model=each.choice, name=each.version, state=states[each]) for each in states],
    )
