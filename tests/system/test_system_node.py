"""The server as a process: TLS, signals, and durability when it is killed."""

import datetime as dt
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from tests.cli.argv import drive

import cortex
import forked
from cortex.base import limits
from cortex.memory.ops.facts.read import ListFacts
from nodes import run_server

CORTEX = [sys.executable, "-m", "cortex"]


def make_certificate(folder: Path) -> tuple[Path, Path]:
    """A certificate for localhost that is its own authority, and its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")])
    now = dt.datetime.now(dt.UTC)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(now + dt.timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    folder.mkdir(exist_ok=True)
    certificate = folder / "cert.pem"
    private = folder / "key.pem"
    certificate.write_bytes(made.public_bytes(serialization.Encoding.PEM))
    form = serialization.PrivateFormat.PKCS8
    private.write_bytes(key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption()))
    private.chmod(0o600)
    return certificate, private


@contextmanager
def start_node(home: Path, **variables: str) -> Iterator[tuple[subprocess.Popen[str], str, str]]:
    """A node on the file in `home`: its process, its URL and a new key."""
    home.mkdir(exist_ok=True)
    environment = {
        **os.environ,
        "HOME": str(home),
        "CORTEX_HOME": str(home),
        "CORTEX_EMBEDDER_KIND": "none",
        **variables,
    }
    with cortex.open(home / "cortex.db", home=home, embedder_kind="none") as memory:
        secret = memory.create_key(name=os.urandom(4).hex(), scopes=["admin"]).secret
    with forked.Popen(
        [*CORTEX, "serve", "--port", "0"],
        env=environment,
        cwd=home,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as process:
        assert process.stdout is not None
        try:
            yield process, process.stdout.readline().strip(), secret
        finally:
            process.kill()


def read_verified_facts(home: Path) -> set[str]:
    """What a file remembers, after its ledger was verified."""
    found: set[str] = set()
    with cortex.open(home / "cortex.db") as memory:
        assert not memory.verify().findings
        page = memory.call(ListFacts(all_projects=True, limit=limits.PAGE_MAX))
        while page.next is not None:
            found |= {fact.content for fact in page.facts}
            page = memory.call(ListFacts(all_projects=True, limit=limits.PAGE_MAX, cursor=page.next))
    return found | {fact.content for fact in page.facts}


def test_server_uses_the_configured_tls_certificate(tmp_path: Path) -> None:
    certificate, key = make_certificate(tmp_path / "tls")

    with run_server(tmp_path, CORTEX_SERVE_TLS_CERT=str(certificate), CORTEX_SERVE_TLS_KEY=str(key)) as node:
        url = node.url.replace("127.0.0.1", "localhost")
        trusting = ssl.create_default_context(cafile=certificate)
        answer = httpx2.get(f"{url}/v1/projects", headers={"authorization": f"Bearer {node.key}"}, verify=trusting)
        with pytest.raises(httpx2.HTTPError):
            httpx2.get(url.replace("https", "http"))

    assert url.startswith("https://")
    assert answer.status_code == 200


def test_certificate_errors_are_reported_before_listening(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    certificate, key = make_certificate(tmp_path / "tls")
    _, other = make_certificate(tmp_path / "other")
    open_key = tmp_path / "open.pem"
    open_key.write_bytes(key.read_bytes())
    open_key.chmod(0o644)

    monkeypatch.setenv("HOME", str(tmp_path))

    def read_startup_error(certificate: Path, key: Path | None) -> str:
        monkeypatch.setenv("CORTEX_SERVE_TLS_CERT", str(certificate))
        monkeypatch.setenv("CORTEX_SERVE_TLS_KEY", str(key))
        if key is None:
            monkeypatch.delenv("CORTEX_SERVE_TLS_KEY")
        code, out, complaint = drive(["serve", "--port", "0"])
        assert code == 2
        assert out == b""
        return complaint.decode()

    assert "does not belong to the certificate" in read_startup_error(certificate, other)
    assert f"the TLS key {open_key} is accessible to all users on this machine" in read_startup_error(
        certificate, open_key
    )
    assert "serve.tls_key is not set" in read_startup_error(certificate, None)
    assert f"the certificate {tmp_path / 'none.pem'} does not exist" in read_startup_error(tmp_path / "none.pem", key)
    assert "cannot be used" in read_startup_error(key, key)


def test_server_without_api_keys_explains_how_to_create_one(tmp_path: Path) -> None:
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none"}
    command = [*CORTEX, "serve", "--port", "0"]
    with forked.Popen(
        command, env=environment, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        try:
            assert "cortex key create --name me --scopes admin" in process.stderr.readline()
            assert process.stdout.readline().startswith("http://127.0.0.1:")
        finally:
            process.kill()


def test_port_in_use_is_reported(tmp_path: Path) -> None:
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none"}
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        command = [*CORTEX, "serve", "--port", address.partition(":")[2]]
        done = forked.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)

    assert f"cannot listen on {address}: the port is already in use" in done.stderr
    assert done.returncode == 3


def test_signal_lets_the_running_request_finish(tmp_path: Path) -> None:
    body = b'{"content": "The last word"}'
    head = f"POST /v1/facts HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}\r\n"
    with start_node(tmp_path / "home") as (process, url, secret):
        streams = httpx2.URL(url)

        with socket.create_connection((streams.host, streams.port), timeout=30) as client:
            client.sendall(f"{head}authorization: Bearer {secret}\r\nexpect: 100-continue\r\n\r\n".encode())
            assert client.recv(100).startswith(b"HTTP/1.1 100")  # the operation waits for its body

            process.send_signal(signal.SIGTERM)
            client.sendall(body)
            answer = client.makefile("rb").read()

        assert answer.startswith(b"HTTP/1.1 201")
        assert process.wait(30) == 0
    assert read_verified_facts(tmp_path / "home") == {"The last word"}


def test_second_signal_stops_the_server_immediately(tmp_path: Path) -> None:
    with start_node(tmp_path / "home") as (process, url, secret):
        place = httpx2.URL(url)
        with socket.create_connection((place.host, place.port), timeout=30) as client:
            head = "POST /v1/facts HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\nexpect: 100-continue\r\n"
            client.sendall(f"{head}authorization: Bearer {secret}\r\n\r\n".encode())
            assert client.recv(100).startswith(b"HTTP/1.1 100")

            process.send_signal(signal.SIGTERM)
            while client.fileno() and process.poll() is None:
                process.send_signal(signal.SIGTERM)
                try:
                    process.wait(0.2)
                except subprocess.TimeoutExpired:
                    continue

    assert process.returncode == -signal.SIGTERM


def store(url: str, secret: str, name: str, acknowledged: set[str], enough: threading.Event) -> None:
    """Store facts until nobody answers any more."""
    with httpx2.Client(base_url=url, headers={"authorization": f"Bearer {secret}"}) as http:
        for number in range(10_000):
            content = f"Fact {number} of {name}"
            try:
                answer = http.post("/v1/facts", json={"content": content})
            except httpx2.HTTPError:
                return
            assert answer.status_code == 201, answer.text
            acknowledged.add(content)
            if number == 20:
                enough.set()


def lives_through(home: Path, rounds: int) -> None:
    """Store from several clients, kill the node in the middle, and look for all that was acknowledged."""
    acknowledged: set[str] = set()
    for number in range(rounds):
        with start_node(home) as (process, url, secret):
            enough = threading.Event()
            names = [f"client {client} in round {number}" for client in range(4)]
            clients = [threading.Thread(target=store, args=(url, secret, name, acknowledged, enough)) for name in names]
            for client in clients:
                client.start()
            assert enough.wait(60)
            process.kill()
            for client in clients:
                client.join(60)

    assert len(acknowledged) > 20 * rounds
    assert set() == acknowledged - read_verified_facts(home)


def test_acknowledged_writes_survive_a_server_kill(tmp_path: Path) -> None:
    lives_through(tmp_path / "home", rounds=2)


@pytest.mark.soak
def test_acknowledged_writes_survive_fifty_server_kills(tmp_path: Path) -> None:
    lives_through(tmp_path / "home", rounds=50)
