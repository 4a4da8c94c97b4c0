"""Sweeps that are killed among writing processes lose no acknowledged row, and damage no index."""

import random
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

import forked
from cortex.db.connect import connect
from cortex.db.database import Database
from cortex.memory.erasure.erasure import Sample, scan

pytestmark = pytest.mark.soak

SOAK_SECONDS = 60
# It leaves deleted text in its pages, so that every sweep has much to overwrite. At the end it checks its rows.
WRITER = """
import pathlib, random, sys, threading
from cortex.db.connect import connect
tx = connect(pathlib.Path(sys.argv[1]), busy_timeout_ms=60_000)
tx.execute("PRAGMA secure_delete = 0; PRAGMA wal_autocheckpoint = 30").fetchall()
first = 1_000 * int(sys.argv[2])
rows = {}
stop = threading.Thread(target=sys.stdin.read)
stop.start()
while stop.is_alive():
    tx.execute("BEGIN IMMEDIATE")
    for row in random.sample(range(first, first + 300), 4):
        assert tx.execute("SELECT text FROM note WHERE rowid = ?", (row,)).get == rows.pop(row, None)
        tx.execute("DELETE FROM note WHERE rowid = ?", (row,))
        if words := random.choice([0, 3, 3, 40, 40, 1_500]):
            rows[row] = " ".join(f"word{random.randrange(200)}" for _ in range(words))
            tx.execute("INSERT INTO note (rowid, text) VALUES (?, ?)", (row, rows[row]))
    tx.execute("INSERT INTO note (note, rank) VALUES ('merge', ?); COMMIT", (random.choice([-2, 2, 2, 2]),))
    stop.join(0.05)
assert rows and dict(tx.execute("SELECT rowid, text FROM note WHERE rowid / 1000 = ?", (first // 1_000,))) == rows
"""
SWEEPER = """
import itertools, os, pathlib, signal, sys
from cortex.db import database, unused_space
unused_space.LOCKED_PAGES_MAX = 40
find_unused = unused_space._find_unused
pages = itertools.count()
def find_or_die(page):
    if next(pages) == int(sys.argv[2]):
        os.kill(os.getpid(), signal.SIGKILL)
    return find_unused(page)
unused_space._find_unused = find_or_die
opened = database.Database.open(pathlib.Path(sys.argv[1]))
while opened.clear_unused_space(30):
    pass
"""


@pytest.mark.skipif(sys.platform == "win32", reason="needs SIGKILL")
def test_killed_sweeps_among_writers(tmp_path: Path) -> None:
    path = tmp_path / "memory.db"
    source = random.Random(1)
    with ExitStack() as stack:
        database = stack.enter_context(closing(Database.open(path)))
        tx = stack.enter_context(closing(connect(path, busy_timeout_ms=60_000)))
        tx.execute("CREATE VIRTUAL TABLE note USING fts5 (text)")
        tx.execute("INSERT INTO note (note, rank) VALUES ('secure-delete', 1)")
        tx.pragma("secure_delete", 0)
        writers = [
            stack.enter_context(forked.Popen([sys.executable, "-c", WRITER, path, number], stdin=subprocess.PIPE))
            for number in "123"
        ]
        deadline = time.monotonic() + SOAK_SECONDS
        while time.monotonic() < deadline:
            tx.execute("INSERT INTO hub_unvouched VALUES ('a moved row qzxjvk'); DELETE FROM hub_unvouched")
            assert forked.call([sys.executable, "-c", SWEEPER, path, str(source.randrange(2_000))]) == -9
            assert database.clear_unused_space(30)
            assert scan(path, [Sample(b"qzxjvk", "text")]) == ()
            database.check_structure()
        for writer in writers:
            writer.communicate()
            assert writer.returncode == 0
        tx.execute("INSERT INTO note (note, rank) VALUES ('integrity-check', 1)")
