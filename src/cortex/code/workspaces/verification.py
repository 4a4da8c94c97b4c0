"""Integrity checks for a workspace's database and index."""

import apsw

from cortex.base.progress import Progress
from cortex.code import work_file
from cortex.code.index import blob_rows
from cortex.code.index.blob_data import PLAIN_TEXT
from cortex.code.index.index_file import DAMAGE
from cortex.db.connect import Tx
from cortex.errors import Corrupt

FINDINGS_MAX = 20

_PROGRESS_BLOBS = 500


def check_work_file(db: Tx, progress: Progress) -> tuple[int, list[str]]:
    """Return the number of contents in a workspace database, and the problems found in it."""
    try:
        problems = _check_structure(db)
        blobs = work_file.list_contents(db)
    except (apsw.CorruptError, apsw.NotADBError, apsw.SQLError) as error:
        return 0, [f"{db.filename}: {error}"]
    for done, blob in enumerate(blobs, 1):
        if done % _PROGRESS_BLOBS == 0:
            progress(done, len(blobs), "contents checked")
        try:
            work_file.read_content(db, blob)
        except Corrupt as error:
            problems.append(error.message)
    return len(blobs), problems[:FINDINGS_MAX]


def check_index(db: Tx, progress: Progress) -> list[str]:
    """Return the problems in an index: in its structure, a blob's parsed data, or the lookup of blobs by name."""
    try:
        with db:
            blobs = list(db.execute("SELECT id FROM blob WHERE language != ? AND skip_reason IS NULL", (PLAIN_TEXT,)))
            named = {blob for (blob,) in db.execute("SELECT rowid FROM name")}
            for done, (blob,) in enumerate(blobs, 1):
                if done % _PROGRESS_BLOBS == 0:
                    progress(done, len(blobs), "blobs checked")
                blob_rows.read_units(db, blob)
                blob_rows.read_form(db, blob)
                if blob not in named:
                    return [f"{db.filename} is missing the name index entry of a file"]
        return _check_structure(db)
    except Corrupt as error:
        return [error.message]
    except DAMAGE as error:
        return [f"{db.filename}: {error}"]


def _check_structure(db: Tx) -> list[str]:
    findings = [text for (text,) in db.execute(f"PRAGMA integrity_check({FINDINGS_MAX})") if text != "ok"]
    findings += sorted(
        {f"a row of {table} refers to a missing row" for table, *_ in db.execute("PRAGMA foreign_key_check")}
    )
    return [f"{db.filename}: {text}" for text in findings]
