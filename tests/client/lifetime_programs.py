"""Programs that fork, exit or get a signal with a memory open. Run as `lifetime_programs.py NAME PATH`."""

import asyncio
import hashlib
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Any

import cortex

CHILDREN = 3
WRITES = 10


def fork(work: Callable[[], object]) -> int:
    """Run `work` in a child that exits normally, so that its exit handlers run."""
    if pid := os.fork():
        return pid
    signal.alarm(120)
    work()
    sys.exit()


def wait_for(pid: int) -> None:
    assert os.waitpid(pid, 0)[1] == 0


def write(memory: Any, name: str) -> None:
    """Store facts, and print the id of each one that was acknowledged."""
    for number in range(WRITES):
        os.write(1, f"{memory.store(f'{name} painted boat {number}').id}\n".encode())
    assert memory.search(f"{name} painted a boat")


def fork_while_busy(path: str) -> None:
    user = cortex.open(path).for_user("ana")
    stop = threading.Event()

    def keep_busy(name: str) -> None:
        while not stop.is_set():
            write(user, f"{name} {os.urandom(3).hex()}")

    threads = [threading.Thread(target=keep_busy, args=(name,)) for name in ("left", "right")]
    user.list_facts()
    for thread in threads:
        thread.start()
    try:
        for number in range(CHILDREN):
            wait_for(fork(partial(write, user, f"child {number}")))
    finally:
        stop.set()
    for thread in threads:
        thread.join()
    write(user, "parent")


def outlive_parent(path: str) -> None:
    """The parent closes while the child has the database open. The child then writes more, and never closes."""
    memory = cortex.open(path)
    user = memory.for_user("ana")
    write(user, "parent")
    has_written = multiprocessing.get_context("fork").Event()
    parent_exit, parent_alive = os.pipe()

    def work() -> None:
        os.close(parent_alive)
        os.chdir("/")
        write(user, "early")
        has_written.set()
        os.read(parent_exit, 1)
        write(user, "late")
        os._exit(0)

    fork(work)
    has_written.wait()
    memory.close()


def fork_from_event_loop(path: str) -> None:
    user = cortex.Cortex(path).for_user("ana")

    async def store(name: str) -> None:
        for fact in await asyncio.gather(*(user.store(f"{name} {number}") for number in range(WRITES))):
            os.write(1, f"{fact.id}\n".encode())

    async def main() -> None:
        await store("before")
        running = asyncio.create_task(store("during"))
        await user.list_facts()
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork"), lambda: asyncio.run(store("child"))) as pool:
            await asyncio.wrap_future(pool.submit(int))
        await running

    asyncio.run(main())


def never_close(path: str) -> None:
    user = cortex.open(path).for_user("ana")
    write(user, "main")

    def outlive_main_thread() -> None:
        threading.main_thread().join()
        write(user, "late")
        user.forget(user.store("a mistake").id)

    threading.Thread(target=outlive_main_thread).start()


def embed_in_children(path: str) -> None:
    memory = cortex.open(path)

    def work(name: str) -> None:
        memory.add([{"role": "user", "content": f"{name} sails to island {number}"} for number in range(WRITES)])
        memory.embed()
        assert "sails" in memory.search(f"a voyage of {name}", mode="semantic")[0].fact.content

    memory.store("The background thread now loads the model")
    while "onnxruntime" not in sys.modules:
        os.sched_yield()
    wait_for(fork(partial(work, "Ana")))
    work("Ben")
    wait_for(fork(partial(work, "Cleo")))
    memory.store("This fact is embedded and linked while the program exits")


def exit_while_embedding(path: str) -> None:
    from cortex.memory.background import worker

    worker.WORKER_STOP_SECONDS = 0
    started = threading.Event()

    class SlowEmbedder:
        name = "slow"

        def embed(self, texts: list[str]) -> list[list[float]]:
            started.set()
            threading.main_thread().join()
            hashlib.pbkdf2_hmac("sha256", b"native", b"code", 1_000_000)
            print("finished")
            return [[1.0] * 8 for _ in texts]

    with cortex.open(path, embedder=SlowEmbedder()) as memory:
        memory.store("a red boat", compare=False)
        started.wait()


def read_after_child(path: str) -> None:
    memory = cortex.open(path)
    for number in range(CHILDREN):
        assert number == len(memory.search("boat")) == len(memory.search("boat"))
        wait_for(fork(partial(memory.store, f"boat {number}", thread=str(number))))
        wait_for(fork(memory.close))


def fork_in_transaction(path: str) -> None:
    from cortex.base.system import forks

    forks.FORK_ATTEMPT_SECONDS = 0.01
    memory = cortex.open(path)
    started = threading.Event()
    finish = threading.Event()
    read = memory._lifetime.open().context.database.read(lambda _: started.set() or finish.wait())
    threading.Thread(target=asyncio.run, args=(read,)).start()
    started.wait()

    def work() -> None:
        try:
            memory.store("child")
        except cortex.Unavailable as error:
            print(error.message)

    child = fork(work)
    finish.set()
    wait_for(child)
    memory.store("parent")


def interrupt(path: str) -> None:
    memory = cortex.open(path, readers=1)
    database = memory._lifetime.open().context.database

    def read_forever(tx: Any) -> None:
        threading.Thread(target=os.kill, args=(os.getpid(), signal.SIGINT)).start()
        tx.execute("WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n").fetchall()

    async def wait_forever() -> None:
        asyncio.get_running_loop().call_soon(os.kill, os.getpid(), signal.SIGINT)
        await asyncio.Event().wait()

    def attempt_both() -> None:
        for work in (partial(database.read, read_forever), wait_forever):
            try:
                memory._run(work)
            except KeyboardInterrupt:
                print(memory.show(memory.store("usable").id).content)

    async def run_cell() -> None:
        attempt_both()

    signal.signal(signal.SIGINT, signal.default_int_handler)
    attempt_both()
    asyncio.new_event_loop().run_until_complete(run_cell())


if __name__ == "__main__":
    signal.alarm(200)
    globals()[sys.argv[1]](sys.argv[2])
