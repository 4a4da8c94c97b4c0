"""The progress callback for long-running work."""

from collections.abc import Callable

# Called with the number done, the total (0 if unknown), and a label for the items.
Progress = Callable[[int, int, str], None]


def ignore_progress(_done: int, _total: int, _label: str) -> None:
    """Do nothing. This is the default progress callback."""
