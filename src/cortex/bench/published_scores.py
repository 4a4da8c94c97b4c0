"""The scores published in docs/reference/benchmark-results.md. A test fails if a change lowers any of them."""

import importlib.resources

import msgspec

from cortex.bench.retrieval.scores import MEASURES, NAMES
from cortex.bench.retrieval.suite import MODES, Measured

FILE = "scores.json"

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
