"""The private notes that Claude Code and Codex keep in their memory folders."""

from msgspec import Struct


class MemoryFolder(Struct, frozen=True):
    """A folder in which a client keeps its own memory. Every hook loads this class, and nothing else of the package."""

    client: str
    path: str
    # True if the notes apply to every project.
    is_personal: bool = False
