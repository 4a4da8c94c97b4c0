"""The install guide's recipe for dev containers, with a mount namespace as the container."""

import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.docs.test_manual import DOCS, SERVE_PORT, parse_blocks, reserve_port
from tests.neighbours.shared_folder import build_environment
from tests.resident.machines import wait_until

from suites import needs_program, skip_for_privilege

pytestmark = needs_program("unshare", "apt-get install util-linux")

# The container has another home in place of the host's, the repository at another path, and Docker's name for the host.
ENTER_CONTAINER = """
mount --bind volume home
mount --bind shop workspace
mount -t tmpfs tmpfs shop
mount --bind hosts /etc/hosts
cd workspace
"""
UNSHARE = ["unshare", "--mount", "--map-root-user"]


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_host_and_container_share_facts_through_the_server(tmp_path):
    if subprocess.run([*UNSHARE, "true"], check=False, capture_output=True).returncode:
        skip_for_privilege("cannot create a mount namespace")
    for name in ("home", "volume", "shop", "workspace"):
        (tmp_path / name).mkdir()
    (tmp_path / "hosts").write_text("127.0.0.1 localhost host.docker.internal\n")
    section = (DOCS / "getting-started/install.md").read_text().partition("## Dev containers and WSL")[2]
    on_host, in_container = (block.text for block in parse_blocks(section))
    create_key, serve = on_host.splitlines()

    with ExitStack() as stack:
        port = reserve_port(stack)
        environment = build_environment(tmp_path / "home") | {
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
            "CORTEX_SERVE_PORT": str(port),
            "no_proxy": "*",
        }

        def run(script, *prefix):
            command = [*prefix, "bash", "-ec", script]
            return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

        run("cd shop; git init -q; git remote add origin https://example.org/acme/shop.git")
        run("cd shop; cortex store 'The host stored this'")
        key = re.search(r"ctx_\S+", run(create_key))[0]
        server = subprocess.Popen(["bash", "-c", serve], cwd=tmp_path, env=environment, start_new_session=True)
        stack.enter_context(server)
        stack.callback(os.killpg, server.pid, signal.SIGTERM)
        wait_until(lambda: is_listening(port))

        connect = in_container.replace(str(SERVE_PORT), str(port)).replace("ctx_YOUR_KEY", key)
        inside = run(f"{ENTER_CONTAINER}{connect}cortex store 'The container stored this'; cortex list", *UNSHARE)
        outside = run("cd shop; cortex list")

    assert "The host stored this" in inside
    assert "The container stored this" in outside
    assert (tmp_path / "volume/.cortex/cortex.db.connections").exists()
    assert not (tmp_path / "home/.cortex/cortex.db.connections").exists()
