"""Sign-in on real servers: with several workers, across a restart, and after a restore."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from tests.sign_in.oauth_flows import PUBLIC_URL, RULES, OAuthFlow

import forked
from cortex.bench.cluster.local_node import reserve_port

CORTEX = [sys.executable, "-m", "cortex"]


class Operator:
    """The commands on a server's machine. The server's log goes to a file."""

    def __init__(self, home, provider, port):
        self.home = home
        self.url = f"http://127.0.0.1:{port}"
        self.log = home / "server.log"
        self.environment = {
            **os.environ,
            **provider.variables,
            "HOME": str(home),
            "CORTEX_EMBEDDER_KIND": "none",
            "CORTEX_LOG_LEVEL": "debug",
            "CORTEX_SERVE_PORT": str(port),
            "CORTEX_SERVE_PUBLIC_URL": self.url,
            "CORTEX_OIDC_RULES": RULES,
        }

    def run(self, *arguments):
        forked.run([*CORTEX, *arguments], env=self.environment, cwd=self.home, check=True, timeout=120)

    @contextmanager
    def serve(self, *options):
        with (
            self.log.open("ab") as log,
            forked.Popen(
                [*CORTEX, "serve", *options], env=self.environment, cwd=self.home, stdout=subprocess.PIPE, stderr=log
            ) as process,
        ):
            try:
                assert process.stdout.readline().decode().strip() == self.url
                yield
            finally:
                process.terminate()


@pytest.fixture
def operator(tmp_path, provider):
    with ExitStack() as stack:
        yield Operator(tmp_path, provider, reserve_port(stack))


def repeat_at_once(request):
    with ThreadPoolExecutor(12) as pool:
        return list(pool.map(lambda _: request(), range(12)))


def test_workers_restart_removal_and_restore(operator, provider):
    with operator.serve():
        flow = OAuthFlow(operator.url)
        first = flow.sign_in()
        flow.sign_in_to_dashboard()
        page = flow.authorize()

    with operator.serve("--workers", "3"):
        assert "code=" in flow.http.get(flow.visit_provider(flow.consent(page))).headers["location"]
        assert {page.status_code for page in repeat_at_once(lambda: flow.http.get("/facts"))} == {200}
        renewals = repeat_at_once(lambda: flow.refresh(first).json())
        assert len({tokens["refresh_token"] for tokens in renewals}) == 1
        assert provider.refreshes == 1
        second = renewals[0]
        assert set(repeat_at_once(lambda: flow.read_access(second).status_code)) == {200}
        code = flow.approve()["code"]
        assert sorted(repeat_at_once(lambda: flow.redeem(code).status_code)) == [200] + [400] * 11

        operator.run("backup", "copy.db")
        operator.run("people", "remove", "ana@acme.example")
        assert set(repeat_at_once(lambda: flow.read_access(second).status_code)) == {401}
        assert set(repeat_at_once(lambda: flow.http.get("/facts").status_code)) == {303}

    operator.run("restore", "copy.db")
    with operator.serve():
        assert flow.read_access(second).status_code == 401
        assert flow.refresh(second).status_code == 400
        assert "was removed" in flow.approve()["error_description"]

    log = operator.log.read_text()
    for event in ("signed in", "sign-in refused", "person removed", "grant ended", "the database was restored"):
        assert event in log
    issued = [tokens[kind] for tokens in (first, second) for kind in ("access_token", "refresh_token")]
    secrets = [*provider.secrets, *issued, code, flow.verifier, flow.http.cookies["cortex-person"]]
    stored = b"".join(path.read_bytes() for path in operator.home.rglob("*") if path.is_file())
    assert [secret for secret in secrets if secret.encode() in stored] == []
    assert stored.count((operator.home / ".cortex" / "cortex.db.sign-in-key").read_bytes()) == 1


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({"CORTEX_CLUSTER_PEERS": "a=127.0.0.1"}, "cannot offer OAuth on a cluster member"),
        ({"CORTEX_DB": "postgresql:///none?host=/nonexistent"}, "cannot use serve.public_url (OAuth) on PostgreSQL"),
    ],
)
def test_a_server_that_cannot_offer_oauth_does_not_start(tmp_path, variables, reason):
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_SERVE_PUBLIC_URL": PUBLIC_URL, **variables}
    command = [*CORTEX, "serve", "--port", "0"]
    result = forked.run(command, env=environment, capture_output=True, text=True, check=False, timeout=120)
    assert result.returncode != 0
    assert reason in " ".join(result.stderr.split())
