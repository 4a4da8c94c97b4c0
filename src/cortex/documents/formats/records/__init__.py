"""Readers that map the keys or columns of JSON, YAML, CSV and Excel files to fact fields."""
