"""The public import path for the metrics in `cortex.base.metrics`."""

from cortex.base.metrics import *  # noqa: F403  # re-exports everything
