"""The nearest vectors by sign bits equal those of a naive bit count."""

import numpy as np
import pytest

from cortex.memory.index.vector_index import SignBits


@pytest.mark.parametrize("words", [1, 4, 6])
@pytest.mark.parametrize("misleading", [False, True])
@pytest.mark.parametrize("step", [None, 2, 5])
def test_nearest_vectors_match_a_naive_bit_count(words, misleading, step):
    count = 40_000
    most = 200
    signs = np.random.default_rng(words).integers(0, 2**64, (count, words), dtype=np.uint64)
    query = signs[7].copy()
    signs[10] = ~query
    if misleading:
        signs[:1_600:16] = query  # all that a sample sees first
    held = SignBits(words)
    ids = np.arange(count)
    held.add(ids, ids, np.ones(count, dtype=np.int32), signs)
    differences = np.bitwise_count(signs ^ query).sum(axis=1)[::step]

    found = held.find_closest(query, most, None if step is None else ids[::step])

    assert ids[::step][differences <= np.sort(differences)[most - 1]].tolist() == found.tolist()
