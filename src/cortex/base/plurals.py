"""Formatting of a count with its noun: `1 finding`, `1,204 findings`."""


def format_count(count: int, singular: str, plural: str | None = None) -> str:
    return f"{count:,} {singular}" if count == 1 else f"{count:,} {plural or f'{singular}s'}"
