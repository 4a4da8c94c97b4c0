"""Readers for lists of notes in JSON, YAML, CSV and Excel. Keys or columns are mapped to fact fields."""
