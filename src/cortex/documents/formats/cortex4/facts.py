"""The `facts` table of a database from CORTEX 4 or its successors, imported as one item per row.

The columns differ between versions, so they are read from the schema. Times without an offset are UTC. A deprecated
fact keeps its `valid_until`. Tombstoned, quarantined and encrypted facts are skipped. The row ID is stored in the
item's meta as `cortex4.id`, because the votes that `votes.py` reads refer to it. The database is opened read-only, and
its content is untrusted.
"""

import hashlib
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal

import apsw
import msgspec

from cortex.base import limits
from cortex.db.idle_file import open_if_idle
from cortex.documents.formats.items import Item, Skip, check_item, sanitize_label, to_utc
from cortex.errors import Corrupt, Invalid, Unavailable

IMPORT_OLD_TABLES_MAX = 1_000
DUPLICATE_IDS_MAX = 1_000

_REQUIRED = frozenset({"id", "content", "fact_type"})
_KEPT = ("id", "confidence", "consensus_score", "tx_id", "tenant_id", "created_at", "updated_at", "hash")
_USED = ("project", "content", "fact_type", "tags", "meta", "metadata", "source", "valid_from", "valid_until")
_FLAGS = ("is_tombstoned", "is_quarantined")
_READ = (*_KEPT, *_USED, *_FLAGS)
_NUMBERS = frozenset({"id", "consensus_score", "tx_id"})
_INFERRED = frozenset({"inferred", "hypothesis", "tentative", "speculative", "c1", "c2"})
_REAL = "WHERE type = 'table' AND rootpage > 0"
_ENCRYPTED = re.compile(r"v\d+_aesgcm:")
_DAY = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_MINUTE = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d", re.ASCII)

# The smallest possible row: its cell pointer, length and row ID.
_ROW_BYTES_MIN = 4

_Row = dict[str, str | None]

# Text is read as bytes, so that the reader can detect and report invalid UTF-8.
Value = int | float | bytes | None


def read(path: Path, name: str) -> Iterator[Item | Skip]:
    connection = open_file(path)
    place_reached = "its schema"
    try:
        columns = list_fact_columns(connection, path)
        duplicates = _find_duplicates(connection, columns)
        fact_rows = read_rows(connection, "facts", columns, bytes_max=limits.CONTENT_BYTES_MAX)
        for number, (largest, values) in enumerate(fact_rows, start=1):
            place_reached = f"row {number}"
            yield _build_item(place_reached, largest, values, name, duplicates.get(number, []))
    except apsw.Error as error:
        raise make_read_error(path, place_reached, error) from None
    finally:
        connection.close()


def _find_duplicates(connection: apsw.Connection, columns: list[str]) -> dict[int, list[int]]:
    """Map each row's position to the IDs of its later duplicates. A row and its duplicates become one fact."""
    first: dict[bytes, int] = {}
    duplicates: dict[int, list[int]] = {}
    with suppress(apsw.Error):  # the main pass reports damage, after yielding the intact rows
        fact_rows = read_rows(connection, "facts", columns, bytes_max=limits.CONTENT_BYTES_MAX)
        for position, (_, values) in enumerate(fact_rows, start=1):
            row = {column: to_text(values.get(column)) for column in _READ}
            if _find_skip_reason(row) is None and isinstance(values["id"], int):
                identity = repr((row["project"], row["content"], row["fact_type"], _parse_validity(row)))
                if (earlier := first.setdefault(hashlib.sha256(identity.encode()).digest()[:16], position)) != position:
                    duplicates.setdefault(earlier, []).append(values["id"])
    return duplicates


def get_original_id(entry: Item | Skip) -> int | float | str | None:
    meta = entry.meta if isinstance(entry, Item) else None
    original = (meta or {}).get("cortex4")
    return original.get("id") if isinstance(original, dict) else None


def open_file(path: Path) -> apsw.Connection:
    """Open the database read-only. The caller must close it."""
    uri = f"{path.absolute().as_uri()}?mode=ro"
    flags = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    try:
        # Avoid creating a write-ahead log next to a database that has none.
        idle = None if Path(f"{path}-wal").exists() else open_if_idle(path)
        connection = idle or apsw.Connection(uri, flags=flags)
    except apsw.Error as error:
        raise make_read_error(path, "its start", error) from None
    connection.set_busy_timeout(limits.BUSY_TIMEOUT_MS)
    connection.config(apsw.SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0)
    connection.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, 1)
    return connection


def make_read_error(path: Path, reached: str, error: apsw.Error) -> Corrupt | Unavailable:
    """Translate an SQLite error. `reached` names the last part of the file that was read."""
    if isinstance(error, apsw.CorruptError | apsw.NotADBError | apsw.SQLError):
        return Corrupt(
            f"{str(path)!r} is damaged after {reached}: {error}", "repair it with `sqlite3 FILE .recover` and try again"
        )
    return Unavailable(
        f"cannot read {str(path)!r} after {reached}: {error}",
        "stop the program that uses the file, or import a copy that is not in use",
    )


def list_fact_columns(connection: apsw.Connection, path: Path) -> list[str]:
    """Return the known columns that `facts` has. Raises Invalid if the table or a required column is missing."""
    existing = set(list_columns(connection, "facts"))
    if not existing >= _REQUIRED:
        table_names = sanitize_label(", ".join(list_tables(connection)[:10])) or "none"
        raise Invalid(
            f"{str(path)!r} is a SQLite file, but not a Cortex 4 database; its tables: {table_names}",
            "export it with the program that made it, and import that",
        )
    return [column for column in _READ if column in existing]


def list_tables(connection: apsw.Connection) -> list[str]:
    """Return the names of ordinary tables. Views and virtual tables are excluded because they can run code."""
    cursor = connection.execute(
        f"SELECT CAST(name AS BLOB) FROM main.sqlite_schema {_REAL} ORDER BY name LIMIT {IMPORT_OLD_TABLES_MAX}"
    )
    return [_decode_name(row[0]) for row in cursor]


def list_columns(connection: apsw.Connection, table: str) -> list[str]:
    """Return the stored columns of an ordinary table, or an empty list if there is no such table."""
    table_row = connection.execute(f"SELECT 1 FROM main.sqlite_schema {_REAL} AND name = ?", (table,))
    if table_row.fetchone() is None:
        return []
    cursor = connection.execute("SELECT CAST(name AS BLOB) FROM pragma_table_info(?, 'main')", (table,))
    return [_decode_name(row[0]) for row in cursor]


def read_rows(
    connection: apsw.Connection, table: str, columns: Sequence[str], *, bytes_max: int, rest: str = ""
) -> Iterator[tuple[int, dict[str, Value]]]:
    """Yield each row with the size of its largest value. Values over `bytes_max` are replaced by None.

    Sizes are checked in SQL so that a huge value is never loaded. `rest` is appended to the query. Raises
    apsw.CorruptError if the rows add up to more than the file size. Otherwise a page cycle would loop forever.
    """
    names = [_quote_identifier(column) for column in columns]
    largest = ", ".join(f"ifnull(octet_length({name}), 0)" for name in names)
    fields = ", ".join(
        f"CASE WHEN typeof({name}) IN ('integer', 'real') THEN {name}"
        f" WHEN octet_length({name}) <= {bytes_max} THEN CAST({name} AS BLOB) END"
        for name in names
    )
    query = f"SELECT max(0, {largest}), {fields} FROM main.{_quote_identifier(table)} NOT INDEXED {rest}"
    pages: Any = connection.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    # Allow twice the file size, because UTF-16 text can grow when converted to UTF-8.
    room = 2 * pages[0]
    for size, *values in connection.execute(query):
        room -= _ROW_BYTES_MIN + sum(len(value) for value in values if isinstance(value, bytes))
        if room < 0:
            raise apsw.CorruptError(f"{table} has more rows than the file has room for")
        yield size, dict(zip(columns, values, strict=True))


def to_text(value: Value) -> str | None:
    """Convert a value to text. Invalid UTF-8 bytes become lone surrogates."""
    if value is None:
        return None
    return value.decode("utf-8", "surrogateescape") if isinstance(value, bytes) else repr(value)


def parse_number(raw: str) -> int | float | str:
    parsed = _parse_json(raw)
    return parsed if isinstance(parsed, int | float) and not isinstance(parsed, bool) else raw


def parse_time(raw: str | None) -> str | None:
    if not raw:
        return None
    raw = raw.strip()
    if _DAY.fullmatch(raw):
        return to_utc(f"{raw}T00:00:00Z")
    if _MINUTE.fullmatch(raw):
        return to_utc(f"{raw}:00Z")
    return to_utc(raw) or to_utc(f"{raw}Z")


def _decode_name(written: bytes | None) -> str:
    # A damaged schema may have names that are not UTF-8. Such names never match the expected ones.
    return (written or b"").decode(errors="replace")


def _quote_identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _build_item(where: str, largest: int, values: dict[str, Value], name: str, duplicate_ids: list[int]) -> Item | Skip:
    row: _Row = dict.fromkeys(_READ)
    row |= {column: to_text(value) for column, value in values.items()}
    if row["id"] is not None:
        where = f"{where}, fact {sanitize_label(row['id'])}"
    if largest > limits.CONTENT_BYTES_MAX:
        return Skip(where, f"a column has {largest} bytes, more than {limits.CONTENT_BYTES_MAX}")
    if (reason := _find_skip_reason(row)) is not None:
        return Skip(where, reason, loss=all(row[flag] in {None, "", "0"} for flag in _FLAGS))
    meta = _build_meta(row)
    valid_from, valid_until = _parse_validity(row)
    if duplicate_ids:
        meta["cortex4"]["duplicate_ids"] = duplicate_ids[:DUPLICATE_IDS_MAX]
    return check_item(
        Item(
            content=row["content"] or "",
            where=where,
            type=row["fact_type"] or "knowledge",
            tags=parse_tags(row["tags"]),
            source=row["source"] or name,
            meta=meta,
            confidence=parse_confidence(row["confidence"]),
            valid_from=valid_from,
            valid_until=valid_until,
            project=row["project"] or None,
        )
    )


def _find_skip_reason(row: _Row) -> str | None:
    for flag in _FLAGS:
        if row[flag] not in {None, "", "0"}:
            return f"the fact is {flag.removeprefix('is_')} in the source database"
    if _ENCRYPTED.match(row["content"] or ""):
        return "its content is encrypted; export it with the program that holds the key"
    if row["valid_until"] and parse_time(row["valid_until"]) is None:
        return f"valid_until {sanitize_label(row['valid_until'][:40])!r} is not a valid time"
    return None


def _parse_validity(row: _Row) -> tuple[str | None, str | None]:
    start = parse_time(row["valid_from"]) or parse_time(row["created_at"])
    end = parse_time(row["valid_until"])
    if end is not None and end == start:
        end = end.replace(".000000Z", ".000001Z")  # the fact was stored and deprecated in the same second
    return start, end


def parse_confidence(written: str | None) -> Literal["stated", "inferred"]:
    return "inferred" if (written or "").lower() in _INFERRED else "stated"


def parse_tags(written: str | None) -> tuple[str, ...]:
    parsed: object = _parse_json(written)
    if parsed is None:
        parsed = (written or "").split(",")
    listed = parsed if isinstance(parsed, list) else []
    return tuple(dict.fromkeys(tag.strip() for tag in listed if isinstance(tag, str) and tag.strip()))


def _build_meta(row: _Row) -> dict[str, Any]:
    meta: dict[str, Any] = {}
    original: dict[str, Any] = {column: row[column] for column in _KEPT if row[column] is not None}
    for column in _NUMBERS & original.keys():
        original[column] = parse_number(original[column])
    for column in ("meta", "metadata"):
        parsed = _parse_json(row[column])
        if isinstance(parsed, dict):
            meta |= parsed
        elif row[column]:
            original[column] = row[column]
    if row["valid_from"] and parse_time(row["valid_from"]) is None:
        original["valid_from"] = row["valid_from"]
    return meta | {"cortex4": original}


def _parse_json(written: str | None) -> object:
    try:
        return msgspec.json.decode((written or "").encode("utf-8", "surrogateescape"))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
