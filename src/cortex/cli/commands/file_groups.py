"""Grouping files by their folders, so that a list of them fits on a screen."""

from collections import Counter
from collections.abc import Collection

from cortex.base.plurals import format_count
from cortex.documents.formats.note_paths import list_folders

# A folder with more files than this is shown as one.
FOLDER_FILES_SHOWN = 5


def group_by_folder(names: Collection[str], groups_max: int) -> dict[str, list[str]]:
    """Map each file, or its folder's name with a slash, to the files that it stands for.

    Folders are merged from the deepest upwards until at most `groups_max` are left, or only top-level ones.
    """
    folders = {name: list_folders(name) for name in names}
    siblings = Counter(above[-1] for above in folders.values() if above)
    labels = {name: name for name in names}
    for name, above in folders.items():
        if above and siblings[above[-1]] > FOLDER_FILES_SHOWN:
            labels[name] = f"{above[-1]}/"
    for depth in reversed(range(max(map(len, folders.values()), default=0))):
        below: dict[str, list[str]] = {}
        for name, above in folders.items():
            if len(above) > depth:
                below.setdefault(above[depth], []).append(name)
        count = len(set(labels.values()))
        for folder, members in sorted(below.items(), key=lambda each: -len(each[1])):
            merged = len({labels[name] for name in members})
            if count > groups_max and merged > 1:
                labels |= dict.fromkeys(members, f"{folder}/")
                count -= merged - 1
    groups: dict[str, list[str]] = {}
    for name, label in labels.items():
        groups.setdefault(label, []).append(name)
    return groups


def name_group(label: str, names: Collection[str]) -> str:
    return f"{label} ({format_count(len(names), 'file')})" if label.endswith("/") else label
