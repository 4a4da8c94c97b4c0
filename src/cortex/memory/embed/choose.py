"""Selection of the configured embedder, and availability checks. Heavy imports happen only when it is opened."""

import os
import sys
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from cortex.base.system.invocation import require_own_process
from cortex.errors import CortexError, Unavailable
from cortex.memory.embed import model_files
from cortex.memory.embed.model_files import RERANKER, LocalModel
from cortex.settings import Settings

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder
    from cortex.memory.embed.reranker import Reranker

# The memory that a server needs with NumPy and onnxruntime, before loading any model.
_RUNTIME_MEMORY_MB = 150

# The newest Python for which pyproject.toml installs onnxruntime.
_RUNTIME_PYTHON = (3, 14)

_TRIAL = "memory"

ModelSource = Callable[[Settings, Path, LocalModel], "Embedder"]
_open_model: ModelSource = lambda _settings, folder, model: load_model(folder, model)  # noqa: E731


class TextPrefixes(Struct, frozen=True):
    """The texts that a model such as e5 expects before a query and before a stored text."""

    query: str = ""
    document: str = ""


def get_embedder_name(settings: Settings) -> str | None:
    """Return the name that is stored with each vector. A document prefix changes the vectors, and so the name."""
    if settings.embedder_kind == "local":
        return model_files.get_configured_model(settings).version
    if settings.embedder_kind == "none" or settings.embedder_model is None:
        return None
    if prefix := settings.embedder_document_prefix:
        return f"{settings.embedder_model}+prefix-{zlib.crc32(prefix.encode()):08x}"
    return settings.embedder_model


def get_prefixes(settings: Settings) -> TextPrefixes:
    if settings.embedder_kind != "http":
        return TextPrefixes()
    return TextPrefixes(settings.embedder_query_prefix or "", settings.embedder_document_prefix or "")


def explain_unavailable(settings: Settings) -> str | None:
    """Return the reason that the embedder is unavailable, or None. This loads nothing and sends no request."""
    if settings.embedder_kind == "none":
        return "embedding is turned off (embedder.kind is none)"
    if settings.embedder_kind == "http":
        missing = [key for key in ("url", "model") if getattr(settings, f"embedder_{key}") is None]
        return f"embedder.kind is http, but embedder.{missing[0]} is not set" if missing else None
    return explain_unusable(settings, model_files.get_configured_model(settings))


def explain_unusable(settings: Settings, model: LocalModel) -> str | None:
    """Return the reason that a local model cannot be loaded (too large or missing), or None. This is a quick check."""
    if (why := explain_missing_runtime() or explain_too_big(settings, model)) is not None:
        return why
    if not model_files.is_installed(model_files.locate_model(settings, model), model):
        return f"the model {model.name} is missing or incomplete: {model.pull_hint}"
    return None


def explain_missing_runtime() -> str | None:
    """Return why this Python cannot run any local model, or None. Some Pythons get Cortex without onnxruntime."""
    if find_spec("onnxruntime") is not None:
        return None
    if sys.platform == "darwin" and os.uname().machine == "x86_64":
        fault = "has no build for Intel Macs: use an HTTP embedder, such as Ollama"
    elif sys.version_info[:2] > _RUNTIME_PYTHON:
        fault = (
            f"has no build for Python {sys.version_info[0]}.{sys.version_info[1]}: use an HTTP embedder, or remove "
            "this installation, run `uv tool install --python 3.14 .` in Cortex's source folder, and then "
            "`cortex model pull` and `cortex install`"
        )
    else:
        fault = "is not installed: run `pip install onnxruntime` in Cortex's environment, or use an HTTP embedder"
    return f"the local model needs onnxruntime, which {fault} (see docs/getting-started/install.md)"


def explain_wanted_runtime(settings: Settings) -> str | None:
    """Like `explain_missing_runtime`, but return None if the settings choose another embedder, or none."""
    return explain_missing_runtime() if settings.embedder_kind == "local" else None


def open_embedder(settings: Settings) -> Embedder:
    """Load the configured embedder. Raises Unavailable if there is none, and NotFound or Corrupt for a bad model."""
    if settings.embedder_kind == "local":
        return _open_local(settings)
    if (why := explain_unavailable(settings)) is not None:
        raise Unavailable(why, "see docs/concepts/search.md")
    require_own_process()  # the resident process must not use the network
    from cortex.memory.embed.http import EndpointEmbedder  # slow to import

    assert settings.embedder_url is not None, "checked above"
    assert settings.embedder_model is not None, "checked above"
    return EndpointEmbedder(
        settings.embedder_url,
        settings.embedder_model,
        settings.embedder_key,
        name=get_embedder_name(settings),
        timeout_ms=settings.embedder_timeout_ms,
    )


def open_reranker(settings: Settings) -> Reranker:
    """Load the reranker. Raises Unavailable if it is missing or too large, and Corrupt if it was altered."""
    if (why := explain_unusable(settings, RERANKER)) is not None:
        raise Unavailable(why)
    require_own_process()  # a second model would stay loaded in the resident process
    with _explain_load_errors():
        from cortex.memory.embed.reranker import Reranker  # it loads onnxruntime

        return Reranker(model_files.locate_model(settings, RERANKER))


def explain_too_big(settings: Settings, model: LocalModel) -> str | None:
    """Return why a model is too large for a small device, or None. A reranker must fit alongside the embedder."""
    needed = _RUNTIME_MEMORY_MB + model.memory_mb
    limit_mb = settings.max_memory_mb
    if model.reads_pairs and settings.embedder_kind == "local":
        needed += model_files.get_configured_model(settings).memory_mb
    if settings.edge_mode == "off" or limit_mb == 0 or limit_mb >= needed:
        return None
    return (
        f"the {'reranker' if model.reads_pairs else 'local model'} needs {needed} MB, but max_memory_mb is {limit_mb}"
    )


def _open_local(settings: Settings) -> Embedder:
    model = model_files.get_configured_model(settings)
    if (why := explain_missing_runtime()) is not None:
        raise Unavailable(why)
    if (why := explain_too_big(settings, model)) is not None:
        raise Unavailable(why, "see docs/guides/deploy.md")
    return _open_model(settings, model_files.locate_model(settings), model)


def load_model(folder: Path, model: LocalModel) -> Embedder:
    """Load a local model into this process. Raises NotFound, Corrupt or Unavailable."""
    with _explain_load_errors():
        from cortex.memory.embed.local import LocalEmbedder  # it loads onnxruntime

        return LocalEmbedder(folder, model)


def load_models_with(source: ModelSource) -> None:
    """Set the function that provides this process's local model. By default, the process loads the model itself."""
    global _open_model  # noqa: PLW0603  # process-wide, and set once at start-up
    _open_model = source


def share_resident_model(*, may_start: bool = True) -> None:
    """Get this process's vectors from the resident process, if the settings allow one.

    A background process must pass `may_start=False`, since starting the resident process would undo `cortex stop`.
    """

    def open_shared(settings: Settings, folder: Path, model: LocalModel) -> Embedder:
        from cortex.base import resident  # imported lazily: needed only for embedding

        if not (resident.is_enabled(settings) and model_files.is_installed(folder, model)):
            return load_model(folder, model)
        from cortex.memory.embed.shared import SharedEmbedder  # imported lazily: it loads NumPy

        return SharedEmbedder(settings, folder, model, load_model, may_start=may_start)

    load_models_with(open_shared)


@contextmanager
def _explain_load_errors() -> Iterator[None]:
    try:
        yield
    except CortexError:
        raise
    except Exception as error:  # third-party code runs the model, and may raise anything
        raise Unavailable(
            f"cannot load the local model ({type(error).__name__}: {error})",
            "reinstall onnxruntime and tokenizers, or set embedder.kind",
        ) from error


def try_embedder(settings: Settings) -> str | None:
    """Load the embedder and embed a test text. Return the reason if that fails, or None."""
    if (why := explain_unavailable(settings)) is not None:
        return why
    from cortex.memory.embed.embedder import embed_texts  # it loads NumPy

    try:
        embed_texts(open_embedder(settings), [_TRIAL])
    except CortexError as error:
        return str(error)
    return None
