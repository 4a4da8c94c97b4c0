"""Forming, changing and dissolving a cluster of real processes, by the commands of the manual and the runbook."""

import os
import shutil
import signal
import sqlite3
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
from tests.cli import argv

import forked
from cortex.bench.cluster.local_cluster import LocalCluster, start_cluster
from cortex.bench.cluster.local_node import LocalNode, reserve_port, wait_for
from cortex.errors import CortexError, Unavailable
from cortex.sync.membership import tokens
from cortex.sync.membership.messages import PATH_PREFIX
from cortex.sync.membership.roster import RosterEntry
from suites import needs

pytestmark = needs("etcd", sys.platform == "linux" and shutil.which("etcd"), "make etcd")


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def run(line: str) -> Any:
    """A command in this process, repeated while it is `unavailable`."""

    def attempt() -> Any:
        answer = argv.run(["--json", *line.split()])
        if answer.exit_code:
            raise (Unavailable if answer.exit_code == 3 else CortexError)(str(answer.body))
        return answer.body

    return wait_for(line, attempt)


def serve(stack: ExitStack, db: str) -> tuple[subprocess.Popen[str], str]:
    command = [sys.executable, "-m", "cortex", "--db", db, "serve", "--port", "0"]
    process = stack.enter_context(forked.Popen(command, stdout=subprocess.PIPE, text=True))
    stack.callback(process.kill)
    return process, process.stdout.readline().strip()


def query(db: Path | str, sql: str) -> list[Any]:
    with closing(sqlite3.connect(db, timeout=60)) as connection:
        return connection.execute(sql).fetchall()


def has_ended(pid: str) -> bool:
    try:
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def vote(node: LocalNode, text: str) -> None:
    fact = wait_for("a fact", lambda: node.call("POST", "/v1/facts", {"content": text}))
    wait_for("a vote", lambda: node.call("POST", f"/v1/facts/{fact['id']}/votes", {"vote": 1}))


def assert_in_step(nodes: list[LocalNode], count: int) -> None:
    """Every node holds `count` facts with a vote each, in the same vote ledger."""
    sql = "SELECT (SELECT count(*) FROM fact), count(DISTINCT fact_id), group_concat(hex(hash)) FROM vote_ledger"

    def agree() -> bool:
        states = {query(node.db, sql)[0] for node in nodes}
        return [(count, count)] == [state[:2] for state in states]

    assert wait_for("the nodes to agree", agree)


def test_documented_commands_form_a_cluster_in_a_deep_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stack: ExitStack
) -> None:
    folder = tmp_path / ("deep folder " * 10)
    folder.mkdir()
    monkeypatch.chdir(folder)
    for name, value in {"HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none", "CORTEX_PROJECT": "p"}.items():
        monkeypatch.setenv(name, value)
    first = run("--db n1.db store Postgres")["id"]
    second = run("--db n2.db store Redis")["id"]
    run(f"--db n1.db vote {first} 1")
    run(f"--db n2.db vote {second} 1")
    key = run("--db n1.db key create --name me --scopes admin")["secret"]
    token = run("--db n1.db cluster init --node-id node1 --size 3")["token"]
    node1, url1 = serve(stack, "n1.db")
    join = f"cluster join --peers {url1.removeprefix('http://')} --token {token} --node-id"

    # Refused joins do not use the token up.
    issuer = tokens.parse_token(token)
    stranger = RosterEntry(id="0" * 64, node="other", host=issuer.host, port=issuer.port, etcd_port=1)
    foreign_token = tokens.issue_token(tmp_path / "tokens", stranger, uses=1, now="", expires_at="9")
    for line, refusal in [
        (f"{join} node1", "is already a member"),
        (f"{join} node2", "--discard-votes"),
        (f"cluster join --token {foreign_token}", "is not the member that issued"),
    ]:
        with pytest.raises(CortexError, match=refusal):
            run(f"--db n2.db {line}")

    run(f"--db n2.db {join} node2 --discard-votes --region eu")
    _, url2 = serve(stack, "n2.db")
    assert "voting needs a third member; facts already sync" in run(f"--url {url2} cluster status")["summary"]
    assert httpx2.get(f"{url2}/v1/cluster/status", trust_env=False, timeout=60).status_code == 401
    assert "no majority" in httpx2.get(f"{url2}/health", trust_env=False, timeout=60).text
    wait_for("facts to sync", lambda: len(query("n1.db", "SELECT id FROM fact")) == 2)

    # A node that already serves becomes a member, and a single node again, on the same port.
    _, url3 = serve(stack, "n3.db")
    run(f"--db n3.db {join} node3")
    with pytest.raises(CortexError, match="no uses left"):
        run(f"--db n4.db {join} node4")
    monkeypatch.setenv("CORTEX_KEY", key)
    status = wait_for("all members", lambda: (s := run(f"--url {url3} cluster status"))["state"] == "ok" and s)
    assert {node["node"]: node["region"] for node in status["members"]} == {"node1": None, "node2": "eu", "node3": None}
    assert [node["node"] for node in status["members"] if node["role"] == "leader"] == [status["leader"]]
    wait_for("facts to sync", lambda: len(query("n3.db", "SELECT id FROM fact")) == 2)
    run(f"--db n3.db vote {second} 1")
    wait_for("the vote", lambda: query("n1.db", "SELECT count(DISTINCT fact_id) FROM vote_ledger") == [(2,)])

    anonymous, former = (ssl.create_default_context(cafile="n3.db.cluster/ca.pem") for _ in range(2))
    former.load_cert_chain("n3.db.cluster/member.pem", "n3.db.cluster/member.key")

    def ask_node1(tls: ssl.SSLContext) -> int:
        url = f"https://127.0.0.1:{issuer.port}{PATH_PREFIX}snapshot"
        return httpx2.post(url, verify=tls, trust_env=False, timeout=60).status_code

    assert ask_node1(anonymous) == 401
    assert ask_node1(former) == 200
    assert run("--db n3.db cluster leave")["members"] == ["node1", "node2"]
    wait_for("node3 to be shut out", lambda: ask_node1(former) == 403)
    assert run(f"--url {url3} cluster status")["state"] == "single"
    assert argv.run(["--json", "--db", "n3.db", "vote", first, "-1"]).error_kind == "unavailable"

    killed = Path("n1.db.cluster/etcd.pid").read_text().strip()
    os.kill(int(killed), signal.SIGKILL)
    wait_for("etcd to end", lambda: has_ended(killed))
    run(f"--db n1.db vote {first} -1")
    etcd = Path("n1.db.cluster/etcd.pid").read_text().strip()
    node1.kill()
    wait_for("etcd to end with its node", lambda: has_ended(etcd))


@pytest.mark.soak
@pytest.mark.usefixtures("forked_nodes")
def test_members_are_repaired_replaced_and_leave_one_by_one(tmp_path: Path) -> None:
    with start_cluster(tmp_path) as cluster:
        one, two, three = cluster.nodes
        vote(two, "before the backup")

        three.run("backup", "copy.db")
        vote(three, "after the backup")
        three.stop()
        three.run("restore", "copy.db")
        shutil.rmtree(f"{three.db}.cluster/etcd")
        three.start()
        cluster.wait_until_healthy()
        vote(three, "one member lost etcd's data")
        assert_in_step(cluster.nodes, 3)

        tls = ssl.create_default_context(cafile=f"{one.db}.cluster/ca.pem")
        tls.load_cert_chain(f"{one.db}.cluster/member.pem", f"{one.db}.cluster/member.key")
        etcd_url = f"https://127.0.0.1:{two.etcd_port}/version"
        assert httpx2.get(etcd_url, verify=tls, trust_env=False, timeout=60).status_code == 200
        one.kill()
        two.run("cluster", "leave", "--node-id", "node1")
        with pytest.raises(httpx2.TransportError):
            httpx2.get(etcd_url, verify=tls, trust_env=False, timeout=60)
        one.start()
        wait_for("node1 to learn of it", lambda: one.call("GET", "/v1/cluster/status")["state"] == "removed")
        one.run("cluster", "leave")
        one.kill()
        shutil.rmtree(one.folder)
        cluster.nodes = [two, three]
        cluster.join(one)
        cluster.wait_until_healthy()
        vote(one, "the founder was replaced")
        assert_in_step(cluster.nodes, 4)

        for node in (three, two, one):
            wait_for("leaving", lambda node=node: node.call("POST", "/v1/cluster/leave", {}, seconds=60))
        vote(one, "a single node again")
        assert_in_step([one], 5)
        assert one.run("vote-ledger", "verify")["ok"]
        assert one.run("ledger", "verify")["ok"]


@pytest.mark.soak
@pytest.mark.usefixtures("forked_nodes")
def test_cluster_is_rebuilt_after_losing_etcd_data_or_two_members(tmp_path: Path) -> None:
    with start_cluster(tmp_path) as cluster:
        one, two, three = cluster.nodes
        vote(two, "before any loss")
        assert_in_step(cluster.nodes, 1)
        for node in cluster.nodes:
            node.kill()
            shutil.rmtree(f"{node.db}.cluster/etcd")
        two.start()
        wait_for("a warning", lambda: "lost its data" in str(two.call("GET", "/v1/cluster/status")["warnings"]))
        two.stop()
        for node in cluster.nodes:
            node.run("cluster", "leave", "--force")
        cluster.form(two, one, three)
        vote(three, "after etcd's data was lost")
        assert_in_step(cluster.nodes, 2)

        one.kill()
        two.kill()
        three.stop()
        three.run("cluster", "leave", "--force")
        cluster.form(three, cluster.create_node(), cluster.create_node())
        vote(cluster.nodes[2], "after two were lost")
        assert_in_step(cluster.nodes, 3)
        assert cluster.nodes[1].run("vote-ledger", "verify")["ok"]


@pytest.mark.soak
@pytest.mark.usefixtures("forked_nodes")
def test_members_use_an_external_etcd_and_join_over_rest(tmp_path: Path, stack: ExitStack) -> None:
    client, peer = (f"http://127.0.0.1:{reserve_port(stack)}" for _ in range(2))
    flags = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    flags += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    etcd = stack.enter_context(subprocess.Popen(["etcd", *flags], cwd=tmp_path, stderr=subprocess.DEVNULL))
    stack.callback(etcd.kill)
    cluster = LocalCluster(tmp_path, stack)
    one = cluster.create_node()
    two = cluster.create_node()
    one.environment = {"CORTEX_ETCD_ENDPOINTS": client}
    token = wait_for("etcd", lambda: one.run("cluster", "init", *one.member_options))["token"]
    for node in (one, two):
        node.key = node.run("key", "create", "--name", node.name, "--scopes", "admin")["secret"]
        node.start()
        node.wait_until_serving()
    vote(one, "no third member is needed")

    two.call("POST", "/v1/cluster/join", {"node_id": "node2", "peers": [one.url], "token": token})

    vote(two, "through the second member")
    assert_in_step([one, two], 2)
    assert one.find_etcd_pids() + two.find_etcd_pids() == []


@pytest.mark.soak
@pytest.mark.usefixtures("forked_nodes")
def test_request_retried_at_other_members_is_applied_once(tmp_path: Path) -> None:
    def post(path: str, body: object, node: LocalNode) -> Any:
        headers = {"authorization": f"Bearer {node.key}", "idempotency-key": path}
        answer = httpx2.post(node.url + path, json=body, headers=headers, trust_env=False, timeout=60)
        return None if answer.status_code == 503 else answer.raise_for_status().json()

    with start_cluster(tmp_path) as cluster:

        def post_to_all(path: str, body: object) -> list[Any]:
            return [wait_for(path, partial(post, path, body, node)) for node in cluster.nodes]

        [fact_id] = {fact["id"] for fact in post_to_all("/v1/facts", {"content": "once"})}
        wait_for("facts to sync", lambda: all(node.call("GET", "/v1/cluster/check")["ok"] for node in cluster.nodes))
        [vote_id] = {vote["vote_id"] for vote in post_to_all(f"/v1/facts/{fact_id}/votes", {"vote": 1})}

        assert_in_step(cluster.nodes, 1)
        assert query(cluster.nodes[0].db, "SELECT event_id FROM vote_ledger WHERE kind = 'vote'") == [(vote_id,)]
        assert cluster.nodes[0].call("GET", "/v1/cluster/conflicts")["open"] == 0
