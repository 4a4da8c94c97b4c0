"""Helpers for writing compact tables that describe a standard library."""

from collections.abc import Mapping
from typing import TypeVar

_Meaning = TypeVar("_Meaning")


def split_names(names: str) -> frozenset[str]:
    return frozenset(names.split())


def index_results(names_by_result: Mapping[_Meaning, str]) -> dict[str, _Meaning]:
    """Invert a mapping from results to space-separated names, as needed for `LanguageRules.library_results`."""
    return {name: result for result, names in names_by_result.items() for name in names.split()}
