"""Secrets and queries as editors save them, and mistyped storage URLs."""

import os
from pathlib import Path

import pytest
from tests.cli.argv import run

from cortex import settings
from cortex.backup.storage.locations import open_location
from cortex.errors import Invalid
from cortex.sync.membership.discovery import read_peer_list
from suites import needs_package

SECRET = "s" * 32
SAVED_FORMS = ["{}\n", "{}\r\n", "{}\r", "\ufeff{}\r\n"]


@pytest.fixture(autouse=True)
def empty_home(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("AWS_", "CORTEX_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    monkeypatch.setenv("CORTEX_BACKUP_PASSPHRASE", SECRET)
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_a_secret_variable_may_hold_a_whole_file(form, monkeypatch):
    values = {"backup_passphrase": " spaces stay ", "s3_secret_key": SECRET, "hub_key": SECRET}
    for name, value in values.items():
        monkeypatch.setenv(f"CORTEX_{name.upper()}", form.format(value))
    loaded = settings.load()
    assert values == {name: getattr(loaded, name) for name in values}


def test_a_secret_of_two_lines_is_refused(monkeypatch):
    monkeypatch.setenv("CORTEX_BACKUP_PASSPHRASE", "one\ntwo\n")
    with pytest.raises(Invalid, match="CORTEX_BACKUP_PASSPHRASE"):
        settings.load()


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_the_cluster_secret_does_not_depend_on_the_editor(form):
    Path("secret").write_bytes(form.format(SECRET).encode())
    flags = {"cluster_peers": "a=127.0.0.1", "cluster_node": "a", "cluster_secret_file": "secret"}
    assert SECRET.encode() == read_peer_list(settings.load(flags=flags)).secret


@pytest.mark.parametrize("url", ["s3:memory", "s3:/memory/office/", "S3://memory/office/"])
def test_a_mistyped_bucket_url_is_not_taken_for_a_local_path(url):
    assert run(["store", "Invoices are sent on the 3rd"]).exit_code == 0
    for command in (["backup"], ["restore"], ["export", "--output"], ["import"]):
        assert "s3://BUCKET/PREFIX/" in run([*command, url]).stderr, command
    assert list(Path().glob("[sS]3*")) == []


@pytest.mark.parametrize("endpoint", ["localhost:9000", "htp://localhost:9000"])
@needs_package("minio")
def test_aws_endpoint_with_a_wrong_scheme_is_refused_early(endpoint, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
    with pytest.raises(Invalid, match="http:// or https://"):
        open_location(settings.load(flags={"s3_access_key": "writer", "s3_secret_key": SECRET}), "s3://memory/")


def test_a_mirror_query_may_begin_with_a_byte_order_mark(monkeypatch):
    monkeypatch.setenv("CORTEX_SURREAL_URL", "embedded")
    monkeypatch.setenv("CORTEX_SURREAL_CODE", "off")
    for command in (["store", "Invoices"], ["mirror", "sync"]):
        assert run(command).exit_code == 0
    assert run(["mirror", "query", "-"], "SELECT VALUE content\r\nFROM fact".encode("utf-8-sig")).body == ["Invoices"]
