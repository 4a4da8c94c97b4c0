"""`kubectl apply -k` against a real API server and controllers, in a network namespace without a way out."""

import base64
import json
import secrets
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from containers import ROOT
from manifests import KUBECTL, MANIFESTS, needs_clients, read_commands
from tests.faults.namespaces import SUBNET, private_network

from cortex.bench.cluster.local_node import wait_for
from cortex.errors import Unavailable
from suites import needs

SERVERS = ROOT / ".venv" / "kubernetes-server" / "bin"
CONTROLLERS = "statefulset,deployment,replicaset,job,serviceaccount,disruption,pvc-protection,garbagecollector"

Kubectl = Callable[..., str]

pytestmark = [
    pytest.mark.soak,
    needs_clients,
    needs("Kubernetes servers", SERVERS.exists() and shutil.which("etcd"), "make kubernetes-server etcd"),
]


@pytest.fixture
def kubectl(tmp_path: Path) -> Iterator[Kubectl]:
    token = secrets.token_hex(16)
    config = tmp_path / "kubeconfig"
    (tmp_path / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", tmp_path / "accounts.key", "2048"], check=True)
    servers: list[subprocess.Popen[bytes]] = []

    def run(*arguments: str) -> str:
        assert all(server.poll() is None for server in servers), "a server has exited"
        command = [KUBECTL, f"--kubeconfig={config}", *arguments]
        environment = {"HOME": str(tmp_path)}
        done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        if done.returncode or "PodSecurity" in done.stderr:
            raise Unavailable(done.stderr)
        return done.stdout

    def start(program: Path, options: str) -> None:
        process = subprocess.Popen([program, *options.split()], cwd=tmp_path, env={})
        stack.callback(stack.enter_context(process).kill)
        servers.append(process)

    with private_network(0), ExitStack() as stack:
        etcd = "http://127.0.0.1:2379"
        authority = tmp_path / "apiserver.crt"
        start(Path(shutil.which("etcd")), f"--listen-client-urls={etcd} --advertise-client-urls={etcd}")
        start(
            SERVERS / "kube-apiserver",
            f"""--etcd-servers={etcd} --bind-address=127.0.0.1 --advertise-address={SUBNET}.254 --cert-dir=.
            --token-auth-file=tokens.csv --authorization-mode=RBAC --service-account-issuer=https://127.0.0.1:6443
            --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key""",
        )
        run("config", "set-cluster", "test", "--server=https://127.0.0.1:6443", f"--certificate-authority={authority}")
        run("config", "set-credentials", "admin", f"--token={token}")
        run("config", "set-context", "test", "--cluster=test", "--user=admin", "--namespace=cortex")
        run("config", "use-context", "test")
        wait_for("the API server's certificate", authority.exists)
        wait_for("the API server", lambda: run("get", "--raw=/readyz"), 300)
        start(
            SERVERS / "kube-controller-manager",
            f"--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false --controllers={CONTROLLERS}",
        )
        yield run


def create_secret_as(kubectl: Kubectl, account: str, folder: Path) -> int:
    """Run the init container's script with what the kubelet would give it."""
    (folder / "token").write_text(kubectl("create", "token", account))
    (folder / "namespace").write_text("cortex")
    shutil.copy(folder / "apiserver.crt", folder / "ca.crt")
    environment = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "6443"}
    return subprocess.call([sys.executable, MANIFESTS / "create_secret.py", folder], env=environment)


def test_all_pods_are_admitted_and_their_role_creates_the_secret_once(kubectl: Kubectl, tmp_path: Path) -> None:
    def wait_for_pods(*components: str) -> None:
        query = r"--output=jsonpath={.items[*].metadata.labels.app\.kubernetes\.io/component}"
        wait_for(f"the pods {components}", lambda: sorted(components) == sorted(kubectl("get", "pods", query).split()))

    def follow_docs(heading: str, lines: slice) -> None:
        for _, *arguments in read_commands(heading)[lines]:
            kubectl(*arguments)

    def read_secret() -> bytes:
        return base64.b64decode(json.loads(kubectl("get", "secret/cortex-cluster", "--output=json"))["data"]["secret"])

    # Without a kubelet, the lines that enter a pod or wait for one cannot run.
    follow_docs("Kubernetes", slice(1))
    follow_docs("Nightly backups", slice(3))
    follow_docs("Upgrade", slice(2))
    follow_docs("Edge pod and metrics", slice(1, 3))
    wait_for_pods("node", "node", "node", "backup", "upgrade", "edge")

    assert [create_secret_as(kubectl, account, tmp_path) for account in ("default", "cortex")] == [1, 0]
    secret = read_secret()

    follow_docs("Restore", slice(4))
    follow_docs("Kubernetes", slice(1))
    wait_for_pods("node", "node", "node", "restore", "edge")
    assert create_secret_as(kubectl, "cortex", tmp_path) == 0
    assert len(secret) == 64
    assert read_secret() == secret
