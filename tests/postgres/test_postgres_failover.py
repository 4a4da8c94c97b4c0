"""Three hosts send messages with retries, while they are killed and a synchronous standby is promoted."""

import json
import logging
import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

import pytest

import cortex
from child_process import Child
from cortex import verify
from cortex.errors import Unavailable
from cortex.memory.embed.stub import WordEmbedder
from postgres_servers import SIGNING_KEY, make_server, needs_postgres, wait_for_sessions, wait_until
from suites import needs_package

pytestmark = [needs_package("psycopg"), pytest.mark.soak, needs_postgres]

MESSAGES = 10_000
HOSTS = 3
USERS = 20
KILLS = 30
RETRIES_MAX = 50
# Every host sends each of these messages, as if a client had retried too early.
SHARED_EVERY = 31


def open_memory(url):
    return cortex.open(url, signing_key=SIGNING_KEY, embedder=WordEmbedder())


def make_text(number):
    return f"Parcel {number} has arrived"


def report(*words):
    os.write(1, f"{' '.join(map(str, words))}\n".encode())  # One write, so that a kill cannot cut the line.


def call_with_retries(call):
    for _ in range(RETRIES_MAX):
        try:
            return call()
        except Unavailable as error:
            report("unknown" if "outcome unknown" in error.hint else "unavailable")
            time.sleep(0.2)
    return call()


def send_messages(url, numbers):
    logging.disable(logging.WARNING)
    with call_with_retries(partial(open_memory, url)) as memory, ThreadPoolExecutor(2) as threads:

        def send(number):
            message = {"id": str(number), "role": "user", "content": make_text(number)}
            [fact] = call_with_retries(partial(memory.for_user(str(number % USERS)).add, message)).facts
            report("duplicate" if fact.duplicate else "stored", number, fact.id)

        list(threads.map(send, numbers))


class SendingHost:
    """A host and its acknowledgements. After a restart it sends only the messages that it has not acknowledged."""

    def __init__(self, url, index):
        self._url = url
        self._numbers = [number for number in range(MESSAGES) if number % HOSTS == index or number % SHARED_EVERY == 0]
        self.fact_ids = {}
        self.outcomes = Counter()
        self.unexpected_output = []
        self.start()

    def list_remaining(self):
        return [number for number in self._numbers if number not in self.fact_ids]

    def start(self):
        self._process = Child(send_messages, self._url, self.list_remaining())
        self._reader = threading.Thread(target=self._read_output)
        self._reader.start()

    def close(self):
        self._process.kill()
        self._reader.join()
        self._process.wait()

    def _read_output(self):
        for line in self._process.output:
            match line.decode().split():
                case ["stored" | "duplicate" as outcome, number, fact_id]:
                    self.fact_ids[int(number)] = fact_id
                    self.outcomes[outcome] += 1
                case ["unknown" | "unavailable" as outcome]:
                    self.outcomes[outcome] += 1
                case _:
                    self.unexpected_output.append(line.decode())


def wait_for_progress(hosts, remaining):
    def has_progressed():
        assert "".join(line for host in hosts for line in host.unexpected_output) == ""
        return sum(len(host.list_remaining()) for host in hosts) <= remaining

    wait_until(has_progressed)


def fail_over(primary, standby, url):
    """Crash the primary while it has commits that the standby will never receive."""
    standby.stop()
    wait_for_sessions(url, "wait_event = 'SyncRep'", 2)
    primary.stop()
    standby.start()
    standby.run("pg_ctl", "promote", "-D", standby.data)


def check_chain(user, checkpoint, folder):
    assert user.verify(checkpoint.note).findings == []
    (folder / "ledger.json").write_text(json.dumps(user.export_ledger().to_dict()))
    (folder / "trust").write_text(checkpoint.trust)
    subprocess.run([sys.executable, "-I", verify.__file__, "ledger.json", "--trust", "trust"], cwd=folder, check=True)


def test_no_acknowledged_message_is_lost_or_doubled(tmp_path, capsys):
    with make_server() as primary, make_server() as standby, ExitStack() as cleanup:
        primary.initialize()
        primary.start()
        url = primary.create_database().replace(f":{primary.port}/", f":{primary.port},127.0.0.1:{standby.port}/")
        standby.start_as_standby(primary)
        hosts = [cleanup.enter_context(closing(SendingHost(url, index))) for index in range(HOSTS)]
        memory = cleanup.enter_context(open_memory(url))
        users = [memory.for_user(str(number)) for number in range(USERS)]
        for kills_left in range(KILLS, 0, -1):
            wait_for_progress(hosts, MESSAGES * kills_left // KILLS)
            if kills_left == KILLS // 2:
                checkpoints = [user.checkpoint() for user in users]
                fail_over(primary, standby, url)
            victim = random.choice([host for host in hosts if host.list_remaining()])
            victim.close()
            victim.start()
        wait_for_progress(hosts, 0)

        for index, (user, checkpoint) in enumerate(zip(users, checkpoints, strict=True)):
            numbers = range(index, MESSAGES, USERS)
            acknowledged = {
                (make_text(number), host.fact_ids[number])
                for host in hosts
                for number in host.fact_ids.keys() & numbers
            }
            stored = [(fact.content.removeprefix("user: "), fact.id) for fact in user.export(history=True)]
            assert len(stored) == len(numbers)
            assert set(stored) == acknowledged
            check_chain(user, checkpoint, tmp_path)
    outcomes = sum((host.outcomes for host in hosts), Counter())
    with capsys.disabled():
        print(f"\n{MESSAGES} messages, {KILLS} kills and one failover: {dict(outcomes)}")
