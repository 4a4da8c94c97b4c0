"""Operations that download the local models and show their status."""

import asyncio
import threading
from pathlib import Path
from typing import Annotated, Literal

from msgspec import Meta

from cortex.base import limits
from cortex.base.result import Result
from cortex.errors import Unavailable
from cortex.memory.embed import choose, download, model_files
from cortex.memory.embed.model_files import LocalModel, ModelChoice
from cortex.ops import fields
from cortex.ops.context import Context
from cortex.ops.operation import Access, Cli, Request, operation
from cortex.settings import Settings
from cortex.settings.settings import CONFIG_FILE


class PulledModel(Result, frozen=True, kw_only=True):
    """A downloaded model: its folder, its source, and the `next` step needed to use it."""

    name: str
    folder: str
    origin: str
    bytes: int
    next: str


class PullModel(Request[PulledModel], frozen=True, kw_only=True):
    """Download a local model."""

    model: Annotated[
        ModelChoice | None,
        Meta(description="The model: english, multilingual or reranker. Default: embedder.local_model."),
    ] = None
    source: Annotated[
        fields.FilePath | None,
        Meta(
            description="Copy it from disk instead: model.safetensors with tokenizer.json next to it, or their folder."
        ),
    ] = None
    seconds: Annotated[
        int, Meta(description="Time limit for the download, in seconds.", ge=1, le=limits.MODEL_PULL_SECONDS_MAX)
    ] = limits.MODEL_PULL_SECONDS


@operation(
    "model.pull",
    effect="read",
    runs_on="machine",
    file="unused",
    method="pull_model",
    cli=(Cli("model pull [MODEL]", rename={"source": "from"}),),
    access=Access(scope="admin"),
)
async def pull(ctx: Context, request: PullModel) -> PulledModel:
    """Download a local model, unless it is already installed.

    Semantic search needs `english` or `multilingual`, and the search mode `deep` needs `reranker`. The model comes from
    Hugging Face, is verified by hash, and is shared by all your databases.
    """
    if reason := choose.explain_missing_runtime():
        raise Unavailable(f"cannot use a model in this installation, because {reason}")
    model = model_files.MODELS[request.model or ctx.settings.embedder_local_model]
    folder = model_files.locate_model(ctx.settings, model)
    stop = threading.Event()
    source = None if request.source is None else Path(request.source)
    try:
        origin = await asyncio.to_thread(
            download.pull, folder, model, given=source, seconds=request.seconds, stop=stop, progress=ctx.progress
        )
    finally:
        stop.set()  # Ctrl-C ends the wait, but not the thread
    return PulledModel(
        name=model.version,
        folder=str(folder),
        origin=origin,
        bytes=model.bytes,
        next=_describe_next_step(ctx.settings, model),
    )


def _describe_next_step(settings: Settings, model: LocalModel) -> str:
    if (reason := choose.explain_too_big(settings, model)) is not None:
        return f"raise max_memory_mb to use it: {reason}"
    if model.reads_pairs:
        return "`cortex search --mode deep QUESTION` uses it"
    lines = [] if settings.embedder_kind == "local" else ['kind = "local"']
    if model != model_files.get_configured_model(settings):
        lines.append(f'local_model = "{model.choice}"')
    if settings.postgres_url is not None:
        return "see docs/guides/postgresql.md to change the hosts' model" if lines else "start your hosts"
    if not lines:
        return "run `cortex embed` to embed existing facts"
    return "\n".join(
        [
            f"1. Choose it in {settings.home / CONFIG_FILE}:",
            *(f"     {line}" for line in ["[embedder]", *lines]),
            "2. Restart any servers and agents that have the database open.",
            "3. Run `cortex embed` to recompute the vectors. Until then, search is full-text only.",
        ]
    )


class ModelSummary(Result, frozen=True, kw_only=True):
    """A local model: its name for `model pull`, its full name, and whether it is installed."""

    model: ModelChoice
    name: str
    state: model_files.State


class ModelStatus(Result, frozen=True, kw_only=True):
    """The state of the local model and the configured embedder. If the embedder is not ready, `reason` says why."""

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
    """Get the status of the models and the embedder."""


@operation(
    "model.status",
    effect="read",
    runs_on="machine",
    file="unused",
    method="model_status",
    cli=(Cli("model status"),),
)
async def status(ctx: Context, request: ReadModelStatus) -> ModelStatus:
    """Show which models are installed and whether embedding works.

    Verifies the local model files. An HTTP embedder is tested by embedding one word.
    """
    model = model_files.get_configured_model(ctx.settings)
    folder = model_files.locate_model(ctx.settings)
    states = {
        each: await asyncio.to_thread(model_files.read_state, model_files.locate_model(ctx.settings, each), each)
        for each in model_files.MODELS.values()
    }
    state = states[model]
    reason = await asyncio.to_thread(choose.try_embedder, ctx.settings)
    return ModelStatus(
        model=model.version,
        folder=str(folder),
        state=state,
        bytes=model.bytes if state == "whole" else 0,
        kind=ctx.settings.embedder_kind,
        embedder=choose.get_embedder_name(ctx.settings),
        ready=reason is None,
        reason=reason,
        models=[ModelSummary(model=each.choice, name=each.version, state=states[each]) for each in states],
    )
