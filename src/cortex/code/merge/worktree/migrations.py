"""The check for two new migrations with the same version. They are separate files, so a file merge cannot detect it."""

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
    """Add a conflict if both sides added a migration with the same version or parent revision."""
    for first, second, version in find_rival_migrations(trees, merged.files):
        reason = f"ours added {first} and theirs {second}, and both have the {version}; renumber one of them"
        decisions.decide(second, "duplicate", reason, (first, second), choices=("accept",))


def find_rival_migrations(trees: Three[Tree], merged_paths: Container[str]) -> Iterator[tuple[str, str, str]]:
    """Yield each pair of our and their new migrations in `merged_paths`, with their shared version or parent."""
    theirs = _group_new_migrations(trees.theirs, trees.base, trees.ours, merged_paths)
    ours = _group_new_migrations(trees.ours, trees.base, trees.theirs, merged_paths) if theirs else {}
    for folder, version in sorted(ours.keys() & theirs.keys()):
        yield min(ours[folder, version]), min(theirs[folder, version]), version


def _group_new_migrations(
    side: Tree, base: Tree, other: Tree, merged_paths: Container[str]
) -> dict[tuple[str, str], list[str]]:
    groups = defaultdict(list)
    for path in side.files.keys() - base.files.keys() - other.files.keys():
        if path not in merged_paths or not _MIGRATIONS.search(f"/{path}"):
            continue
        if path.endswith(".py") and (parent := _PARENT.search(read_available(side, path) or b"")):
            groups[path.rpartition("/")[0], f"parent revision {parent[1].decode(errors='replace')}"].append(path)
        elif numbered := _NUMBERED.fullmatch(path):
            groups[numbered[1], f"version {numbered[2]}"].append(path)
    return groups
