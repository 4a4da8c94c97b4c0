"""Compact tables of what a language's standard library does."""

from collections.abc import Mapping
from typing import TypeVar

_Meaning = TypeVar("_Meaning")


def split_names(names: str) -> frozenset[str]:
    """The names in a text, which white space separates."""
    return frozenset(names.split())


def index_results(names_by_result: Mapping[_Meaning, str]) -> dict[str, _Meaning]:
    """A table by name, such as `LanguageRules.library_results`."""
    return {name: result for result, names in names_by_result.items() for name in names.split()}
