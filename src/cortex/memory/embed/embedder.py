"""The embedder interface, and validation of every embedder's output."""

import sys
from collections.abc import Sequence
from typing import Any, Protocol

import numpy as np
from numpy.typing import NDArray

from cortex.base import limits
from cortex.errors import CortexError, Invalid, Unavailable

EMBEDDER_NAME_CHARS_MAX = 256

type Vectors = NDArray[np.float32]


class Embedder(Protocol):
    """A converter of texts to vectors whose cosine similarity reflects how close their meanings are.

    `name` identifies the model and its version. It is stored with every vector, and vectors with different names are
    never compared. `embed` may be called from several threads at once. It returns one row of numbers for each text, all
    of the same length, or raises a CortexError.
    """

    @property
    def name(self) -> str: ...

    def embed(self, texts: Sequence[str], /) -> Any: ...


def embed_texts(embedder: Embedder, texts: Sequence[str]) -> Vectors:
    """Return unit vectors for `texts`, with the shape (len(texts), dimension).

    Raises Unavailable unless the embedder returns one vector of finite numbers for each text.
    """
    try:
        vectors = _to_array(embedder.embed(texts))
    except CortexError:
        raise
    except (Exception, SystemExit) as error:  # third-party code may raise anything
        raise Unavailable(
            f"the embedder {embedder.name} failed ({type(error).__name__}: {error})",
            "fix or replace it (docs/concepts/search.md)",
        ) from error
    if vectors is None:
        raise _make_output_error(embedder, "something other than rows of plain numbers")
    if vectors.ndim != 2 or len(vectors) != len(texts):
        raise _make_output_error(embedder, f"an array of shape {vectors.shape} for {len(texts)} texts")
    if not limits.DIMENSION_MIN <= vectors.shape[1] <= limits.DIMENSION_MAX:
        raise _make_output_error(embedder, f"vectors of {vectors.shape[1]} numbers")
    lengths = np.sqrt(np.square(vectors, dtype=np.float64).sum(axis=1, keepdims=True))
    if not np.isfinite(lengths).all():
        raise _make_output_error(embedder, "a number that is not finite")
    if not (lengths > 0).all():
        raise _make_output_error(embedder, "a vector of zeros")
    unit: Vectors = (vectors / lengths).astype(np.float32)
    return unit


def _to_array(output: object) -> Vectors | None:
    """Convert output to float32. Return None for complex, masked or text values, which conversion would distort."""
    # `numpy.ma` is slow to import, and no masked array can exist until it has been imported.
    if "numpy.ma" in sys.modules and np.ma.isMaskedArray(output):
        return None
    array = np.asarray(output)
    with np.errstate(over="ignore"):  # overflows become infinite, which `embed_texts` rejects
        return array.astype(np.float32) if array.dtype.kind in "fiu" else None


def check_name(embedder: Embedder) -> str:
    """Return the embedder's name, which is stored in the database. Raises Invalid if it is missing or unprintable."""
    try:
        name = embedder.name
    except Exception as error:  # third-party code may raise anything
        raise Invalid(
            f"cannot read the embedder's name ({type(error).__name__}: {error})", "give it a `name` attribute"
        ) from error
    readable = isinstance(name, str) and name.strip() and name.isprintable()
    if not readable or len(name) > EMBEDDER_NAME_CHARS_MAX:
        raise Invalid(f"invalid embedder name {name!r:.60}", "use a short, single-line string")
    return name


def _make_output_error(embedder: Embedder, what: str) -> Unavailable:
    return Unavailable(f"the embedder {embedder.name} returned {what}", "fix or replace it (docs/concepts/search.md)")
