"""Compact tables of what a language's standard library does."""

from collections.abc import Mapping

from cortex.code.resolve.rules import LibraryResult


def split_names(names: str) -> frozenset[str]:
    """The names in a text, which white space separates."""
    return frozenset(names.split())


def index_results(names_by_result: Mapping[LibraryResult, str]) -> dict[str, LibraryResult]:
    """A table for `LanguageRules.library_results`."""
    return {name: result for result, names in names_by_result.items() for name in names.split()}
