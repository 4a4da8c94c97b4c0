"""Nearest-neighbour search among stored vectors. It loads NumPy, so it is imported only if vectors exist."""

from collections.abc import Iterator, Sequence

import numpy as np

_NEIGHBOURS_MAX = 5
_BLOCK_ROWS = 256
_SAMPLE_MIN = 20


def find_neighbours(codes: Sequence[bytes], cosine_min: float) -> Iterator[tuple[int, int, float]]:
    """Yield (earlier index, index, cosine) for each vector's nearest predecessors. Vectors are signed bytes."""
    vectors = np.frombuffer(b"".join(codes), dtype=np.int8).reshape(len(codes), -1).astype(np.float32)
    vectors /= np.maximum(np.sqrt(np.einsum("ij,ij->i", vectors, vectors)), 1)[:, None]
    # Unrelated texts have a cosine of 0.7 in some models and 0 in others. Estimate that baseline from a sample.
    sample = vectors[:: 1 + len(vectors) // _BLOCK_ROWS]
    floor = float(np.clip(np.quantile(sample @ sample.T, 0.1), 0, 0.9)) if len(sample) >= _SAMPLE_MIN else 0.0
    threshold = floor + cosine_min * (1 - floor)
    for start in range(0, len(vectors), _BLOCK_ROWS):
        end = start + _BLOCK_ROWS
        for place, cosines in enumerate(vectors[start:end] @ vectors[:end].T, start):
            near = np.flatnonzero(cosines[:place] >= threshold)
            if len(near) > _NEIGHBOURS_MAX:
                near = near[np.argpartition(cosines[near], -_NEIGHBOURS_MAX)[-_NEIGHBOURS_MAX:]]
            for earlier in near.tolist():
                yield earlier, place, (float(cosines[earlier]) - floor) / (1 - floor)
