"""The check against `.gitignore` changes that would expose an ignored file to a caller who may not read it."""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.walker import is_in_tool_folder
from cortex.errors import Forbidden
from cortex.git import paths

_RULES_NAME = ".gitignore"


def refuse_exposure(tree: DiskTree, written: Mapping[str, bytes]) -> None:
    """Raise Forbidden if a write would expose an ignored file.

    `written` maps each changed path to its new content, which is empty if the file is deleted or becomes a link.
    """
    new_rules = {paths.parent(path): text for path, text in written.items() if Path(path).name.lower() == _RULES_NAME}
    for folder, text in new_rules.items():
        is_harmless = _only_ignores_more(_read_rules(tree.root / folder), text)
        if not is_harmless and any(_list_exposed(tree, folder, new_rules)):
            message = f"cannot change {paths.join(folder, _RULES_NAME)}: an ignored file would become readable"
            raise Forbidden(message, "change it on that machine, or use an admin key for all projects")


def _read_rules(folder: Path) -> bytes:
    """Read a folder's `.gitignore`. Like git, ignore it if it is a link."""
    file = folder / _RULES_NAME
    return file.read_bytes() if file.is_file() and not file.is_symlink() else b""


def _only_ignores_more(old: bytes, new: bytes) -> bool:
    """Check whether the old lines remain in order, and no added line is a negation."""
    remaining = old.removesuffix(b"\n").split(b"\n") if old else []
    for line in new.split(b"\n"):
        if remaining and line == remaining[0]:
            del remaining[0]
        elif line.removeprefix(b"\xef\xbb\xbf").startswith(b"!"):
            return False
    return not remaining


def _list_exposed(tree: DiskTree, top: str, new_rules: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the ignored files below `top` that the new rules would expose, disregarding git's global rules."""
    from cortex.documents.formats.sources import ignore_rules  # loads the importers, which most writes do not need

    def read_folder(folder: str) -> list[ignore_rules.IgnoreFile]:
        place = tree.root / folder
        text = new_rules[folder] if folder in new_rules else _read_rules(place)
        exclude = place / ".git/info/exclude"
        texts = [exclude.read_bytes(), text] if exclude.is_file() else [text]
        return [ignore_rules.parse_ignore_file(place, each) for each in texts if each]

    above = reversed(list(paths.ancestors(top)))
    waiting = [(top, [rules for folder in above for rules in read_folder(folder)])]
    while waiting:
        folder, inherited = waiting.pop()
        rules = inherited + read_folder(folder)
        for entry in list(os.scandir(tree.root / folder)) if (tree.root / folder).is_dir() else ():
            path = paths.join(folder, entry.name)
            is_folder = entry.is_dir(follow_symlinks=False)
            if entry.name == ".git" or path in tree.files or is_in_tool_folder(tree.root, path):
                continue
            if ignore_rules.is_ignored(tree.root / path, rules, is_folder=is_folder):
                continue
            if is_folder:
                waiting.append((path, rules))
            elif tree.walker.is_ignored(path):
                yield path
