"""Helpers for writing compact tables that describe a standard library."""

from collections.abc import Mapping


def split_names(names: str) -> frozenset[str]:
    return frozenset(names.split())


def index_results[Meaning](names_by_result: Mapping[Meaning, str]) -> dict[str, Meaning]:
    """Invert a mapping from results to space-separated names, as needed for `LanguageRules.library_results`."""
    return {name: result for result, names in names_by_result.items() for name in names.split()}
