"""LangGraph's `index` option: the fields of a value that are searched, and the model that embeds them."""

from collections.abc import Mapping, Sequence
from typing import Any

from cortex.base import limits
from cortex.errors import Invalid
from cortex.integrations.frameworks.extras import require_extra
from cortex.memory.items import json_text

with require_extra("langgraph"):
    from langgraph.store.base import ensure_embeddings, get_text_at_path

# Fields that are not indexed go into `meta` if they take at most this much of it.
UNINDEXED_BYTES_MAX = limits.META_BYTES_MAX // 4
WHOLE_VALUE = ["$"]

_OPTIONS = frozenset({"fields", "text_fields", "embed", "dims", "distance_type"})


class IndexEmbedder:
    """The `embed` of an index, as the embedder of a memory."""

    def __init__(self, index: Mapping[str, Any]) -> None:
        self._embeddings = ensure_embeddings(index["embed"])
        # A search falls back to full text if its embedder fails, which would hide a mistake in the configuration.
        dims = len(self._embeddings.embed_documents(["test"])[0])
        if dims != index.get("dims", dims):
            raise Invalid(f"`embed` returns {dims} dimensions, but `dims` is {index['dims']}", "correct `dims`")
        if dims > limits.DIMENSION_MAX:
            raise Invalid(f"`embed` returns {dims} dimensions", f"use a model with at most {limits.DIMENSION_MAX}")
        self._padding = [0.0] * (limits.DIMENSION_MIN - dims)  # zeros change no cosine
        self.name = f"langgraph/{_name_model(index['embed'])}/{dims}"

    def embed(self, texts: Sequence[str], /) -> list[list[float]]:
        return [[*vector, *self._padding] for vector in self._embeddings.embed_documents(list(texts))]


def _name_model(embed: object) -> str:
    """Return a name that is the same in every process. Cortex never compares vectors with different names."""
    candidates = [embed, *(getattr(embed, name, None) for name in ("model", "model_name", "model_id", "__name__"))]
    return next((name for name in candidates if isinstance(name, str)), type(embed).__name__)


def read_indexed_paths(index: Mapping[str, Any]) -> list[str]:
    """Check an index's options and return its paths. `text_fields` is SqliteStore's name for `fields`."""
    if unknown := sorted(index.keys() - _OPTIONS):
        raise Invalid(f"unknown index option {unknown[0]!r}", "use `fields`, `embed` or `dims`")
    if index.get("distance_type", "cosine") != "cosine":
        raise Invalid(f"unsupported distance_type {index['distance_type']!r}", "use 'cosine'")
    paths = index.get("fields") or index.get("text_fields") or WHOLE_VALUE
    return [paths] if isinstance(paths, str) else list(paths)


def split_value(text: str, paths: list[str]) -> tuple[str, str | None] | None:
    """Split a value's JSON into the text to search and the rest. Return None if it has nothing to search.

    A path selects its whole top-level field.
    """
    if paths == WHOLE_VALUE:
        return text, None
    value = json_text.decode_object(text) or {}
    indexed = {name: part for name, part in value.items() if any(get_text_at_path({name: part}, p) for p in paths)}
    if not indexed:
        return None
    unindexed = json_text.encode_text(value | dict.fromkeys(indexed))
    if len(indexed) == len(value) or len(unindexed.encode()) > UNINDEXED_BYTES_MAX:
        return text, None
    return json_text.encode_text(indexed), unindexed
