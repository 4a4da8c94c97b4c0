"""Tokens, rosters, certificates and the etcd program, without a running cluster."""

import asyncio
import itertools
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from tests.cli import argv

from cortex.errors import Invalid, Unauthenticated
from cortex.sync.etcd import process
from cortex.sync.etcd.client import EtcdClient
from cortex.sync.etcd.program import EtcdProgram
from cortex.sync.membership import certificates, tokens
from cortex.sync.membership.roster import Roster, RosterEntry

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="etcd is not supervised on Windows")

NOW = "2026-01-01T00:00:00.000000Z"
LATER = "2026-01-02T00:00:00.000000Z"


def write_program(path: Path, script: str) -> Path:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o700)
    return path


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_ETCD_BIN", str(write_program(tmp_path / "etcd", "echo etcd Version: 3.6.9")))


def run(line: str, db: str = "n1.db") -> argv.CommandResult:
    return argv.run(["--db", db, "--json", *line.split()])


def make_entry(digit: str, node: str) -> RosterEntry:
    return RosterEntry(id=digit * 64, node=node, host="127.0.0.1", port=1, etcd_port=2)


def write_own_authority(*, days: int = 30, path_length: int | None = None) -> x509.Certificate:
    pem = certificates.make_key()
    now = datetime.now(UTC)
    key = serialization.load_pem_private_key(pem.encode(), None)
    name = x509.Name.from_rfc4514_string("CN=Our CA")
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(now - timedelta(9)).not_valid_after(now + timedelta(days))
    constraints = x509.BasicConstraints(ca=True, path_length=path_length)
    certificate = builder.add_extension(constraints, critical=True).sign(key, hashes.SHA256())
    Path("own.key").write_text(pem)
    Path("own.pem").write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return certificate


def test_a_join_without_a_token_says_which_command_prints_one() -> None:
    answer = run("cluster join --node-id node2 --peers node1:8484")

    assert answer.exit_code == 2
    assert "`cortex cluster token` on node1" in answer.body["error"]["hint"]


def test_missing_etcd_error_has_an_install_hint() -> None:
    Path("etcd").unlink()

    assert "install etcd" in run("cluster init").body["error"]["hint"]
    assert run("cluster status").body["state"] == "single"


@pytest.mark.parametrize(
    ("version", "verdict"),
    [("3.4.21", "unsupported"), ("3.4.22", "out of date"), ("3.5.5", "unsupported"), ("3.5.6", "3.5.26"), ("3.5.28", None), ("3.7.0", None)],
)  # fmt: skip
def test_unsupported_etcd_versions_are_refused_or_warned_about(version: str, verdict: str | None) -> None:
    write_program(Path("etcd"), f"echo etcd Version: {version}")

    answer = run("cluster init")

    assert (3 if verdict == "unsupported" else 0) == answer.exit_code
    assert verdict in str(answer.body) if verdict else f"etcd {version}" not in str(answer.body)


@pytest.mark.parametrize(
    "options",
    ["--size 2", "--node-id a/b", "--advertise 0.0.0.0", "--advertise host:1", "--member-port 9 --etcd-port 9", "--ca-cert etcd", "--ca-cert etcd --ca-key etcd"],
)  # fmt: skip
def test_init_refuses_invalid_options(options: str) -> None:
    assert run(f"cluster init {options}").error_kind == "invalid"
    assert not Path("n1.db.cluster/roster.json").exists()


def test_first_member_works_alone_and_can_leave() -> None:
    fact = run("store Postgres --project shop").body["id"]
    run("cluster init --node-id node1 --region eu")

    assert run("cluster init").error_kind == "conflict"
    assert run(f"vote {fact} 1").exit_code == 0
    assert [(node["node"], node["region"]) for node in run("cluster nodes").body["nodes"]] == [("node1", "eu")]
    assert [check["name"] for check in run("doctor").body["checks"] if not check["ok"]] == ["cluster"]
    assert not any(path.stat().st_mode & 0o077 for path in [Path("n1.db.cluster"), *Path("n1.db.cluster").iterdir()])
    assert run("cluster leave").exit_code == 0
    assert not Path("n1.db.cluster").exists()
    assert run(f"vote {fact} -1").exit_code == 0


def test_copy_of_a_member_database_gets_a_recovery_hint() -> None:
    run("cluster init")
    run("backup copy.db")

    assert "leave --force" in run("cluster status", "copy.db").body["warnings"][0]
    assert run("cluster leave --force", "copy.db").exit_code == 0
    assert run("cluster status", "copy.db").body["state"] == "single"


def test_custom_ca_signs_the_cluster_ca_and_its_key_is_not_copied() -> None:
    own = write_own_authority()

    run("cluster init --ca-cert own.pem --ca-key own.key")

    member, cluster = x509.load_pem_x509_certificates(Path("n1.db.cluster/member.pem").read_bytes())
    member.verify_directly_issued_by(cluster)
    cluster.verify_directly_issued_by(own)
    assert own.not_valid_after_utc == member.not_valid_after_utc
    assert not any(Path("own.key").read_bytes() in path.read_bytes() for path in Path("n1.db.cluster").iterdir())


@pytest.mark.parametrize("flaw", [{"days": -1}, {"path_length": 0}])
def test_ca_that_cannot_sign_is_refused(flaw: dict[str, int]) -> None:
    write_own_authority(**flaw)

    assert run("cluster init --ca-cert own.pem --ca-key own.key").error_kind == "invalid"


def test_a_token_admits_one_node_until_it_expires(tmp_path: Path) -> None:
    path = tmp_path / "tokens.json"
    text = tokens.issue_token(path, make_entry("a", "node1"), uses=1, now=NOW, expires_at=LATER)
    secret = tokens.parse_token(text).secret

    tokens.redeem_token(path, secret, "first", NOW)
    tokens.redeem_token(path, secret, "first", NOW)

    for given, joiner, now in [(secret, "second", NOW), (secret, "first", LATER), (bytes(16), "first", NOW)]:
        with pytest.raises(Unauthenticated):
            tokens.redeem_token(path, given, joiner, now)
    for damaged in [*(text[:length] for length in range(len(text))), "ctxjoin_ü"]:
        with pytest.raises(Invalid):
            tokens.parse_token(damaged)


def test_roster_merge_is_order_independent_and_preserves_removals() -> None:
    lost = make_entry("b", "node2")
    base = Roster(cluster="c", size=1, first="a" * 64, entries=()).add_member(make_entry("a", "node1")).add_member(lost)
    views = [
        base.remove_member(lost).add_member(make_entry("c", "node2")),
        base.add_member(make_entry("d", "node3")),
        base.add_member(make_entry("e", "node3")),
    ]

    [merged] = {one.merge(two).merge(three) for one, two, three in itertools.permutations(views)}

    assert [member.id[0] for member in merged.members] == ["a", "c", "d"]


def test_the_log_of_etcd_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LOG_BYTES_MAX", 10)
    program = write_program(
        tmp_path / "etcd", "echo a long first line; while [ -s etcd.log ]; do sleep 0.05; done; echo end; exit 7"
    )

    code = asyncio.run(process.EtcdProcess(EtcdProgram(program, "3.6.9"), tmp_path).run([]))

    assert code == 7
    assert Path("etcd.log.1").read_text() == "a long first line\n"
    assert Path("etcd.log").read_text() == "end\n"


def test_a_single_node_imports_nothing_of_the_cluster() -> None:
    script = (
        "import sys, cortex, cortex.cli.node\n"
        "CLUSTER = ('cortex.sync.consensus', 'cortex.sync.etcd', 'cortex.sync.membership', 'cortex.sync.rounds')\n"
        "with cortex.open('n1.db') as memory: memory.store('one'); memory.cluster_status(); memory.doctor()\n"
        "print([name for name in sys.modules if name.startswith((*CLUSTER, 'cryptography'))])"
    )

    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "[]\n"


def test_an_endpoint_with_an_impossible_host_name_is_refused() -> None:
    with pytest.raises(Invalid, match="invalid etcd endpoint"):
        EtcdClient(["http://etcd..invalid:2379"])
