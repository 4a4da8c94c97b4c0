"""Small modules that every other package may use: limits, times, ids, files, processes and secret detection."""

# The loaders of the optional parts, for `cortex.parts`. A module of their own would slow down every process.
PART_LOADERS: dict[str, object] = {}
