"""SeaweedFS on loopback, with an S3 port that checks keys."""

import io
import json
import random
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import urllib3
from minio import Minio
from minio.error import MinioException

WEED = Path(sys.executable).with_name("weed")
BUCKET = "memory"
SECRET = "secret-of-the-tests"
_ACTIONS = {"admin": ["Admin"], "writer": ["Read", "Write", "List"], "reader": ["Read", "List"]}
_PORTS = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]


@dataclass(frozen=True)
class Seaweed:
    port: int
    client: Minio
    process: subprocess.Popen

    @property
    def variables(self) -> dict[str, str]:
        endpoint = f"http://127.0.0.1:{self.port}"
        return {"CORTEX_S3_ENDPOINT": endpoint, "CORTEX_S3_ACCESS_KEY": "writer", "CORTEX_S3_SECRET_KEY": SECRET}

    def put(self, key: str, content: bytes) -> None:
        self.client.put_object(BUCKET, key, io.BytesIO(content), len(content))

    def get(self, key: str) -> bytes:
        return self.client.get_object(BUCKET, key).read()


@contextmanager
def run_seaweed(folder: Path) -> Iterator[Seaweed]:
    """A server with one bucket. It is started again if another process took one of its ports."""
    for attempt in range(3):
        with _start(folder / f"weed-{attempt}") as server:
            if _wait_until_writable(server):
                yield server
                return
    raise AssertionError(f"SeaweedFS did not start: see the logs in {folder}")


@contextmanager
def _start(folder: Path) -> Iterator[Seaweed]:
    folder.mkdir()
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": SECRET}], "actions": actions}
        for name, actions in _ACTIONS.items()
    ]
    (folder / "keys.json").write_text(json.dumps({"identities": identities}))
    ports = dict(zip(_PORTS, _find_free_ports(), strict=False))
    options = (
        "-dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none -volume.max=32"
        " -master.volumeSizeLimitMB=1024 -volume.minFreeSpace=0 -filer.localSocket=filer.sock"
        " -s3 -s3.config=keys.json -s3.port.iceberg=0 -s3.localSocket=s3.sock"
    )
    command = [WEED, "-logtostderr", "server", *options.split(), *(f"-{name}={port}" for name, port in ports.items())]
    with (
        (folder / "log").open("wb") as log,
        urllib3.PoolManager(retries=False, timeout=60) as pool,
        subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}, stdout=log, stderr=log) as process,
    ):
        try:
            client = Minio(f"127.0.0.1:{ports['s3.port']}", "admin", SECRET, secure=False, http_client=pool)
            yield Seaweed(ports["s3.port"], client, process)
        finally:
            process.kill()
            for port in ports.values():
                for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                    path.unlink()


def _find_free_ports() -> Iterator[int]:
    """Yield free ports below the ephemeral range, which other tests use."""
    for port in random.SystemRandom().sample(range(12_000, 18_000), 100):
        with suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield port


def _wait_until_writable(server: Seaweed) -> bool:
    deadline = time.monotonic() + 90
    while server.process.poll() is None and time.monotonic() < deadline:
        with suppress(MinioException, urllib3.exceptions.HTTPError):
            if not server.client.bucket_exists(BUCKET):
                server.client.make_bucket(BUCKET)
            server.put("ready", bytes(1 << 20))
            return True
        time.sleep(0.1)
    return False
