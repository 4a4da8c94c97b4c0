"""The export bundle that third parties verify: the exact entries, the checkpoints and a README."""

import csv
import hashlib
import io
import json
import zipfile
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO, Literal

from cortex.base import limits
from cortex.base.formats import LEDGER_FORMAT
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.db.connect import Tx
from cortex.errors import Invalid, Unavailable
from cortex.ledger import chain
from cortex.ledger.stored_log import StoredLog

Format = Literal["directory", "zip", "json", "csv"]

_BLOCK_BYTES = 1 << 20

# The CSV columns of the facts ledger, after `idx`.
_COLUMNS = "kind, subject, project, actor, ts, rev, parent, batch, batch_n, digest, prev, hash"

_README = """This is a Cortex ledger: the entries of one log, and its signed checkpoints.

leaves.jsonl       one entry per line, exactly the bytes that were hashed (RFC 8785, RFC 9162)
checkpoints.jsonl  the signed checkpoints (C2SP signed note), one JSON object per line
format             the name and number of this format

Check it with `python verify.py PATH --trust FILE`. Take verify.py from a copy of Cortex that you trust. It is a single
file that needs only Python 3.9 or later. FILE contains the line `log <key>`, and for a vote ledger also
`genesis <hash>`.
Get these lines from the log's owner, separately from this bundle. The bundle contains no text of facts or vote reasons.
"""


def detect_format(target: Path) -> Format:
    endings: dict[str, Format] = {"": "directory", ".zip": "zip", ".json": "json", ".csv": "csv"}
    if target.suffix.lower() not in endings:
        raise Invalid(
            f"unknown export format {target.suffix}", "use .zip, .json, .csv or no extension, or pass --format"
        )
    return endings[target.suffix.lower()]


@dataclass(frozen=True, slots=True)
class Bundle:
    """A log up to its last checkpoint, ready to export. Its rows are read while the export is written.

    `encode_leaf` turns a row of `leaf_columns` into the hashed bytes. `csv_columns` follow the index of the entry.
    """

    log: StoredLog
    notes: list[str]
    leaf_columns: str
    encode_leaf: Callable[[Any], bytes]
    csv_columns: str
    progress: Progress

    def read_rows(self, columns: str) -> Iterable[Any]:
        log = self.log
        layout = self.log.layout
        query = f"SELECT {columns} FROM {layout.leaf_table} WHERE {log.scope} ORDER BY {layout.position_column} LIMIT ?"
        return log.tx.execute(query, (log.count_signed_leaves(),))

    def read_leaves(self) -> Iterator[bytes]:
        total = self.log.count_signed_leaves()
        for done, row in enumerate(self.read_rows(self.leaf_columns), 1):
            yield self.encode_leaf(row)
            if done % limits.VERIFY_CHUNK_LEAVES == 0 or done == total:
                self.progress(done, total, "entries")


def build_bundle(tx: Tx, state: chain.LogState, progress: Progress) -> Bundle:
    log = chain.open_log(tx, state.id)
    return Bundle(log, log.list_notes(), chain.LEAF_COLUMNS, chain.encode_row, _COLUMNS, progress)


def write(bundle: Bundle, target: Path, form: Format) -> None:
    """Write a bundle to `target` atomically.

    Raises Conflict if `target` exists, and Unavailable if it cannot be written.
    """
    if form == "directory":
        _write_directory(target, bundle)
        return
    with files.create_file(target) as file:
        _WRITERS[form](file, bundle)


def compute_digest(target: Path, form: Format) -> bytes:
    """Return the SHA-256 of an export. For a folder, hash leaves.jsonl followed by checkpoints.jsonl.

    Raises Unavailable if the export cannot be read.
    """
    parts = [target / "leaves.jsonl", target / "checkpoints.jsonl"] if form == "directory" else [target]
    hashed = hashlib.sha256()
    try:
        for part in parts:
            with part.open("rb") as file:
                while block := file.read(_BLOCK_BYTES):
                    hashed.update(block)
    except OSError as error:
        raise Unavailable(f"cannot read {part}: {error.strerror}", "export again to another location") from None
    return hashed.digest()


def _encode_notes(notes: list[Any]) -> Iterator[bytes]:
    for note in notes:
        yield json.dumps({"note": note}, ensure_ascii=False).encode() + b"\n"


def _write_directory(target: Path, bundle: Bundle) -> None:
    with files.create_folder(target) as folder:
        files.write_atomically(folder / "README.md", _README.encode())
        files.write_atomically(folder / "format", f"{LEDGER_FORMAT}\n".encode())
        with files.create_file(folder / "checkpoints.jsonl") as file:
            file.writelines(_encode_notes(bundle.notes))
        with files.create_file(folder / "leaves.jsonl") as file:
            file.writelines(leaf + b"\n" for leaf in bundle.read_leaves())


def _write_zip(file: BinaryIO, bundle: Bundle) -> None:
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("README.md", _README)
        archive.writestr("format", f"{LEDGER_FORMAT}\n")
        archive.writestr("checkpoints.jsonl", b"".join(_encode_notes(bundle.notes)))
        with archive.open("leaves.jsonl", "w", force_zip64=True) as entry:
            for leaf in bundle.read_leaves():
                entry.write(leaf + b"\n")


def _write_json(file: BinaryIO, bundle: Bundle) -> None:
    file.write(f'{{"format":"{LEDGER_FORMAT}","log":"{bundle.log.layout.name}","leaves":['.encode())
    lines = (json.dumps(leaf.decode(), ensure_ascii=False).encode() for leaf in bundle.read_leaves())
    file.writelines((b",\n" if number else b"\n") + line for number, line in enumerate(lines))
    file.write(b'\n],"checkpoints":' + json.dumps(bundle.notes, ensure_ascii=False).encode() + b"}\n")


def _write_csv(file: BinaryIO, bundle: Bundle) -> None:
    text = io.TextIOWrapper(file, encoding="utf-8", newline="")
    writer = csv.writer(text)
    writer.writerow(["idx", *bundle.csv_columns.split(", ")])
    layout = bundle.log.layout
    for row in bundle.read_rows(f"{layout.position_column} - {layout.first_position}, {bundle.csv_columns}"):
        writer.writerow([_format_cell(value) for value in row])
    text.flush()
    text.detach()


_WRITERS: dict[Format, Callable[[BinaryIO, Bundle], None]] = {
    "zip": _write_zip,
    "json": _write_json,
    "csv": _write_csv,
}


def _format_cell(value: object) -> object:
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, str) and value[:1] in {"=", "+", "-", "@", "\t"}:
        return f"'{value}"
    return value
