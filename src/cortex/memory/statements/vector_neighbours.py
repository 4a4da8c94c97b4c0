"""Nearest-neighbour search among stored vectors. It loads NumPy, so it is imported only if vectors exist."""

from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

_NEIGHBOURS_MAX = 5
_BLOCK_ROWS = 256
_SAMPLE_MIN = 20


def find_neighbours(codes: Sequence[bytes], cosine_min: float) -> Iterator[tuple[int, int, float]]:
    """Yield (earlier index, index, cosine) for each vector's nearest predecessors. Vectors are signed bytes."""
    vectors = decode_vectors(codes)
    # Unrelated texts have a cosine of 0.7 in some models and 0 in others. Estimate that baseline from a sample.
    sample = vectors[:: 1 + len(vectors) // _BLOCK_ROWS]
    floor = float(np.clip(np.quantile(sample @ sample.T, 0.1), 0, 0.9)) if len(sample) >= _SAMPLE_MIN else 0.0
    threshold = floor + cosine_min * (1 - floor)
    for place, near in enumerate(iter_predecessors(vectors, threshold, _NEIGHBOURS_MAX)):
        for earlier, cosine in near:
            yield earlier, place, (cosine - floor) / (1 - floor)


def decode_vectors(codes: Sequence[bytes]) -> NDArray[np.float32]:
    """Convert vectors of signed bytes to rows of length 1."""
    vectors = np.frombuffer(b"".join(codes), dtype=np.int8).reshape(len(codes), -1).astype(np.float32)
    vectors /= np.maximum(np.sqrt(np.einsum("ij,ij->i", vectors, vectors)), 1)[:, None]
    return vectors


def iter_predecessors(vectors: NDArray[np.float32], cosine_min: float, limit: int) -> Iterator[list[tuple[int, float]]]:
    """Yield for each vector the indexes and cosines of the nearest vectors before it."""
    for start in range(0, len(vectors), _BLOCK_ROWS):
        end = start + _BLOCK_ROWS
        for place, cosines in enumerate(vectors[start:end] @ vectors[:end].T, start):
            near = np.flatnonzero(cosines[:place] >= cosine_min)
            if len(near) > limit:
                near = near[np.argpartition(cosines[near], -limit)[-limit:]]
            yield [(earlier, float(cosines[earlier])) for earlier in near.tolist()]
