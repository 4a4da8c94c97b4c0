"""Readers that turn a file into a stream of items to store, with a reason for each skipped entry.

This package stores nothing. Each reader is a function `read(path, name, options)` that gets decoded text from `files`.
Hooks import `transcripts`, so this file must not import anything.
"""
