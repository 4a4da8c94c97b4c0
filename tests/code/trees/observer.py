"""A workspace as the worker holds it, with a listener that records every change."""

from collections.abc import Callable, Sequence
from functools import cached_property
from pathlib import Path
from typing import Self

from cortex.code.index.view import IndexedTree
from cortex.code.jobs import CodeSettings
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.model import SeenChange
from cortex.code.workspaces import locating, registry
from cortex.code.workspaces.workspace import Workspace
from cortex.settings import load


class Observer:
    def __init__(self, root: Path, folder: Path, *, watch: bool = False) -> None:
        defaults = load()
        options = {
            name: getattr(defaults, f"code_{name}") for name in CodeSettings.__struct_fields__ if name != "folder"
        }
        self.root = root
        self.watch = watch
        self.settings = CodeSettings(folder=folder, **options)
        self.seen: list[SeenChange] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.restart()

    @cached_property
    def workspace(self) -> Workspace:
        record = registry.adopt_workspace(self.settings.folder, locating.locate_root(self.root), "shop")
        return Workspace(record, self.settings, watch=self.watch, listeners=[self.listen])

    def listen(self, workspace: Workspace, tree: DiskTree, changes: Sequence[SeenChange]) -> None:
        self.seen += changes

    def restart(self) -> None:
        if workspace := vars(self).pop("workspace", None):
            workspace.close()

    def ask[T](self, question: Callable[[IndexedTree], T], tree: str | None = None) -> T:
        workspace = self.workspace
        with workspace.serve_job(workspace.record, self.settings):
            return workspace.retry(lambda: question(workspace.view(workspace.tree(tree))))

    def files(self, tree: str | None = None) -> list[str]:
        return self.ask(lambda view: sorted(view.files), tree)

    def names(self, tree: str | None = None) -> list[str]:
        return self.ask(lambda view: list(view.list_unit_names()), tree)

    def list_changes(self, tree: str | None = None) -> list[str]:
        return self.ask(lambda view: [change.path for change in self.workspace.changes(view.tree)], tree)

    def list_skipped(self) -> dict[str, str]:
        return self.ask(lambda view: {file.path: file.reason for file in view.skipped()})

    def describe(self, tree: str | None = None) -> str:
        return self.ask(lambda view: view.info.describe(), tree)


def define(*names: str) -> str:
    """Python source with a function of each name."""
    return "".join(f"def {name}():\n    pass\n" for name in names)
