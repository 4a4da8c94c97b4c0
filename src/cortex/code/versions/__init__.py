"""Versions of files in the work file: recording them, the trees made of them, the watcher and the budget."""
