"""A witness as a process: what it refuses, what it survives, and that it never cosigns two histories."""

import hashlib
import os
import random
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path

import apsw
import pytest
from witness_child import serve_witness

from child_process import Child
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.ledger import checkpoint
from cortex.trust.witnesses import client, cosignature
from cortex.trust.witnesses.client import WitnessTarget
from growing_log import ORIGIN, GrowingLog

pytestmark = pytest.mark.skipif(os.name == "nt", reason="needs signals")

LOG = GrowingLog()
FORK = GrowingLog(forked_at=4)
SEED = 20_261_121


class Place:
    """A folder with a state file and the logs a witness knows, and the processes that serve it."""

    def __init__(self, folder: Path) -> None:
        self.state = folder / "witness.db"
        self.logs = folder / "logs"
        self.logs.write_text(f"log {LOG.signer.vkey}\n")
        self._processes: list[Child] = []

    def start_process(self, name: str = "witness.example", **bounds: int) -> Child:
        self._processes.append(Child(serve_witness, self.state, self.logs, name, bounds))
        return self._processes[-1]

    def start_server(self, **bounds: int) -> tuple[Child, WitnessTarget]:
        process = self.start_process(**bounds)
        return process, client.parse_target(process.output.readline().decode().strip())

    def read_startup_error(self, *, name: str = "witness.example") -> str:
        code, said = self.start_process(name).wait()
        assert code == 1
        return said

    def read_sizes(self) -> list[tuple[str, int]]:
        connection = apsw.Connection(str(self.state))
        rows = connection.execute("SELECT origin, size FROM witnessed").fetchall()
        connection.close()
        return rows

    def end(self) -> None:
        for process in self._processes:
            process.kill()
            if not process.output.closed:
                process.wait()


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    """Where a witness keeps its things."""
    made = Place(tmp_path)
    yield made
    made.end()


def stop_process(process: Child, how: signal.Signals = signal.SIGTERM) -> tuple[int | None, str]:
    process.kill(how)
    return process.wait()


def submit_checkpoint(target: WitnessTarget, size: int, log: GrowingLog = LOG) -> int:
    """The time of the cosignature."""
    note = log.note(size)
    given = client.submit(target, note, log.proof_to(size))
    return cosignature.verify_cosignature(cosignature.add_lines(note, given.lines), target.vkey or "")


def request(target: WitnessTarget, body: bytes, path: str = "/add-checkpoint") -> tuple[int, str | None, bytes]:
    connection = HTTPConnection(target.place.removeprefix("http://"), timeout=60)
    connection.request("POST", path, body)
    answer = connection.getresponse()
    found = answer.status, answer.getheader("Content-Type"), answer.read()
    connection.close()
    return found


def encode_submission(old: int, size: int, log: GrowingLog = LOG, *, proof: list[bytes] | None = None) -> bytes:
    made = log.proof(old, size) if proof is None and 0 < old < size else proof or []
    lines = "".join(f"{checkpoint.encode_base64(found)}\n" for found in made)
    return f"old {old}\n{lines}\n{log.note(size)}".encode()


def raw(target: WitnessTarget, sent: bytes) -> bytes:
    """Everything that is answered to some bytes until the witness hangs up."""
    host, port = target.place.removeprefix("http://").split(":")
    parts = []
    with socket.create_connection((host, int(port)), timeout=60) as connection:
        with suppress(OSError):
            connection.sendall(sent)
        with suppress(ConnectionResetError):
            while part := connection.recv(1 << 16):
                parts.append(part)
    return b"".join(parts)


def test_a_log_that_grows_is_cosigned_and_stays_known_after_a_restart(place: Place) -> None:
    process, target = place.start_server()
    times = [submit_checkpoint(target, size) for size in (0, 1, 3, 3, 8)]
    assert stop_process(process) == (0, "")

    process, again = place.start_server()
    times.append(submit_checkpoint(again, 12))

    assert target.vkey == again.vkey
    assert sorted(times) == times
    assert place.read_sizes() == [(ORIGIN, 12)]
    modes = {path.name: path.stat().st_mode & 0o777 for path in place.state.parent.glob("witness.db*")}
    assert modes == {"witness.db": 0o600, "witness.db.key": 0o600, "witness.db.mount-lock": 0o600}
    assert stop_process(process, signal.SIGINT) == (0, "")


def test_public_key_is_served_to_anyone(place: Place) -> None:
    _, target = place.start_server()
    connection = HTTPConnection(target.place.removeprefix("http://"), timeout=60)
    for path in ("/", "/vkey"):
        connection.request("GET", path)
        answer = connection.getresponse()
        assert answer.status == 200
        assert answer.read() == f"{target.vkey}\n".encode()
    connection.request("GET", "/else")
    assert connection.getresponse().status == 404
    connection.close()


@pytest.mark.quick
def test_split_view_and_rewritten_history_are_refused(place: Place) -> None:
    process, target = place.start_server()
    submit_checkpoint(target, 8)

    for size, code in ((8, "SPLIT_VIEW"), (5, "ROLLBACK"), (11, "HISTORY_REWRITTEN")):
        with pytest.raises(Conflict, match=code):
            submit_checkpoint(target, size, FORK)

    assert place.read_sizes() == [(ORIGIN, 8)]
    submit_checkpoint(target, 9)
    code, said = stop_process(process)
    assert code == 0
    assert said.count("SPLIT_VIEW") == 1
    assert ascii(FORK.note(8)) in said


def test_refusals_use_the_protocols_status_codes(place: Place) -> None:
    _, target = place.start_server()
    submit_checkpoint(target, 5)
    text = "text/plain; charset=utf-8"
    size = "text/x.tlog.size"
    stranger = GrowingLog("stranger")
    impostor = GrowingLog(seed=b"\x09" * 32)
    empty = checkpoint.sign(checkpoint.Checkpoint(ORIGIN, 0, b"\x01" * 32), LOG.signer)

    assert request(target, encode_submission(0, 3, stranger))[:2] == (404, text)
    assert request(target, encode_submission(5, 8, impostor))[:2] == (403, text)
    assert request(target, encode_submission(9, 8))[:2] == (400, text)
    assert request(target, encode_submission(0, 8)) == (409, size, b"5\n")
    assert request(target, encode_submission(4, 8)) == (409, size, b"5\n")
    assert request(target, encode_submission(7, 8)) == (409, size, b"5\n")
    assert request(target, encode_submission(5, 5, FORK))[0] == 422
    assert request(target, f"old 0\n\n{empty}".encode()) == (409, size, b"5\n")
    assert request(target, encode_submission(5, 8, proof=[b"\0" * 32]))[:2] == (422, text)
    assert request(target, encode_submission(5, 8, proof=LOG.proof(4, 8)))[:2] == (422, text)
    assert request(target, encode_submission(5, 5, proof=[b"\0" * 32]))[:2] == (422, text)
    assert request(target, encode_submission(5, 8, FORK))[:2] == (422, text)
    assert request(target, encode_submission(5, 8), "/add-checkpoints")[:2] == (404, text)
    assert place.read_sizes() == [(ORIGIN, 5)]
    assert request(target, encode_submission(5, 8))[0] == 200


def test_first_checkpoint_needs_no_proof_and_the_empty_root_is_fixed(place: Place) -> None:
    _, target = place.start_server()
    empty = checkpoint.sign(checkpoint.Checkpoint(ORIGIN, 0, b"\x01" * 32), LOG.signer)

    assert request(target, f"old 0\n\n{empty}".encode())[0] == 422
    assert request(target, encode_submission(0, 3, proof=[b"\0" * 32]))[0] == 422
    assert request(target, encode_submission(2, 3))[::2] == (409, b"0\n")
    assert place.read_sizes() == []
    assert request(target, encode_submission(0, 0))[0] == 200
    assert request(target, encode_submission(0, 3))[0] == 200


NOTE = LOG.note(8).encode()


@pytest.mark.parametrize(
    "body",
    [
        b"", b"\n", b"old 0", b"old 0\n", b"old 0\n\n", b"old 0\n" + NOTE, b"old 00\n\n" + NOTE, b"old -1\n\n" + NOTE,
        b"old +1\n\n" + NOTE, b"old  0\n\n" + NOTE, b"old 0 \n\n" + NOTE, b"old 0\r\n\r\n" + NOTE, b"new 0\n\n" + NOTE,
        b"old \xd9\xa1\n\n" + NOTE, b"old 0\nAA==\n\n" + NOTE, b"old 0\n" + b"A" * 42 + b"B=\n\n" + NOTE,
        b"old 0\n" + (b"A" * 43 + b"=\n") * 64 + b"\n" + NOTE, b"old 99999999999999999999\n\n" + NOTE,
        b"old 0\n\n" + NOTE[:-1], b"old 0\n\n" + NOTE + b"x", b"old 0\n\n\n" + NOTE, b"\xff" * 100,
        b"old 0\n\nany text\n\n" + NOTE.split(b"\n\n")[1], b"old 0\n\n" + NOTE + NOTE,
    ],
)  # fmt: skip
def test_a_junk_request_is_a_bad_request(junk_witness: WitnessTarget, body: bytes) -> None:
    assert request(junk_witness, body)[0] == 400


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"junk\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\n\r\n", b"411"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n", b"400"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nTransfer-Encoding: chunked\r\n\r\n", b"411"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: " + b"0" * 5_000 + b"163841\r\n\r\n", b"413"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxy", b"400"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: -1\r\n\r\n", b"400"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: \xd9\xa1\r\n\r\n", b"400"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 163841\r\n\r\n", b"413"),
        (b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 99999999999999999999\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\nHost: w\r\nContent-Length: 3\r\n\r\nabc", b"400"),
        (b"PUT / HTTP/1.1\r\nHost: w\r\n\r\n", b"501"),
        (b"GET / HTTP/1.1\r\nHost: w\r\n" + b"X: y\r\n" * 90 + b"Z: " + b"z" * 17_000 + b"\r\n\r\n", b"431"),
        (b"GET /" + b"x" * 17_000 + b" HTTP/1.1\r\nHost: w\r\n\r\n", b"431"),
        (b"GET / HTTP/1.1\r\nHost: w\r\n" + b"X: y\r\n" * 200 + b"\r\n", b"431"),
    ],
)  # fmt: skip
def test_malformed_http_is_refused_and_disconnected(junk_witness: WitnessTarget, sent: bytes, status: bytes) -> None:
    answered = raw(junk_witness, sent)

    # Where more was sent than is read, the system may throw the answer away with the connection.
    assert status in answered or (not answered and len(sent) > 16_000)


@pytest.fixture(scope="module")
def junk_witness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WitnessTarget]:
    """One witness for all junk, which must cosign as ever when that is over, and must have said nothing."""
    place = Place(tmp_path_factory.mktemp("junk"))
    process, target = place.start_server()
    yield target
    submit_checkpoint(target, 8)
    assert stop_process(process) == (0, "")
    place.end()


def test_slow_and_idle_clients_are_dropped_while_others_are_served(place: Place) -> None:
    _, target = place.start_server(WITNESS_CONNECTION_SECONDS=6, WITNESS_CONNECTIONS_MAX=4)
    host, port = target.place.removeprefix("http://").split(":")
    slow = [socket.create_connection((host, int(port)), timeout=60) for _ in range(3)]
    for connection in slow:
        connection.sendall(b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 1000\r\n\r\nold")

    submit_checkpoint(target, 5)

    for connection in slow:
        assert connection.recv(1) == b""
        connection.close()


@pytest.mark.parametrize(
    "begun",
    [
        b"GET /",
        b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nX",
        b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 60000\r\n\r\n",
    ],
)
def test_slow_request_times_out_before_its_connection(place: Place, begun: bytes) -> None:
    _, target = place.start_server(WITNESS_REQUEST_SECONDS=1, WITNESS_CONNECTION_SECONDS=600)
    host, port = target.place.removeprefix("http://").split(":")

    with socket.create_connection((host, int(port)), timeout=0.05) as slow:
        slow.sendall(b"GET / HTTP/1.1\r\nHost: w\r\n\r\n")
        answered = False
        try:
            slow.sendall(begun)
            while part := poll_socket(slow):
                answered = answered or b"200 OK" in part
                slow.sendall(b"x")
        except OSError:
            pass  # the witness has gone

    assert answered
    submit_checkpoint(target, 5)


def poll_socket(connection: socket.socket) -> bytes:
    """What came, something where nothing came yet, nothing after the end."""
    try:
        return connection.recv(1 << 16)
    except TimeoutError:
        return b"nothing yet"


def test_more_connections_than_the_limit_are_refused(place: Place) -> None:
    process, target = place.start_server(WITNESS_CONNECTIONS_MAX=2, WITNESS_CONNECTION_SECONDS=600)
    host, port = target.place.removeprefix("http://").split(":")
    holding = [HTTPConnection(host, int(port), timeout=60) for _ in range(2)]
    for connection in holding:
        connection.request("GET", "/")
        assert connection.getresponse().status == 200

    assert b"503" in raw(target, b"")
    # Idle connections do not keep it from stopping.
    assert stop_process(process) == (0, "")
    for connection in holding:
        connection.close()


def test_an_incomplete_request_does_not_delay_the_stop(place: Place) -> None:
    process, target = place.start_server(WITNESS_REQUEST_SECONDS=600, WITNESS_CONNECTION_SECONDS=600)
    host, port = target.place.removeprefix("http://").split(":")

    with socket.create_connection((host, int(port)), timeout=60) as slow:
        slow.sendall(b"POST /add-checkpoint HTTP/1.1\r\nHost: w\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n")
        assert b"100 Continue" in slow.recv(100)

        # uvicorn would log an error if it had to cancel the request.
        assert stop_process(process) == (0, "")


def test_the_trust_file_is_read_again_when_it_changes(place: Place) -> None:
    process, target = place.start_server()
    other = GrowingLog("other")
    rotated = GrowingLog(seed=b"\x03" * 32)
    assert request(target, encode_submission(0, 1, other))[0] == 404

    place.logs.write_text(f"# both\nlog {LOG.signer.vkey}\nlog {rotated.signer.vkey}\nlog {other.signer.vkey}\n")
    assert request(target, encode_submission(0, 1, other))[0] == 200
    assert request(target, encode_submission(0, 1))[0] == 200
    assert request(target, encode_submission(1, 2, rotated))[0] == 200

    for broken in ("log junk\n", "log \udcff"):
        place.logs.write_bytes(broken.encode(errors="surrogateescape"))
        assert [request(target, encode_submission(2, 3))[0] for _ in range(2)] == [503, 503]
    place.logs.unlink()
    assert request(target, encode_submission(2, 3))[0] == 503

    place.logs.write_text(f"log {rotated.signer.vkey}\n")
    assert request(target, encode_submission(2, 3))[0] == 403
    assert request(target, encode_submission(2, 3, rotated))[0] == 200
    code, said = stop_process(process)
    assert code == 0
    assert said.count("cannot use the trust file") == 3


def test_witness_without_its_state_or_key_does_not_start(place: Place) -> None:
    process, target = place.start_server()
    submit_checkpoint(target, 5)
    stop_process(process)
    key = place.state.with_name("witness.db.key")
    state_bytes = place.state.read_bytes()
    key_bytes = key.read_bytes()

    place.state.unlink()
    assert "the witness state" in (said := place.read_startup_error())
    assert "is missing, but its key exists" in said
    place.state.touch()
    assert "is missing, but its key exists" in place.read_startup_error()
    place.state.write_bytes(state_bytes)
    key.unlink()
    assert "exists, but its key" in place.read_startup_error()
    assert not key.exists()
    key.write_text("junk")
    assert "is not a valid witness key" in place.read_startup_error()
    key.write_bytes(key_bytes)
    assert "is the state of" in place.read_startup_error(name="another.example")
    process, again = place.start_server()
    assert target.vkey == again.vkey


def test_unrelated_files_are_not_overwritten(place: Place) -> None:
    connection = apsw.Connection(str(place.state))
    connection.execute("CREATE TABLE mine (x)")
    connection.close()
    assert "is not a witness state" in place.read_startup_error()
    place.state.write_bytes(b"text" * 1_000)
    assert "not an SQLite file" in place.read_startup_error()
    place.state.unlink()
    place.logs.write_text("log junk")
    assert "line 1" in place.read_startup_error()


def _all_at_once(targets: list[WitnessTarget], sizes: list[int], logs: list[GrowingLog]) -> list[tuple[int, int, bool]]:
    """Size, time and whether it was the fork, of what was cosigned."""

    def attempt(number: int) -> tuple[int, int, bool] | None:
        log = logs[number % len(logs)]
        try:
            return sizes[number], submit_checkpoint(targets[number % len(targets)], sizes[number], log), log is FORK
        except CortexError:
            return None

    with ThreadPoolExecutor(8) as pool:
        return [done for done in pool.map(attempt, range(len(sizes))) if done is not None]


def test_two_processes_on_one_state_cosign_one_history(place: Place) -> None:
    first = place.start_process()
    second = place.start_process()
    targets = [client.parse_target(process.output.readline().decode().strip()) for process in (first, second)]
    assert targets[0].vkey == targets[1].vkey
    chance = random.Random(SEED)
    sizes = [chance.randint(5, 300) for _ in range(60)]

    # Three of one log to one of the fork, so that both processes get both.
    done = _all_at_once(targets, sizes, [LOG, LOG, LOG, FORK, FORK])

    assert len({forked for _, _, forked in done}) == 1
    assert [(ORIGIN, max(size for size, _, _ in done))] == place.read_sizes()
    by_time = sorted(done, key=lambda each: each[1])
    for (size, at, _), (later, then, _) in pairwise(by_time):
        assert at == then or size <= later


def test_cosigned_state_survives_a_kill_under_load(place: Place) -> None:
    chance = random.Random(SEED)
    print(f"seed {SEED}")
    largest = 0
    for _ in range(8):
        process, target = place.start_server()
        size = largest
        kill_at = chance.randint(1, 15)

        def kill_at_step(step: int, victim: Child = process, last: int = kill_at) -> None:
            if step == last:
                victim.kill()

        with ThreadPoolExecutor(1) as killer, suppress(Unavailable):
            for step in range(1, 1_000):
                size += chance.randint(1, 5)
                killer.submit(kill_at_step, step)
                submit_checkpoint(target, size)
                largest = size
        assert process.wait() == (-9, "")
        ((_, held),) = place.read_sizes()
        assert largest <= held <= size
        largest = held

    _, target = place.start_server()
    with pytest.raises(Conflict, match=r"SPLIT_VIEW|ROLLBACK"):
        submit_checkpoint(target, largest, FORK)
    submit_checkpoint(target, largest + 1)


def test_locked_state_is_reported_and_nothing_is_cosigned(place: Place) -> None:
    _, target = place.start_server(WITNESS_BUSY_MS=100)
    connection = apsw.Connection(str(place.state))
    connection.execute("BEGIN EXCLUSIVE")

    assert request(target, encode_submission(0, 5))[0] == 503

    connection.execute("ROLLBACK")
    connection.close()
    assert place.read_sizes() == []
    assert request(target, encode_submission(0, 5))[0] == 200


def test_a_log_name_of_any_script_is_witnessed(place: Place) -> None:
    log = GrowingLog("журнал.example/№1")
    place.logs.write_text(f"log {log.signer.vkey}\n")
    _, target = place.start_server()

    submit_checkpoint(target, 3, log)

    assert place.read_sizes() == [(log.signer.name, 3)]


def test_monitor_gets_the_last_checkpoint_with_extensions_and_signatures(place: Place) -> None:
    _, target = place.start_server()
    note = checkpoint.sign_text(f"{checkpoint.split_note(LOG.note(5))[0]}an extension\n", LOG.signer)
    large = "".join(f"— pq{n}.example {checkpoint.encode_base64(bytes(5_120))}\n" for n in range(15))
    get = f"GET /{hashlib.sha256(ORIGIN.encode()).hexdigest()}/checkpoint HTTP/1.0\r\n\r\n".encode()
    assert raw(target, get).startswith(b"HTTP/1.1 404")

    (line,) = client.submit(target, note + large, LOG.proof_to(5)).lines

    assert note + line == raw(target, get).partition(b"\r\n\r\n")[2].decode()
