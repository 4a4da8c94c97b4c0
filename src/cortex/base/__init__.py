"""Small modules that every other package may use: limits, times, ids, files, processes and secret detection."""
