"""Editing trees through Cortex."""

from collections.abc import Mapping

from tests.repositories import Repository

from cortex.ops.permissions import Permissions
from cortex.requests import DeleteFiles, WriteFile

PAY = "class Cart:\n    def total(self):\n        return 1\n\n\ndef charge():\n    return 2\n"
FILES = {"src/pay.py": PAY, "notes.txt": "one\n", "old.txt": "old\n", ".gitignore": "*.log\n"}
REMOTE_WRITER = {"folder": None, "grant": Permissions("write", key="k")}


def edit(
    repository: Repository,
    files: Mapping[str, str | None],
    *tokens: int,
    tree: str | None = "draft",
    actor: str = "ada",
) -> None:
    """Write files; None deletes one."""
    for path, content in files.items():
        place = {"path": path, "tree": tree, "lock_tokens": tokens}
        repository.ask(DeleteFiles(**place) if content is None else WriteFile(content=content, **place), actor=actor)
