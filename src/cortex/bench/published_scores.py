"""The scores published in docs/reference/benchmarks.md. A test fails if a change lowers any of them."""

import importlib.resources
from collections.abc import Iterator

import msgspec

from cortex.bench.retrieval.scores import MEASURES, NAMES
from cortex.bench.retrieval.suite import MODES, Measured

FILE = "scores.json"
# The variation that a different CPU or version of SQLite or onnxruntime can cause.
TOLERANCE = 0.01

# Scores by dataset, mode and measure. The name of the docstrings dataset includes the Python version.
Published = dict[str, dict[str, dict[str, float]]]


def read() -> Published:
    data = importlib.resources.files("cortex.bench").joinpath("data", FILE).read_bytes()
    return msgspec.json.decode(data, type=Published)


def extract_means(measured: Measured) -> dict[str, dict[str, float]]:
    """Return a dataset's mean scores by mode and measure, omitting modes that were not measured."""
    scores = {mode: getattr(measured, mode) for mode in MODES}
    return {
        mode: {name: getattr(one, field).mean for name, field in zip(NAMES, MEASURES, strict=True)}
        for mode, one in scores.items()
        if one is not None
    }


def find_regressions(published: Published, measured: Measured) -> Iterator[str]:
    """Yield a message for each score that has dropped below its published value."""
    now = extract_means(measured)
    for mode, scores in published.get(measured.data, {}).items():
        for name, value in scores.items():
            current = now.get(mode, {}).get(name, 0.0)
            if current < value - TOLERANCE:
                yield f"{measured.data}: {name} of {mode} dropped from {value} to {current}"
