"""The metrics under the name by which programs may know them: see `cortex.base.metrics`."""

from cortex.base.metrics import *  # noqa: F403 - all that stands there
