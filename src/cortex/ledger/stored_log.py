"""Read a log's tree and checkpoints from the database. `LogLayout` says where each of the two logs is stored."""

from typing import Any

from msgspec import Struct

from cortex.base import limits
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Corrupt
from cortex.ledger import merkle


class LogLayout(Struct, frozen=True, kw_only=True):
    """The names and tables of one kind of log. `name` appears in exports, `title` and `command` in messages."""

    name: str
    title: str
    command: str
    leaf_table: str
    # The column that orders the leaves, and its value for leaf 0.
    position_column: str
    first_position: int
    node_table: str
    checkpoint_table: str
    checkpoint_number_column: str

    def build_corruption_error(self, message: str) -> Corrupt:
        hint = (
            f"run `cortex {self.command} verify` to see what is missing, then restore a backup with `cortex restore "
            "FROM`"
        )
        return Corrupt(message, hint)


class StoredLog(Struct, frozen=True):
    """One log in one transaction. `scope` is the SQL condition that selects its rows in the layout's tables."""

    tx: Tx
    layout: LogLayout
    scope: str = "TRUE"

    def find_stored_node(self, level: int, index: int) -> object:
        query = f"SELECT hash FROM {self.layout.node_table} WHERE {self.scope} AND level = ? AND idx = ?"
        return query_value(self.tx, query, (level, index))

    def count_stored_nodes(self) -> int:
        return query_integer(self.tx, f"SELECT count(*) FROM {self.layout.node_table} WHERE {self.scope}")

    def read_node(self, level: int, index: int) -> bytes:
        """Return the root of a complete subtree. Below NODE_LEVEL_MIN it is computed from the leaves."""
        layout = self.layout
        if level >= limits.NODE_LEVEL_MIN:
            node = self.find_stored_node(level, index)
            if not isinstance(node, bytes):
                raise layout.build_corruption_error(f"node {index} of level {level} of the {layout.title} is missing")
            return node
        position = layout.position_column
        first = (index << level) + layout.first_position
        rows = self.tx.execute(
            f"SELECT hash FROM {layout.leaf_table} WHERE {self.scope} AND {position} >= ? AND {position} < ?"
            f" ORDER BY {position}",
            (first, first + (1 << level)),
        )
        return merkle.compute_root(row[0] for row in rows)

    def compute_root(self, size: int) -> bytes:
        return merkle.compute_root_at(self.read_node, size)

    def find_last_checkpoint(self) -> tuple[str, int, bytes] | None:
        row: Any = self._select_checkpoints("note, tree_size, tree_root", "DESC LIMIT 1").fetchone()
        return None if row is None else (row[0], row[1], row[2])

    def list_notes(self) -> list[str]:
        return [note for (note,) in self._select_checkpoints("note", "ASC")]

    def count_signed_leaves(self) -> int:
        query = f"SELECT coalesce(max(tree_size), 0) FROM {self.layout.checkpoint_table} WHERE {self.scope}"
        return query_integer(self.tx, query)

    def read_checkpoint_column(self, size: int, column: str) -> Any:
        query = f"SELECT {column} FROM {self.layout.checkpoint_table} WHERE {self.scope} AND tree_size = ?"
        return query_value(self.tx, query, (size,))

    def write_checkpoint_column(self, size: int, column: str, content: str | bytes) -> None:
        query = f"UPDATE {self.layout.checkpoint_table} SET {column} = ? WHERE {self.scope} AND tree_size = ?"
        self.tx.execute(query, (content, size))

    def has_signed_other_root(self, size: int, root: bytes) -> bool:
        query = f"SELECT 1 FROM {self.layout.checkpoint_table} WHERE {self.scope} AND tree_size = ? AND tree_root <> ?"
        return query_value(self.tx, query, (size, root)) is not None

    def _select_checkpoints(self, columns: str, order: str) -> Any:
        table = self.layout.checkpoint_table
        number = self.layout.checkpoint_number_column
        return self.tx.execute(f"SELECT {columns} FROM {table} WHERE {self.scope} ORDER BY {number} {order}")
