"""The template that other tests use in place of the migrations."""

from contextlib import closing
from pathlib import Path

import apsw

from cortex.db.database import Database
from database_template import copy_if_empty


def read_tables(path: Path) -> dict[str, list[object]]:
    with closing(apsw.Connection(str(path))) as connection:
        names = connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0").get
        return {name: list(connection.execute(f"SELECT * FROM {name}")) for name in ["sqlite_schema", *names]}


def list_differing_tables(first: Path, second: Path) -> set[str]:
    """Compare all tables except `migration`, which records when the database was created."""
    others = read_tables(second)
    return {name for name, rows in read_tables(first).items() if rows != others[name]} - {"migration"}


def copy_template(template: bytes, path: Path) -> Path:
    with closing(apsw.Connection(str(path))) as connection:
        copy_if_empty(template, connection, path)
    return path


def test_copies_differ_in_the_same_tables_as_new_databases(database_template: bytes, path: Path) -> None:
    Database.open(path).close()
    first = copy_template(database_template, path.with_name("first.db"))
    second = copy_template(database_template, path.with_name("second.db"))

    assert list_differing_tables(first, second) == list_differing_tables(path, first)


def test_existing_database_is_not_overwritten(database_template: bytes, path: Path) -> None:
    Database.open(path).close()
    before = read_tables(path)

    copy_template(database_template, path)

    assert read_tables(path) == before
