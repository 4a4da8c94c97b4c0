"""Fill new databases from a template, because running all migrations takes longer than most tests.

The template has no signing keys or ledgers: Cortex creates those on first use. Subprocesses still run the migrations.
"""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from unittest import mock

import apsw
import pytest

from cortex.db import database, migrate

# Other folders, such as db, backup and disks, test creation and migration themselves.
FOLDERS = {
    "admin", "cli", "client", "code", "documents", "hooks", "integrations", "ledger", "mcp", "memory", "ops", "promises",
    "server", "sessions", "sync", "trust",
}  # fmt: skip

# The migrations draw these values, which must differ between databases.
_RANDOMIZE = """
UPDATE vector_epoch SET epoch = randomblob(8);
UPDATE answer_lock SET name = randomblob(8), secret = randomblob(32);
"""


@pytest.fixture(scope="session")
def database_template(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    path = tmp_path_factory.mktemp("template") / "empty.db"
    database.Database.open(path).close()
    with closing(apsw.Connection(str(path))) as connection:
        connection.pragma("journal_mode", "delete")  # a database in memory cannot have a write-ahead log
    return path.read_bytes()


@pytest.fixture(autouse=True)
def use_database_template(request: pytest.FixtureRequest) -> Iterator[None]:
    if not any(request.path.is_relative_to(Path(__file__).parent / folder) for folder in FOLDERS):
        yield
        return
    template = request.getfixturevalue("database_template")
    current = migrate.load_migrations()
    prepare_schema = database._prepare_schema

    def prepare_from_template(
        connect: Callable[[], apsw.Connection], path: Path, known: tuple[migrate.Migration, ...], busy_timeout_ms: int
    ) -> Path | None:
        if known == current and path.stat().st_size == 0:
            with closing(connect()) as connection:
                copy_if_empty(template, connection, path)
        return prepare_schema(connect, path, known, busy_timeout_ms)

    with mock.patch.object(database, "_prepare_schema", prepare_from_template):
        yield


def copy_if_empty(template: bytes, connection: apsw.Connection, path: Path) -> None:
    """Copy the template, unless another thread or process has begun to create the database."""
    with closing(apsw.Connection(":memory:")) as source:
        source.deserialize("main", template)
        source.execute(_RANDOMIZE)
        with connection.backup("main", source, "main") as backup:
            backup.step(0)  # takes the write lock
            if path.stat().st_size == 0:
                backup.step()
