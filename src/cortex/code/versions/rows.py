"""SQL for the `tree`, `version` and `pin` tables of the workspace database."""

from msgspec.structs import astuple

from cortex.base import times
from cortex.code.trees.tree import Tree
from cortex.code.versions.model import FileVersion, StoredKind, StoredTree
from cortex.db.connect import Tx

_COLUMNS = "path, number, oid, mode, permissions, size, at, author, cause, omitted"
# Matches :path and the paths below it. "0" is the character after "/".
AT_OR_BELOW = "(:path = '' OR path = :path OR (path > :path || '/' AND path < :path || '0'))"


def find_tree(db: Tx, name: str) -> StoredTree | None:
    row = db.execute("SELECT * FROM tree WHERE name = ?", (name,)).get
    return StoredTree(*row) if row else None


def list_trees(db: Tx, kind: StoredKind | None = None) -> list[StoredTree]:
    rows = db.execute("SELECT * FROM tree WHERE kind = coalesce(?, kind) ORDER BY id DESC", (kind,))
    return [StoredTree(*row) for row in rows]


def insert_tree(tx: Tx, name: str, kind: StoredKind, base: str, origin: Tree, author: str | None) -> StoredTree:
    source = (None, None) if kind == "disk" else (str(origin.root or origin.name), origin.revision)
    row = tx.execute(
        "INSERT INTO tree VALUES (NULL, ?1, ?2, ?3, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?9) RETURNING *",
        (name, kind, base, *origin.head, *source, author, times.now()),
    ).get
    return StoredTree(*row)


def delete_tree(tx: Tx, name: str) -> None:
    """Delete a tree and its versions. The next pruning frees the content that no other tree uses."""
    tx.execute("DELETE FROM tree WHERE name = ?", (name,))


def insert_version(tx: Tx, tree: int, version: FileVersion) -> None:
    """Add a version. The caller updates the tree's revision."""
    tx.execute(f"INSERT INTO version (tree, {_COLUMNS}) VALUES (?{', ?' * 10})", (tree, *astuple(version)))


def find_version(db: Tx, tree: int, path: str, number: int | None = None) -> FileVersion | None:
    row = db.execute(
        f"SELECT {_COLUMNS} FROM version WHERE tree = ? AND path = ? AND number = coalesce(?, number)"
        " ORDER BY number DESC LIMIT 1",
        (tree, path, number),
    ).get
    return FileVersion(*row) if row else None


def has_version(db: Tx, path: str, blob: str) -> bool:
    sql = "SELECT 1 FROM version WHERE tree IN (SELECT id FROM tree) AND path = ? AND oid = ? LIMIT 1"
    return bool(db.execute(sql, (path, blob)).get)


def list_file_versions(db: Tx, tree: int, path: str) -> list[FileVersion]:
    """Return the versions of one file, newest first. Unlike `list_versions`, this reads no rows of other paths."""
    rows = db.execute(f"SELECT {_COLUMNS} FROM version WHERE tree = ? AND path = ? ORDER BY number DESC", (tree, path))
    return [FileVersion(*row) for row in rows]


def list_latest(db: Tx, tree: int, path: str = "", at: str | None = None) -> list[FileVersion]:
    """Return the latest version, now or as of `at`, of each changed path at or below `path`."""
    rows = db.execute(
        f"SELECT max(number), {_COLUMNS} FROM version"
        f" WHERE tree = :tree AND {AT_OR_BELOW} AND at <= coalesce(:at, at) GROUP BY path",
        {"tree": tree, "path": path, "at": at},
    )
    return [FileVersion(*row[1:]) for row in rows]


def list_last_deletions(db: Tx, tree: int) -> list[FileVersion]:
    """Return the deletions that have no author and were detected after all other changes to a tree."""
    rows = db.execute(
        f"SELECT {_COLUMNS} FROM version WHERE tree = ?1 AND at >"
        " (SELECT coalesce(max(at), '') FROM version WHERE tree = ?1 AND (oid NOT NULL OR cause != 'seen'))",
        (tree,),
    )
    return [FileVersion(*row) for row in rows]


def list_versions(
    db: Tx, tree: int, path: str, limit: int = -1, *, at: str | None = None, author: str | None = None
) -> list[FileVersion]:
    """Return the versions at or below a path, newest first."""
    rows = db.execute(
        f"SELECT {_COLUMNS} FROM version WHERE tree = :tree AND {AT_OR_BELOW} AND at <= coalesce(:at, at)"
        " AND author IS coalesce(:author, author) ORDER BY id DESC LIMIT :limit",
        {"tree": tree, "path": path, "at": at, "author": author, "limit": limit},
    )
    return [FileVersion(*row) for row in rows]


def set_author(tx: Tx, tree: int, version: FileVersion, author: str, cause: str) -> None:
    tx.execute(
        "UPDATE version SET author = ?, cause = ? WHERE tree = ? AND path = ? AND number = ?",
        (author, cause, tree, version.path, version.version),
    )
