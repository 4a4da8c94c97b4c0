"""Low memory or disk: caches are dropped first, then heavy operations are refused, but never those that free space."""

import mmap
import os
import sys
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from cortex.app import App
from cortex.base.system.process_memory import measure_resident_mb
from cortex.errors import Unavailable
from cortex.memory.ops.facts.write import ForgetFact
from cortex.memory.ops.search.search import SearchFacts
from cortex.memory.runtime import resource_guard
from cortex.memory.runtime.resource_guard import ResourceGuard
from memory_harness import Memory


class Machine:
    """Its memory and its clock."""

    def __init__(self) -> None:
        self.used = 100.0
        self.now = 0.0
        self.emptied = 0

    def room(self, folder: Path, most: int = 200) -> ResourceGuard:
        return ResourceGuard(folder, most, self.shed, resident=lambda: self.used, clock=lambda: self.now)

    def shed(self) -> None:
        self.emptied += 1


def test_caches_are_emptied_before_anything_is_refused(tmp_path: Path) -> None:
    machine = Machine()
    room = machine.room(tmp_path)
    machine.used = 300

    room.check(heavy=True, growing=True)
    machine.now += resource_guard.ROOM_LOOK_SECONDS

    assert machine.emptied == 1
    with pytest.raises(Unavailable, match="200 MB") as refused:
        room.check(heavy=True, growing=True)
    assert refused.value.retry_after_ms == resource_guard.ROOM_RETRY_MS
    room.check(heavy=False, growing=False)


def test_heavy_work_resumes_when_memory_is_available(tmp_path: Path) -> None:
    machine = Machine()
    room = machine.room(tmp_path)
    machine.used = 300
    for _ in range(3):
        room.measure()
    assert room.tight

    machine.used = 150
    machine.now += resource_guard.ROOM_LOOK_SECONDS

    room.check(heavy=True, growing=True)


def test_memory_is_checked_at_most_once_a_second(tmp_path: Path) -> None:
    machine = Machine()
    room = machine.room(tmp_path)
    room.check(heavy=False, growing=False)

    machine.used = 300
    for _ in range(1_000):
        room.check(heavy=False, growing=False)

    assert machine.emptied == 0


def test_nearly_full_disk_refuses_stores_but_allows_forgetting(memory: Memory, monkeypatch: pytest.MonkeyPatch) -> None:
    fact = memory.store("a red boat")
    monkeypatch.setattr(resource_guard, "DISK_FREE_BYTES_MIN", 1 << 60)
    memory.app = App(replace(memory.app.context, resource_guard=Machine().room(memory.path.parent)))

    with pytest.raises(Unavailable, match="free for the database"):
        memory.store("a blue car")

    assert len(memory.call(SearchFacts(query="boat")).hits) == 1
    assert memory.call(ForgetFact(id=fact.id)).revisions == 1


def test_the_memory_of_this_process_is_known_on_linux() -> None:
    used = measure_resident_mb()

    assert used is None or 10 < used < 100_000


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports mapped files")
def test_mapped_files_do_not_count_as_low_memory():
    sheds = []
    limit_mb = int(measure_resident_mb()) + 100
    guard = ResourceGuard(None, limit_mb, lambda: sheds.append(1))

    with ExitStack() as stack:
        library = stack.enter_context(Path(apsw.__file__).open("rb"))
        while measure_resident_mb() < limit_mb + 20:
            stack.enter_context(mmap.mmap(library.fileno(), 0, access=mmap.ACCESS_READ)).find(os.urandom(16))
        guard.measure()

    assert sheds == []
