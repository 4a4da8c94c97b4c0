"""The SQLite file of an earlier Cortex, version 4 and its successors: table `facts`, one item a row.

Columns came and went between its versions, so they are read from the table. Times without an offset were UTC there. A
deprecated fact keeps its `valid_until`; a tombstoned, quarantined or encrypted one is skipped. The row's id stays in
the item's meta as `cortex4.id`: `votes.py` reads the tables `agents`, `consensus_votes` and `consensus_votes_v2`, whose
votes name it, and `hash_chains.py` checks the chained tables. The file is opened read-only, and nothing in it is
trusted.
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
from cortex.errors import Corrupt, Invalid, Unavailable
from cortex.importers.items import Item, Skip, check_item, place_name, to_utc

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

# A row's place on its page, its length and its number.
_ROW_BYTES_MIN = 4

_Row = dict[str, str | None]

# Text and bytes are bytes here, so that text which is not UTF-8 is found by whoever reads it.
Value = int | float | bytes | None


def read(path: Path, name: str) -> Iterator[Item | Skip]:
    """One item a row in the order of the file."""
    connection = open_file(path)
    place_reached = "its schema"
    try:
        columns = fact_columns(connection, path)
        duplicates = _find_duplicates(connection, columns)
        found = rows(connection, "facts", columns, bytes_max=limits.CONTENT_BYTES_MAX)
        for number, (largest, values) in enumerate(found, start=1):
            place_reached = f"row {number}"
            yield _row_item(place_reached, largest, values, name, duplicates.get(number, []))
    except apsw.Error as error:
        raise fault(path, place_reached, error) from None
    finally:
        connection.close()


def _find_duplicates(connection: apsw.Connection, columns: list[str]) -> dict[int, list[int]]:
    """By the position of a row, the ids of later rows that say the same. They become one fact with all their ids."""
    first: dict[bytes, int] = {}
    duplicates: dict[int, list[int]] = {}
    with suppress(apsw.Error):  # the pass that reads the items reports damage, after the rows before it
        found = rows(connection, "facts", columns, bytes_max=limits.CONTENT_BYTES_MAX)
        for position, (_, values) in enumerate(found, start=1):
            row = {column: text(values.get(column)) for column in _READ}
            if _refusal(row) is None and isinstance(values["id"], int):
                said = repr((row["project"], row["content"], row["fact_type"], _validity(row)))
                if (earlier := first.setdefault(hashlib.sha256(said.encode()).digest()[:16], position)) != position:
                    duplicates.setdefault(earlier, []).append(values["id"])
    return duplicates


def id_of(entry: Item | Skip) -> int | float | str | None:
    """The id that an entry's row had, None where that is not known."""
    meta = entry.meta if isinstance(entry, Item) else None
    kept = (meta or {}).get("cortex4")
    return kept.get("id") if isinstance(kept, dict) else None


def open_file(path: Path) -> apsw.Connection:
    """The file, to read from only. The caller closes it."""
    uri, flags = f"{path.absolute().as_uri()}?mode=ro", apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    try:
        # Where no program has its write-ahead log open, none is created beside it.
        idle = None if Path(f"{path}-wal").exists() else open_if_idle(path)
        connection = idle or apsw.Connection(uri, flags=flags)
    except apsw.Error as error:
        raise fault(path, "its start", error) from None
    connection.set_busy_timeout(limits.BUSY_TIMEOUT_MS)
    connection.config(apsw.SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0)
    connection.config(apsw.SQLITE_DBCONFIG_DEFENSIVE, 1)
    return connection


def fault(path: Path, reached: str, error: apsw.Error) -> Corrupt | Unavailable:
    """What an error of SQLite says about the file."""
    if isinstance(error, apsw.CorruptError | apsw.NotADBError | apsw.SQLError):
        return Corrupt(
            f"{str(path)!r} is damaged after {reached}: {error}", "repair it with `sqlite3 FILE .recover` and try again"
        )
    return Unavailable(
        f"{str(path)!r} could not be read after {reached}: {error}",
        "stop what uses the file, or import a copy that it has closed",
    )


def fact_columns(connection: apsw.Connection, path: Path) -> list[str]:
    """The columns of `facts` that are read. Raises Invalid for a file without such a table."""
    there = set(columns_of(connection, "facts"))
    if not there >= _REQUIRED:
        found = place_name(", ".join(tables(connection)[:10])) or "none"
        raise Invalid(
            f"{str(path)!r} is a SQLite file, but not of Cortex 4; its tables: {found}",
            "export it with the program that made it, and import that",
        )
    return [column for column in _READ if column in there]


def tables(connection: apsw.Connection) -> list[str]:
    """The names of its real tables. A root page tells them from views and virtual tables, which could run anything."""
    found = connection.execute(
        f"SELECT CAST(name AS BLOB) FROM main.sqlite_schema {_REAL} ORDER BY name LIMIT {IMPORT_OLD_TABLES_MAX}"
    )
    return [_name(row[0]) for row in found]


def columns_of(connection: apsw.Connection, table: str) -> list[str]:
    """The columns of a real table that are stored in it, none where there is no such table."""
    there = connection.execute(f"SELECT 1 FROM main.sqlite_schema {_REAL} AND name = ?", (table,))
    if there.fetchone() is None:
        return []
    found = connection.execute("SELECT CAST(name AS BLOB) FROM pragma_table_info(?, 'main')", (table,))
    return [_name(row[0]) for row in found]


def rows(
    connection: apsw.Connection, table: str, columns: Sequence[str], *, bytes_max: int, rest: str = ""
) -> Iterator[tuple[int, dict[str, Value]]]:
    """The size of the largest value of each row, and its values; None for one of more than `bytes_max`.

    They are asked for their size first, so that none fills the memory. `rest` is what follows the table in the query.
    Raises apsw.CorruptError for more than the file has room for: pages that lead to each other hold rows without end.
    """
    names = [_quoted(column) for column in columns]
    largest = ", ".join(f"ifnull(octet_length({name}), 0)" for name in names)
    fields = ", ".join(
        f"CASE WHEN typeof({name}) IN ('integer', 'real') THEN {name}"
        f" WHEN octet_length({name}) <= {bytes_max} THEN CAST({name} AS BLOB) END"
        for name in names
    )
    query = f"SELECT max(0, {largest}), {fields} FROM main.{_quoted(table)} NOT INDEXED {rest}"
    pages: Any = connection.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    # Twice its size, since text in UTF-16 may be longer here.
    room = 2 * pages[0]
    for size, *values in connection.execute(query):
        room -= _ROW_BYTES_MIN + sum(len(value) for value in values if isinstance(value, bytes))
        if room < 0:
            raise apsw.CorruptError(f"{table} has more rows than the file has room for")
        yield size, dict(zip(columns, values, strict=True))


def text(value: Value) -> str | None:
    """A value as text. Bytes that are not UTF-8 become lone surrogates."""
    if value is None:
        return None
    return value.decode("utf-8", "surrogateescape") if isinstance(value, bytes) else repr(value)


def number(written: str) -> int | float | str:
    """An id as the items' meta has it: a number where it is one."""
    found = _json(written)
    return found if isinstance(found, int | float) and not isinstance(found, bool) else written


def instant(written: str | None) -> str | None:
    """The stored form of a time as it was written there, None for anything else."""
    if not written:
        return None
    written = written.strip()
    if _DAY.fullmatch(written):
        return to_utc(f"{written}T00:00:00Z")
    if _MINUTE.fullmatch(written):
        return to_utc(f"{written}:00Z")
    return to_utc(written) or to_utc(f"{written}Z")


def _name(written: bytes | None) -> str:
    # Names in a damaged schema need not be UTF-8, and such a one is none of those that are asked for.
    return (written or b"").decode(errors="replace")


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _row_item(where: str, largest: int, values: dict[str, Value], name: str, duplicate_ids: list[int]) -> Item | Skip:
    row: _Row = dict.fromkeys(_READ)
    row |= {column: text(value) for column, value in values.items()}
    if row["id"] is not None:
        where = f"{where}, fact {place_name(row['id'])}"
    if largest > limits.CONTENT_BYTES_MAX:
        return Skip(where, f"a column has {largest} bytes, more than {limits.CONTENT_BYTES_MAX}")
    if (reason := _refusal(row)) is not None:
        return Skip(where, reason, loss=all(row[flag] in {None, "", "0"} for flag in _FLAGS))
    meta, (valid_from, valid_until) = _meta(row), _validity(row)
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


def _refusal(row: _Row) -> str | None:
    for flag in _FLAGS:
        if row[flag] not in {None, "", "0"}:
            return f"it is {flag.removeprefix('is_')} there"
    if _ENCRYPTED.match(row["content"] or ""):
        return "its content is encrypted; export it with the program that holds the key"
    if row["valid_until"] and instant(row["valid_until"]) is None:
        return f"its end {place_name(row['valid_until'][:40])!r} is not a time"
    return None


def _validity(row: _Row) -> tuple[str | None, str | None]:
    start, end = instant(row["valid_from"]) or instant(row["created_at"]), instant(row["valid_until"])
    if end is not None and end == start:
        end = end.replace(".000000Z", ".000001Z")  # stored and deprecated within one second
    return start, end


def parse_confidence(written: str | None) -> Literal["stated", "inferred"]:
    """Today's confidence for one of the many that there were."""
    return "inferred" if (written or "").lower() in _INFERRED else "stated"


def parse_tags(written: str | None) -> tuple[str, ...]:
    """JSON in the versions we know; a list with commas was accepted by hand."""
    found: object = _json(written)
    if found is None:
        found = (written or "").split(",")
    listed = found if isinstance(found, list) else []
    return tuple(dict.fromkeys(tag.strip() for tag in listed if isinstance(tag, str) and tag.strip()))


def _meta(row: _Row) -> dict[str, Any]:
    meta: dict[str, Any] = {}
    kept: dict[str, Any] = {column: row[column] for column in _KEPT if row[column] is not None}
    for column in _NUMBERS & kept.keys():
        kept[column] = number(kept[column])
    for column in ("meta", "metadata"):
        found = _json(row[column])
        if isinstance(found, dict):
            meta |= found
        elif row[column]:
            kept[column] = row[column]
    if row["valid_from"] and instant(row["valid_from"]) is None:
        kept["valid_from"] = row["valid_from"]
    return meta | {"cortex4": kept}


def _json(written: str | None) -> object:
    try:
        return msgspec.json.decode((written or "").encode("utf-8", "surrogateescape"))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
