"""The gate against two migrations with one version, which are different files and so never meet in a merge."""

import re
from collections import defaultdict

from cortex.code.merging.decisions import MergeDecisions
from cortex.code.merging.drafts import read_available
from cortex.code.trees.tree import Tree
from cortex.merge.versions import Three

_NUMBERED = re.compile(r"(.*/|)[Vv]?0*(\d+(?:[._]\d+)*)[-_.][^/]+(?:/(?:migration|up|down)\.\w+)?")
_MIGRATIONS = re.compile(
    r"(?i)migrat|alembic|flyway|liquibase|changelog|evolutions|schema|upgrade|\.sql$|/\d{4}_\w+\.py$"
)
_PARENT = re.compile(rb"^down_revision\b[^=\n]*= *[\"']([^\"'\n]+)", re.MULTILINE)


def check_migrations(trees: Three[Tree], merged: Tree, decisions: MergeDecisions) -> None:
    """Add a conflict for each version, or parent revision, that a new migration of each side has."""
    ours = _group_new_migrations(trees.ours, trees.base, trees.theirs, merged)
    theirs = _group_new_migrations(trees.theirs, trees.base, trees.ours, merged)
    for folder, version in sorted(ours.keys() & theirs.keys()):
        first, second = min(ours[folder, version]), min(theirs[folder, version])
        reason = f"ours added {first} and theirs {second}, and both have the {version}; renumber one of them"
        decisions.decide(second, "duplicate", reason, (first, second), choices=("accept",))


def _group_new_migrations(side: Tree, base: Tree, other: Tree, merged: Tree) -> dict[tuple[str, str], list[str]]:
    groups = defaultdict(list)
    for path in side.files.keys() - base.files.keys() - other.files.keys():
        if path not in merged.files or not _MIGRATIONS.search(f"/{path}"):
            continue
        if path.endswith(".py") and (parent := _PARENT.search(read_available(side, path) or b"")):
            groups[path.rpartition("/")[0], f"parent revision {parent[1].decode(errors='replace')}"].append(path)
        elif numbered := _NUMBERED.fullmatch(path):
            groups[numbered[1], f"version {numbered[2]}"].append(path)
    return groups
