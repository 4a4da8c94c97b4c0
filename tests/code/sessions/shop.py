"""A small project, and helpers to change it in work sessions."""

from pathlib import Path
from typing import Any

from tests.repositories import Repository

from cortex.code.sessions.jobs import MergeSession, StartSession
from cortex.code.sessions.results import SessionMerge
from cortex.code.vfs.jobs import ReadFile, WriteFile

BILLING = "RATE = 2\n\n\ndef charge(amount):\n    return amount + 1\n\n\ndef refund(amount):\n    return -amount\n"
CART = "from billing import charge\n\n\ndef checkout():\n    return charge(3)\n"
NOTES = "".join(f"note number {number}\n" for number in range(10))
FILES = {"billing.py": BILLING, "notes.txt": NOTES, ".gitignore": ".env\n.venv/\nnode_modules/\n*.db\n"}


def start(shop: Repository, name: str = "task", **options: Any) -> Repository:
    """Start a work session, and return its folder."""
    return Repository(Path(str(shop.ask(StartSession(name=name, **options)).session.folder)), shop.home)


def start_virtual(shop: Repository, name: str, files: dict[str, str], **options: Any) -> None:
    shop.ask(StartSession(name=name, virtual=True, **options))
    for path, content in files.items():
        shop.ask(WriteFile(tree=name, path=path, content=content))


def merge(shop: Repository, name: str = "task", **options: Any) -> SessionMerge:
    return shop.ask(MergeSession(session=name, **options))


def list_conflicts(report: SessionMerge) -> list[tuple[str, str]]:
    return [(conflict.path, conflict.kind) for conflict in report.conflicts]


def read(shop: Repository, path: str, tree: str | None = None) -> str:
    return shop.ask(ReadFile(tree=tree, path=path)).content if tree else (shop.root / path).read_text()
