"""The gate against two migrations with one version, which are different files and so never meet in a merge."""

import re
from collections import defaultdict
from collections.abc import Container, Iterator

from cortex.code.merge.versions import Three
from cortex.code.merge.worktree.decisions import MergeDecisions
from cortex.code.merge.worktree.drafts import read_available
from cortex.code.trees.tree import Tree

_NUMBERED = re.compile(r"(.*/|)[Vv]?0*(\d+(?:[-._]\d+)*)[-_.][^/]+(?:/(?:migration|up|down)\.\w+)?")
_MIGRATIONS = re.compile(
    r"(?i)migrat|alembic|flyway|liquibase|changelog|evolutions|schema|upgrade|\.sql$|/\d{4}_\w+\.py$"
)
_PARENT = re.compile(rb"^down_revision\b[^=\n]*= *[\"']([^\"'\n]+)", re.MULTILINE)


def check_migrations(trees: Three[Tree], merged: Tree, decisions: MergeDecisions) -> None:
    """Add a conflict for each version, or parent revision, that a new migration of each side has."""
    for first, second, version in find_rival_migrations(trees, merged.files):
        reason = f"ours added {first} and theirs {second}, and both have the {version}; renumber one of them"
        decisions.decide(second, "duplicate", reason, (first, second), choices=("accept",))


def find_rival_migrations(trees: Three[Tree], kept: Container[str]) -> Iterator[tuple[str, str, str]]:
    """The paths of our and their new migration, both among the `kept` files, and what they share."""
    theirs = _group_new_migrations(trees.theirs, trees.base, trees.ours, kept)
    ours = _group_new_migrations(trees.ours, trees.base, trees.theirs, kept) if theirs else {}
    for folder, version in sorted(ours.keys() & theirs.keys()):
        yield min(ours[folder, version]), min(theirs[folder, version]), version


def _group_new_migrations(
    side: Tree, base: Tree, other: Tree, kept: Container[str]
) -> dict[tuple[str, str], list[str]]:
    groups = defaultdict(list)
    for path in side.files.keys() - base.files.keys() - other.files.keys():
        if path not in kept or not _MIGRATIONS.search(f"/{path}"):
            continue
        if path.endswith(".py") and (parent := _PARENT.search(read_available(side, path) or b"")):
            groups[path.rpartition("/")[0], f"parent revision {parent[1].decode(errors='replace')}"].append(path)
        elif numbered := _NUMBERED.fullmatch(path):
            groups[numbered[1], f"version {numbered[2]}"].append(path)
    return groups
