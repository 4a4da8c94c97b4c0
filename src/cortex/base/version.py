"""The distribution's name and version. `cortex --version` and the build read them without other imports."""

__version__ = "0.5.0"
# `setup.py` sets this in wheels and sdists.
BUILD = ""

DISTRIBUTION = "cortex-memory-ledger"


def describe_version() -> str:
    """Return the output of `cortex --version`."""
    if BUILD:
        return f"cortex {__version__} ({BUILD})"
    from cortex.base.build_label import label_sources  # slow, and only a checkout needs it

    return f"cortex {__version__} ({label_sources()}, editable)"
