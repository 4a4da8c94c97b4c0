"""Matching of names that differ only in letter case, in any script."""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache

# No case mapping leads to the final sigma, although it is the same letter as the other two.
_FINAL_SIGMA = "\N{GREEK SMALL LETTER FINAL SIGMA}"


@lru_cache(1_024)
def _list_forms(char: str) -> str:
    """Return the upper and lower case forms of a character, in code point order."""
    forms = {char, char.lower(), char.upper(), char.upper().lower(), char.title(), _FINAL_SIGMA}
    return "".join(sorted(form for form in forms if len(form) == 1 and form.casefold() == char.casefold()))


def fold_case(name: str) -> str:
    """Return a value that is equal for names that differ only in case. Unlike `casefold`, it keeps ß and ss apart."""
    return name.upper() if name.isascii() else "".join(_list_forms(char)[0] for char in name)


def build_glob(name: str) -> str:
    """Return a pattern for SQLite's GLOB that matches the name in any case. SQLite's NOCASE covers only ASCII."""
    return "".join(f"[{forms}]" if len(forms) > 1 or forms in "*?[" else forms for forms in map(_list_forms, name))


def iter_spellings(name: str, seek: Callable[[str], str | None]) -> Iterator[str]:
    """Yield the names in a sorted index that equal `name` apart from case.

    `seek` returns the first name that is not less than its argument. Each call skips to the next possible spelling, so
    a few calls suffice however large the index is.
    """
    forms = [_list_forms(char) for char in name]
    bound: str | None = "".join(form[0] for form in forms)
    while bound is not None and (stored := seek(bound)) is not None:
        pairs = zip(stored, forms, strict=False)
        matched = next((n for n, (char, form) in enumerate(pairs) if char not in form), min(len(stored), len(name)))
        if matched == len(stored) == len(name):
            yield stored
        bound = _find_next_spelling(stored, matched, forms)


def _find_next_spelling(stored: str, matched: int, forms: list[str]) -> str | None:
    """Return the first spelling that sorts after `stored`, whose first `matched` characters fit `forms`."""
    for position in reversed(range(min(matched + 1, len(forms)))):
        later = next((char for char in forms[position] if char > stored[position : position + 1]), None)
        if later is not None:
            return stored[:position] + later + "".join(form[0] for form in forms[position + 1 :])
    return None


def group_spellings(names: Iterable[str]) -> list[list[str]]:
    """Return each group of two or more distinct names that differ only in case."""
    groups: dict[str, set[str]] = {}
    for name in names:
        groups.setdefault(fold_case(name), set()).add(name)
    return sorted(sorted(group) for group in groups.values() if len(group) > 1)
