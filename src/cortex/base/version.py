"""The distribution's name and version. `cortex --version` and the build read them without other imports."""

__version__ = "0.1.0"

DISTRIBUTION = "cortex-memory-ledger"
# On PyPI, this name belongs to an unrelated project.
FORMER_DISTRIBUTION = "cortex-memory"
