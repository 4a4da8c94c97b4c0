"""A slot hands out its value only when the module that fills it is complete."""

import importlib
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from types import SimpleNamespace

from cortex import parts

SLOW_MODULE = """
from part_signals import is_filled, may_finish, slot

slot.fill(lambda: ANSWER)
is_filled.set()
may_finish.wait(10)
ANSWER = 42
"""


def test_a_second_thread_waits_for_the_import_that_fills_a_slot(tmp_path, monkeypatch):
    slot = parts.PartSlot[Callable[[], int]]("slow_part")
    signals = SimpleNamespace(slot=slot, is_filled=threading.Event(), may_finish=threading.Event())
    (tmp_path / "slow_part.py").write_text(SLOW_MODULE)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "part_signals", signals)
    monkeypatch.setattr(parts, "load_part", lambda _part: importlib.import_module)

    def ask() -> int:
        return slot.require("answer")()

    with ThreadPoolExecutor(2) as threads:
        threads.submit(slot.find)
        assert signals.is_filled.wait(10)
        second = threads.submit(ask)
        wait([second], timeout=0.1)
        signals.may_finish.set()
    del sys.modules["slow_part"]

    assert second.result() == 42
