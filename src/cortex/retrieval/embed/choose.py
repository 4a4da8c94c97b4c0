"""Which embedder the settings choose, and whether it can be had. Imports what is heavy only to open one."""

import importlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, cast

from cortex.base.system.invocation import require_own_process
from cortex.errors import CortexError, Unavailable
from cortex.retrieval.embed import model_files
from cortex.retrieval.embed.model_files import RERANKER, LocalModel
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.retrieval.embed.embedder import Embedder
    from cortex.retrieval.embed.reranker import Reranker

# What a node needs with NumPy and onnxruntime, before any model.
_RUNTIME_MEMORY_MB = 150

_TRIAL = "memory"

ModelSource = Callable[[Settings, Path, LocalModel], "Embedder"]
_open_model: ModelSource = lambda _settings, folder, model: load_model(folder, model)  # noqa: E731


def embedder_name(settings: Settings) -> str | None:
    """What the chosen embedder is called; None where there is none."""
    return {"local": model_files.chosen_model(settings).version, "http": settings.embedder_model}.get(
        settings.embedder_kind
    )


def why_unavailable(settings: Settings) -> str | None:
    """None where an embedder can be opened, else why not, in one sentence. A glance: nothing is loaded or asked."""
    if settings.embedder_kind == "none":
        return "no embedder is wanted (embedder.kind is none)"
    if settings.embedder_kind == "http":
        missing = [key for key in ("url", "model") if getattr(settings, f"embedder_{key}") is None]
        return f"embedder.kind is http, and embedder.{missing[0]} is not set" if missing else None
    return why_unusable(settings, model_files.chosen_model(settings))


def why_unusable(settings: Settings, model: LocalModel) -> str | None:
    """Why a local model cannot be loaded: it does not fit, or is not there. None where it can, at a glance."""
    if (why := why_too_big(settings, model)) is not None:
        return why
    if not model_files.is_installed(model_files.model_folder(settings, model), model):
        return f"the model {model.name} is not there, or not whole: {model.pull_hint}"
    return None


def open_embedder(settings: Settings) -> "Embedder":
    """The chosen embedder, loaded. Raises Unavailable where there is none, NotFound or Corrupt for the local model."""
    if settings.embedder_kind == "local":
        return _local(settings)
    if (why := why_unavailable(settings)) is not None:
        raise Unavailable(why, "see docs/model.md")
    require_own_process()  # the resident process does not use the network
    http = importlib.import_module("cortex.retrieval.embed.http")
    opened = http.EndpointEmbedder(
        settings.embedder_url,
        settings.embedder_model,
        settings.embedder_key,
        timeout_ms=settings.embedder_timeout_ms,
    )
    return cast("Embedder", opened)


def open_reranker(settings: Settings) -> "Reranker":
    """The reranker, loaded. Raises Unavailable where it is missing or does not fit, Corrupt where it was altered."""
    if (why := why_unusable(settings, RERANKER)) is not None:
        raise Unavailable(why)
    require_own_process()  # a second model would stay in the resident process
    with _explain_load_errors():
        reranker = importlib.import_module("cortex.retrieval.embed.reranker")
        return cast("Reranker", reranker.Reranker(model_files.model_folder(settings, RERANKER)))


def why_too_big(settings: Settings, model: LocalModel) -> str | None:
    """Why a model does not fit a small device; None where it does. The reranker has to fit beside the embedder."""
    needed, most = _RUNTIME_MEMORY_MB + model.memory_mb, settings.max_memory_mb
    if model.reads_pairs and settings.embedder_kind == "local":
        needed += model_files.chosen_model(settings).memory_mb
    if settings.edge_mode == "off" or most == 0 or most >= needed:
        return None
    return f"the {'reranker' if model.reads_pairs else 'local model'} needs {needed} MB, and max_memory_mb is {most}"


def _local(settings: Settings) -> "Embedder":
    model = model_files.chosen_model(settings)
    if (why := why_too_big(settings, model)) is not None:
        raise Unavailable(why, "see docs/edge.md")
    return _open_model(settings, model_files.model_folder(settings), model)


def load_model(folder: Path, model: LocalModel) -> "Embedder":
    """Load a local model into this process. Raises NotFound, Corrupt or Unavailable."""
    with _explain_load_errors():
        return cast("Embedder", importlib.import_module("cortex.retrieval.embed.local").LocalEmbedder(folder, model))


def load_models_with(source: ModelSource) -> None:
    """Choose where this process gets its local model from. By default it loads its own."""
    global _open_model  # noqa: PLW0603 - a property of the process, set once at its start
    _open_model = source


def share_resident_model(*, may_start: bool = True) -> None:
    """Let this process get its vectors from the resident process, where the settings allow one.

    A process that nobody waits for must not start it: that would undo `cortex stop`.
    """

    def open_shared(settings: Settings, folder: Path, model: LocalModel) -> "Embedder":
        from cortex.base import resident  # needed only for a vector

        if not (resident.is_enabled(settings) and model_files.is_installed(folder, model)):
            return load_model(folder, model)
        shared = importlib.import_module("cortex.retrieval.embed.shared")
        return cast("Embedder", shared.SharedEmbedder(settings, folder, model, may_start=may_start))

    load_models_with(open_shared)


@contextmanager
def _explain_load_errors() -> Iterator[None]:
    try:
        yield
    except CortexError:
        raise
    except Exception as error:  # what runs the model is not ours: whoever wanted a vector is told
        raise Unavailable(
            f"the local model cannot be loaded ({type(error).__name__}: {error})",
            "reinstall onnxruntime and tokenizers, or set embedder.kind",
        ) from error


def try_embedder(settings: Settings) -> str | None:
    """None where the chosen embedder gives a vector, else why not. Loads it, and asks one behind HTTP."""
    if (why := why_unavailable(settings)) is not None:
        return why
    try:
        importlib.import_module("cortex.retrieval.embed.embedder").embed_texts(open_embedder(settings), [_TRIAL])
    except CortexError as error:
        return str(error)
    return None
