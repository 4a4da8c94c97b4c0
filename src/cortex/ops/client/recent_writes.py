"""A clone's copies of the facts that it recently wrote to its server, so that a restore there cannot lose them.

Each copy is a file that is named after its fact. Erasing it therefore needs only the id, and no process needs a lock.
"""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import ids
from cortex.base.system import files, private_files
from cortex.memory.model import Fact

COPY_DAYS = 30

_FACTS = "writes"
_IMPORTS = "imports"
_OFFERS = "offers"


class RecentWrite(Struct, frozen=True):
    """A fact as the server acknowledged it, and the ids of the facts that it replaced, directly or not."""

    fact: Fact
    replaces: tuple[str, ...] = ()


class RecentImport(Struct, frozen=True):
    """An import of files that are not followed. The files themselves are its copy."""

    paths: list[str]
    at: str


def keep_write(folder: Path, fact: Fact, replaced: Iterable[str], *, is_durable: bool) -> None:
    """Keep a copy in a server's folder, in place of those of the `replaced` facts. Raises OSError."""
    replaced = list(replaced)
    earlier = filter(None, (read_write(folder, fact_id) for fact_id in (fact.id, *replaced)))
    replaces = tuple(dict.fromkeys([*replaced, *(each for write in earlier for each in write.replaces)]))
    plain = Fact(**{name: getattr(fact, name) for name in Fact.__struct_fields__})  # without its neighbours' text
    _write_file(
        _locate_write(folder, fact.id), msgspec.json.encode(RecentWrite(plain, replaces)), is_durable=is_durable
    )
    remove_writes(folder, replaced)


def keep_offer(folder: Path, fact_id: str, private_id: str) -> None:
    """Keep the id of the private fact that now has a copy's text, so that an erasure can still reach it."""
    _write_file(folder / _OFFERS / Path(fact_id).name, private_id.encode(), is_durable=True)


def map_offers(folder: Path) -> dict[str, str]:
    """Map the server's id of each offered fact to its private id."""
    offers = {}
    for path in (folder / _OFFERS).glob("[!.]*"):
        with suppress(FileNotFoundError):  # another process has just erased this offer
            offers[path.name] = path.read_bytes().decode()
    return offers


def remove_offer(folder: Path, fact_id: str) -> None:
    files.remove_file(folder / _OFFERS / fact_id)


def keep_import(folder: Path, recent: RecentImport) -> None:
    _write_file(folder / _IMPORTS / ids.uuid8("\n".join(recent.paths)), msgspec.json.encode(recent), is_durable=True)


def _write_file(path: Path, content: bytes, *, is_durable: bool) -> None:
    private_files.make_folder(path.parent)
    if is_durable:
        files.replace_atomically(path, content)
        return
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(content)


def read_write(folder: Path, fact_id: str) -> RecentWrite | None:
    try:
        return msgspec.json.decode(_locate_write(folder, fact_id).read_bytes(), type=RecentWrite)
    except FileNotFoundError, msgspec.DecodeError:  # another process is removing or writing it
        return None


def list_write_ids(folder: Path) -> list[str]:
    """List the ids of the copies, the oldest fact first."""
    return sorted(path.stem for path in (folder / _FACTS).glob("*.json"))


def list_writes(folder: Path) -> list[RecentWrite]:
    return list(filter(None, (read_write(folder, fact_id) for fact_id in list_write_ids(folder))))


def list_imports(folder: Path) -> list[RecentImport]:
    imports = []
    for path in sorted((folder / _IMPORTS).glob("[!.]*")):
        with suppress(FileNotFoundError, msgspec.DecodeError):
            imports.append(msgspec.json.decode(path.read_bytes(), type=RecentImport))
    return imports


def remove_writes(folder: Path, fact_ids: Iterable[str]) -> None:
    """Remove copies, and any temporary file that a crash has left of them. Raises OSError."""
    unwanted = {_locate_write(folder, fact_id).name for fact_id in fact_ids}
    if not unwanted:
        return
    for path in (folder / _FACTS).glob("*"):
        if path.name.removeprefix(".").partition(files.UNFINISHED)[0] in unwanted:
            files.remove_file(path)


def remove_expired(folder: Path) -> None:
    """Remove the copies that are older than COPY_DAYS. Raises OSError."""
    oldest = time.time() - COPY_DAYS * 86_400
    for path in (path for kind in (_FACTS, _IMPORTS, _OFFERS) for path in (folder / kind).glob("*")):
        if (status := files.stat_or_none(path)) and status.st_mtime < oldest:
            files.remove_file(path)


def _locate_write(folder: Path, fact_id: str) -> Path:
    return folder / _FACTS / f"{Path(fact_id).name}.json"  # the server chose the id
