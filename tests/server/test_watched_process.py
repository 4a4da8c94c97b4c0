"""The logs and traces of a real `cortex serve` process."""

import http.server
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import httpx2


@contextmanager
def serve_collector(received: list[bytes]) -> Iterator[str]:
    """A collector of traces; its URL."""

    class Collector(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(self.path.encode() + self.rfile.read(int(self.headers["content-length"])))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *told: object) -> None:
            """Nothing."""

    with http.server.HTTPServer(("127.0.0.1", 0), Collector) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_server_logs_json_and_exports_traces_as_configured(tmp_path: Path) -> None:
    received: list[bytes] = []
    with serve_collector(received) as collector:
        environment = {
            **os.environ,
            "HOME": str(tmp_path),
            "CORTEX_HOME": str(tmp_path),
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_LOG_FORMAT": "json",
            "OTEL_EXPORTER_OTLP_ENDPOINT": collector,
        }
        command = [sys.executable, "-m", "cortex", "serve", "--port", "0"]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as node:
            assert node.stdout is not None
            url = node.stdout.readline().decode().strip()
            answer = httpx2.get(f"{url}/health", headers={"x-request-id": "from-a-test"})
            node.terminate()
            _, log = node.communicate(timeout=60)

    assert answer.status_code == 200
    assert node.returncode == 0
    (line,) = [json.loads(line) for line in log.splitlines()]
    assert line["request"] == "from-a-test"
    assert line["route"] == "/health"
    assert line["status"] == 200
    assert received[0].startswith(b"/v1/traces")
    assert b"GET /health" in received[0]
    assert bytes.fromhex(line["trace"]) in received[0]
