"""The version. It has its own file, so that `cortex --version` and the build need no other imports."""

__version__ = "0.1.0"
