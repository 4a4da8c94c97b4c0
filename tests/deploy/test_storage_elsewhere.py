"""Encrypted backups and exports in a folder and in a real S3 server, as docs/guides/backups.md describes them."""

import errno
import os
import re
import selectors
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import urllib3
from tests import nodes
from tests.cli.argv import drive, run
from tests.deploy.seaweed import BUCKET, SECRET, WEED, run_seaweed

from cortex import backup as maintenance
from cortex import settings
from cortex.backup import archive
from cortex.backup.storage.locations import FolderStorage
from cortex.base import times
from cortex.base.progress import ignore_progress
from cortex.base.system import file_lock
from cortex.code.workspaces.jobs import IndexCode
from cortex.errors import Conflict, Unavailable
from suites import needs_package

pytestmark = [needs_package("minio"), pytest.mark.xdist_group("seaweed")]
IN_S3 = pytest.mark.system("S3")
PASSPHRASE = "olive tram kettle"


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    if not WEED.exists():
        pytest.skip("SeaweedFS is not installed: `make seaweedfs` needs micromamba")
    folder = tmp_path_factory.mktemp("seaweed")
    with run_seaweed(folder) as server:
        yield server
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(autouse=True)
def fact(tmp_path, monkeypatch):
    """The id of the one fact in a new home."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "CORTEX_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "old"))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_BACKUP_PASSPHRASE", PASSPHRASE)
    monkeypatch.setattr(archive, "KDF_MEMORY_BYTES", 8 << 10)
    monkeypatch.chdir(tmp_path)
    return succeed("store Invoices-on-the-3rd")["id"]


@pytest.fixture
def prefix(seaweed, monkeypatch):
    for name, value in seaweed.variables.items():
        monkeypatch.setenv(name, value)
    return f"s3://{BUCKET}/{uuid.uuid4().hex}/ü+x/"


@pytest.fixture
def folder():
    Path("disk").mkdir()
    return "disk/"


@pytest.fixture(params=["folder", pytest.param("prefix", marks=IN_S3)])
def target(request):
    return request.getfixturevalue(request.param)


def succeed(line):
    answer = run(["--json", *line.split()])
    assert answer.exit_code == 0, answer
    return answer.body


def fail(line):
    code, out, err = drive(line.split())
    text = (out + err).decode()
    assert code != 0
    assert SECRET not in text
    assert PASSPHRASE not in text
    return text


def list_paths(target):
    return [file["path"] for file in succeed(f"backup --list {target}")["files"]]


def add_ballast(mebibytes):
    """A file that backups carry along, to make them large cheaply."""
    Path("old/admin").mkdir(exist_ok=True)
    with Path("old/admin/ballast").open("wb") as file:
        file.truncate(mebibytes << 20)


def test_one_command_restores_facts_votes_and_keys_on_a_new_machine(target, fact, monkeypatch):
    first = succeed(f"backup {target}")["path"]
    for line in ("agent add ana", f"vote {fact} +1 --agent ana", "store later", "key create --name ci --scopes read"):
        succeed(line)
    succeed(f"backup {target}")
    votes = succeed(f"votes {fact}")
    keys = succeed("key list")
    shutil.rmtree("old")
    monkeypatch.setenv("CORTEX_HOME", "new")

    assert succeed(f"restore {target.rstrip('/')}")["facts"] == 2

    assert votes["votes"] == succeed(f"votes {fact}")["votes"]
    assert keys == succeed("key list")
    for line in (f"vote {fact} -1 --agent ana", f"resolve {fact} false", "ledger verify", "vote-ledger verify"):
        succeed(line)
    assert succeed(f"backup {target} --keep 2")["deleted"] == [Path(first).name]


def test_named_backup_object_includes_workspace_databases(prefix, repository, tmp_path, monkeypatch):
    repository.write({"a.py": "def charge(): pass\n"}).commit().ask(IndexCode())
    succeed(f"--db {repository.home.settings.db} backup {prefix}monday")
    monkeypatch.setenv("CORTEX_HOME", "new")

    assert succeed(f"restore {prefix}monday")["workspaces"] == 1
    assert "already exists" in fail(f"backup {prefix}monday")


def test_clock_jump_does_not_affect_backup_order_or_retention(folder, monkeypatch):
    paths = []
    for year in (2999, 2000, 1970):
        with monkeypatch.context() as patch:
            patch.setattr(times, "now", lambda year=year: f"{year}-01-01T00:00:00.000000Z")
            paths.append(succeed(f"backup {folder} --keep 2")["path"])

    assert paths[1:] == list_paths(folder)
    assert paths[2] == succeed(f"restore {folder}")["source"]


@pytest.mark.parametrize("home", ["new", "old"], ids=["with a new key", "with the old key"])
def test_empty_replacement_node_does_not_delete_or_hide_old_backups(folder, home, monkeypatch):
    precious = succeed(f"backup {folder}")["path"]
    for suffix in ("", "-wal", "-shm"):
        Path(f"old/cortex.db{suffix}").unlink(missing_ok=True)
    monkeypatch.setenv("CORTEX_HOME", home)
    succeed("init")

    succeed(f"backup {folder} --keep 1")

    assert precious in fail(f"restore {folder}")
    assert succeed(f"restore {precious}")["facts"] == 1


@pytest.mark.parametrize(
    ("target", "form"),
    [pytest.param("prefix", "jsonl", marks=IN_S3), pytest.param("prefix", "markdown", marks=IN_S3), ("folder", "csv")],
    indirect=["target"],
)
def test_the_newest_export_is_imported(target, form, monkeypatch):
    export = f"export --format {form} --output {target} {'' if '://' in target else '--encrypt'}"
    succeed(export)
    succeed("store later")
    path = succeed(export)["path"]
    backup = succeed(f"backup {target} --keep 1")["path"]
    monkeypatch.setenv("CORTEX_HOME", "new")

    report = succeed(f"import {target}")

    assert report["stored"] == 2
    assert succeed(f"import {path}")["stored"] == 0
    assert report["files"][0]["path"].startswith(path)
    assert b".cortex.db." not in drive(["export"])[1], "no fact names the temporary folder"
    assert "is an export" in fail(f"restore {path}")
    assert "is not an export" in fail(f"import {backup}")
    assert [*Path().glob("*/.cortex.db.*")] == []


@pytest.mark.parametrize(("write", "read"), [("backup", "restore"), ("export --output", "import")])
def test_a_bad_object_or_passphrase_changes_nothing(prefix, seaweed, monkeypatch, write, read):
    key = succeed(f"{write} {prefix}")["path"].removeprefix(f"s3://{BUCKET}/")
    good = seaweed.get(key)
    monkeypatch.setenv("CORTEX_HOME", "new")
    Path("other").write_text("other")

    assert b"Invoices" not in good
    assert "wrong passphrase" in fail(f"{read} {prefix} --passphrase-file other")
    for cause, content in {
        "truncated": good[:-21],
        "damaged": good[:300] + bytes([good[300] ^ 1]) + good[301:],
        "not an encrypted": Path("old/cortex.db").read_bytes(),
    }.items():
        seaweed.put(key, content)
        assert cause in fail(f"{read} {prefix}")
    assert [*Path("new").iterdir()] == []


def test_invalid_settings_and_targets_are_reported(prefix, monkeypatch):
    for name, value, cause in [
        ("S3_SECRET_KEY", "wrong", "SignatureDoesNotMatch"),
        ("S3_ACCESS_KEY", "nobody", "InvalidAccessKeyId"),
        ("S3_ACCESS_KEY", "reader", "AccessDenied"),
        ("S3_ACCESS_KEY", "", "only one of the S3 access key and secret key"),
        ("BACKUP_PASSPHRASE", "", "needs a passphrase"),
    ]:
        with monkeypatch.context() as patch:
            patch.setenv(f"CORTEX_{name}", value)
            assert cause in fail(f"backup {prefix}")
            assert cause in fail(f"export --output {prefix}")
    assert "NoSuchBucket" in fail("backup s3://missing/a/")
    assert "NoSuchKey" in fail(f"restore {prefix}missing")
    assert "no numbered backup" in fail(f"restore {prefix}")
    assert "without credentials" in fail(f"backup s3://writer:{SECRET}@{BUCKET}/")
    assert "mount or create" in fail("backup missing/")
    assert list_paths(prefix) == []
    assert SECRET not in str(succeed("config show"))


def test_s3_client_requires_an_endpoint_and_a_key(monkeypatch):
    monkeypatch.setattr("cortex.backup.storage.bucket.Minio", lambda *_, **__: pytest.fail("a client was made"))

    assert "no S3 server is set" in fail("backup s3://bucket/")
    monkeypatch.setenv("CORTEX_S3_ENDPOINT", "http://127.0.0.1")
    assert "no S3 key is set" in fail("backup s3://bucket/")


def test_the_variables_of_aws_are_read(seaweed, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", seaweed.variables["CORTEX_S3_ENDPOINT"])
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "reader")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)

    assert list_paths(f"s3://{BUCKET}") == [f"s3://{BUCKET}/ready"]


@contextmanager
def cut_connections_after(budget, port, *, once=False):
    """Route S3 requests through a relay that drops connections after `budget` bytes: all, or one if `once`."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            nonlocal budget
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as upstream:
                other = {self.request: upstream, upstream: self.request}
                selector = selectors.PollSelector()
                for end in other:
                    selector.register(end, selectors.EVENT_READ)
                while budget > 0 and (ready := [key.fileobj for key, _ in selector.select(60)]):
                    if not (data := ready[0].recv(1 << 16)):
                        return
                    budget -= len(data)
                    other[ready[0]].sendall(data)
                if once and budget <= 0:
                    budget = sys.maxsize

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay, pytest.MonkeyPatch.context() as patch:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, args=(0.02,), daemon=True).start()
        patch.setenv("CORTEX_S3_ENDPOINT", f"http://127.0.0.1:{relay.server_address[1]}")
        try:
            yield
        finally:
            relay.shutdown()


def test_a_connection_lost_between_parts_loses_nothing(prefix, seaweed, monkeypatch):
    add_ballast(7)
    with cut_connections_after(6 << 20, seaweed.port, once=True):
        good = succeed(f"backup {prefix}")["path"]

    with cut_connections_after(6 << 20, seaweed.port):
        assert "cannot write" in fail(f"backup {prefix} --keep 1")
    assert "the last attempt failed" in fail("doctor")
    monkeypatch.setenv("CORTEX_HOME", "new")
    with cut_connections_after(3 << 20, seaweed.port):
        assert "cannot read" in fail(f"restore {prefix}")

    assert list_paths(prefix) == [good]
    assert [*Path("new").iterdir()] == []
    assert succeed(f"restore {prefix}")["facts"] == 1


def test_an_object_that_appears_during_the_upload_is_not_replaced(prefix, seaweed):
    key = f"{prefix}one".removeprefix(f"s3://{BUCKET}/")

    with pytest.raises(Conflict):
        maintenance.back_up_all(settings.load(), f"{prefix}one", PASSPHRASE, lambda *_: seaweed.put(key, b"theirs"))

    assert seaweed.get(key) == b"theirs"


def test_full_or_corrupting_folder_retains_its_backups(folder, monkeypatch):
    monkeypatch.setenv("CORTEX_BACKUP_KEEP", "1")
    good = succeed(f"backup {folder}")["path"]

    def run_out_of_space(*_):
        raise OSError(errno.ENOSPC, "No space left")

    with pytest.raises(Unavailable, match="No space left"):
        maintenance.back_up_all(settings.load(), folder, PASSPHRASE, run_out_of_space)
    assert [path.name for path in Path(folder).iterdir()] == [Path(good).name]
    monkeypatch.setattr(FolderStorage, "read", lambda *_: [b"other"])
    assert "differs from what was written" in fail(f"backup {folder}")
    assert good in list_paths(folder)


def test_the_bare_mount_point_of_an_earlier_backup_is_refused(folder, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os.path, "ismount", lambda path: Path(path).name == "disk")
        Path(succeed(f"backup {folder}")["path"]).unlink()

    assert "is not mounted" in fail(f"backup {folder}")
    assert list_paths(folder) == []


def test_killed_backup_leaves_no_plain_text_and_is_cleaned_up(folder):
    program = (
        "import os; from cortex import backup, settings;"
        "backup.back_up_all(settings.load(), 'disk/', 'x', lambda *_: os.kill(os.getpid(), 9))"
    )

    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == -signal.SIGKILL

    (unfinished,) = Path(folder).iterdir()
    assert b"Invoices" not in unfinished.read_bytes()
    assert list_paths(folder) == []
    assert succeed("status")["backup"]["error"] == "it was interrupted"
    succeed(f"backup {folder}")
    assert not unfinished.exists()
    assert succeed("status")["backup"]["error"] is None


def test_two_backups_at_once_take_turns(folder, monkeypatch):
    monkeypatch.setattr(file_lock, "LOCK_SECONDS", 120)

    with ThreadPoolExecutor() as pool:
        backups = [
            *pool.map(lambda _: maintenance.back_up_all(settings.load(), folder, PASSPHRASE, ignore_progress), "ab")
        ]

    assert sorted(Path(backup.path).name.split("-")[1] for backup in backups) == ["000001", "000002"]


def test_a_node_backs_up_on_schedule_and_reports_failures(tmp_path):
    variables = {"TARGET": str(tmp_path / "disk"), "EVERY_SECONDS": "1", "PASSPHRASE": PASSPHRASE}
    with (
        nodes.run_server(tmp_path, **{f"CORTEX_BACKUP_{name}": value for name, value in variables.items()}) as node,
        urllib3.PoolManager(headers={"authorization": f"Bearer {node.key}"}) as http,
    ):

        def wait_for_metric(line):
            deadline = time.monotonic() + 120
            while f"\n{line}" not in http.request("GET", f"{node.url}/metrics").data.decode():
                assert time.monotonic() < deadline, line
                time.sleep(0.2)

        wait_for_metric("cortex_backup_failed 1")
        Path("disk").mkdir()
        wait_for_metric("cortex_last_backup_timestamp_seconds ")
        wait_for_metric("cortex_backup_failed 0")

    assert list_paths("disk/")


def test_remote_callers_cannot_choose_a_server_side_target(prefix, folder, shared_node, monkeypatch):
    with urllib3.PoolManager(headers={"authorization": f"Bearer {shared_node.key}"}) as http:
        for route, field in (("backup", "target"), ("export", "output")):
            for place in (prefix, str(Path(folder, "copy").absolute())):
                http.request("POST", f"{shared_node.url}/v1/{route}", json={field: place})
    assert [] == list_paths(prefix) == list_paths(folder)
    monkeypatch.setenv("CORTEX_URL", shared_node.url)
    monkeypatch.setenv("CORTEX_KEY", shared_node.key)
    monkeypatch.setenv("CORTEX_PROJECT", "storage-elsewhere")
    succeed("store on-the-node")

    assert "needs a local database" in fail(f"backup {prefix}")
    assert succeed(f"export --output {prefix}")["facts"] == 1
    assert succeed(f"import {prefix}")["duplicates"] == 1


def test_the_script_of_the_manual_opens_a_backup_without_cortex(folder):
    manual = (Path(__file__).parents[2] / "docs" / "reference" / "stored-formats.md").read_text()
    (script,) = re.findall(r"```python\n(.*?)```", manual.partition("## Encrypted backups")[2], re.DOTALL)

    subprocess.run([sys.executable, "-c", script, succeed(f"backup {folder}")["path"]], check=True)

    assert b"Invoices" in Path("opened/database").read_bytes()


@pytest.mark.soak
def test_ten_times_the_size_takes_no_more_memory(prefix, monkeypatch):
    monkeypatch.setenv("CORTEX_EDGE_MODE", "on")
    # Through a small parent: a child's peak starts at the size of the process that started it.
    measure = (
        "import resource as r, subprocess as s, sys; s.check_output(sys.argv[1:]); print(r.getrusage(-1).ru_maxrss)"
    )
    peaks = {}
    for size in (30, 300):
        add_ballast(size)
        for command in ("backup", "restore"):
            argv = [sys.executable, "-c", measure, sys.executable, "-m", "cortex", command, prefix]
            peaks[command, size] = int(subprocess.check_output(argv)) >> 10
    print("peak MiB:", peaks)

    assert all(peaks[command, 300] < min(128, peaks[command, 30] + 16) for command in ("backup", "restore"))
