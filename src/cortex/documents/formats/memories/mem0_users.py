"""Reads the memories of mem0 or OpenMemory separately for each user."""

from collections import defaultdict
from collections.abc import Iterator
from datetime import UTC
from pathlib import Path

from msgspec import structs

from cortex.documents.formats import decoding, files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.items import Entry, Notice, ReadOptions, Skip
from cortex.documents.formats.memories import mem0, openmemory
from cortex.documents.formats.memories.memory_items import build_memory, find_user
from cortex.documents.formats.records.json_records import Record
from cortex.errors import Invalid, TooLarge

# The users of a file can come in any order, so all its entries are held in memory.
USERS_FILE_BYTES_MAX = 256 << 20


def read_by_user(path: Path, form: str, name: str, options: ReadOptions) -> dict[str | None, list[Entry]]:
    """Return the entries of each user id, without fact keys. Notices and all other entries are under None."""
    if path.stat().st_size > USERS_FILE_BYTES_MAX:
        raise TooLarge(f"cannot keep users apart in a file of over {USERS_FILE_BYTES_MAX >> 20} MiB", "split the file")
    groups: dict[str | None, list[Entry]] = defaultdict(list, {None: []})
    if not files.is_sqlite(path):
        codec, remark = decoding.find_encoding(path, options.encoding)
        options = structs.replace(options, encoding=codec)
        if remark:
            groups[None].append(Notice(remark, guessed_codec=codec))
    dates = DateReader(options, zone=UTC if form == "openmemory" else None)
    for record in _read_records(path, form, options):
        user, entry = (None, record) if isinstance(record, Skip) else _build_entry(record, name, dates)
        groups[user].append(entry)
    groups[None] += dates.list_notices()
    return groups


def list_users(path: Path, form: str, options: ReadOptions) -> set[str]:
    """Return a file's user ids. Stop at the second, which shows that it is an application's."""
    users: set[str] = set()
    for record in _read_records(path, form, options):
        if isinstance(record, Record) and (user := find_user(record)) is not None:
            users.add(str(user))
        if len(users) > 1:
            break
    return users


def _read_records(path: Path, form: str, options: ReadOptions) -> Iterator[Record | Skip]:
    if form == "openmemory":
        return openmemory.read_memories(path, options)
    # The empty list of a user without memories has nothing by which to detect its format.
    is_empty = form == "jsonl" and path.stat().st_size > 0 and not any(mem0.read_records(path, options))
    if form != "mem0" and not is_empty:
        raise Invalid(
            f"cannot keep users apart in the format {form}",
            "save mem0's results as JSON, or pass --format mem0; --user-prefix and PostgreSQL take no other files",
        )
    if files.is_sqlite(path):
        raise Invalid(f"cannot keep users apart: {mem0.NO_USERS}", "import the results of mem0's `get_all` as JSON")
    return mem0.read_records(path, options)


def _build_entry(record: Record, name: str, dates: DateReader) -> tuple[str | None, Entry]:
    if record.group == "relations":  # In any other project, it would remain after its user is erased.
        return None, Skip(record.where, "a relation does not say which user it belongs to")
    user = find_user(record)
    if user is None:
        return None, build_memory(record, name, "mem0", dates)
    if type(user) not in {str, int}:
        return None, Skip(record.where, "the user id is neither a string nor an integer")
    return str(user), build_memory(record, name, "mem0", dates, is_for_user=True)
