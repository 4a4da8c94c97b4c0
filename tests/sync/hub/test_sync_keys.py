"""An API key can do no more through sync than through the other routes."""

import gzip
import http.client
import json
import zlib
from contextlib import closing
from typing import Any

import jsonschema
import pytest
from msgspec import structs
from sites import Site, Sites

from cortex.errors import Forbidden, Unauthenticated
from cortex.requests import ForgetFact, ImportFiles, ListProjects, RenameProject, RevokeKey, UnsetHub
from cortex.server.rest import openapi
from cortex.sync.ops.hub import compression
from cortex.sync.rounds import device

HELLO = b'{"v":2,"node":"n","at":"2026-01-01T00:00:00.000000Z","have":{}}'


def post(hub: Site, key: str, body: bytes, coding: str = "identity") -> tuple[int, Any]:
    with closing(http.client.HTTPConnection(hub.url.removeprefix("http://"))) as connection:
        connection.request("POST", "/v1/sync", body, {"authorization": f"Bearer {key}", "content-encoding": coding})
        reply = connection.getresponse()
        return reply.status, json.loads(reply.read())


def test_sync_requires_write_access_to_all_projects(sites: Sites, hub: Site) -> None:
    hub.store("a fact")
    keys = ["ctx_none", hub.make_key(name="r", scopes=["read"]), hub.make_key(name="p", projects=["work"])]

    assert [post(hub, key, HELLO)[0] for key in keys] == [401, 403, 403]
    assert post(hub, hub.make_key(), HELLO)[1]["logs"][0]["texts"]["1"][0] == "a fact"
    with pytest.raises(Forbidden, match="all projects"):
        sites("laptop").join(hub, projects=["work"])


def test_a_bad_body_is_refused(hub: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compression, "INFLATED_BYTES_MAX", len(HELLO))
    key = hub.make_key()
    cases = [
        (200, zlib.compress(HELLO), "deflate"),
        (200, gzip.compress(HELLO), "gzip"),
        (413, zlib.compress(HELLO + b" "), "deflate"),
        (400, zlib.compress(HELLO)[:-1], "deflate"),
        (400, HELLO, "deflate"),
        (415, HELLO, "br"),
        (400, b"", "identity"),
        (400, HELLO.replace(b'"v":2', b'"v":3'), "identity"),
        (400, HELLO.replace(b"{}", b'{"o":"x"}'), "identity"),
    ]

    assert [case[0] for case in cases] == [post(hub, key, *case[1:])[0] for case in cases]


@pytest.mark.parametrize("bound", ["laptop", "other"])
def test_key_cannot_sync_entries_of_another_agent(sites: Sites, hub: Site, bound: str) -> None:
    laptop = sites("laptop").join(hub, agent="laptop" if bound == "laptop" else None)
    if bound == "other":
        hub.make_key(agent="other")
    laptop.store("mine")
    laptop.sync()
    with pytest.raises(Forbidden, match="cannot write as 'other'"):
        sites("laptop", agent="other").store("not mine")
    assert laptop.texts() == ["mine"]
    laptop.call(UnsetHub())
    sites("laptop", agent="other").store("not mine")
    laptop.join(hub, name="second", agent="laptop" if bound == "laptop" else None)
    hub.store("from the hub")

    with pytest.raises(Forbidden, match="other"):
        laptop.sync()

    assert hub.texts() == ["from the hub", "mine"]
    assert "from the hub" in laptop.texts()
    assert "on this device only" in laptop.store("held back").notes[0]
    laptop.join(hub, name="admin", scopes=["admin"]).sync()
    assert hub.texts() == laptop.texts()
    assert laptop.store("flows again").notes == []


def test_store_reports_a_revoked_key(hub: Site, laptop: Site) -> None:
    hub.call(RevokeKey(id="laptop"))
    with pytest.raises(Unauthenticated):
        laptop.sync()

    assert "on this device only" in laptop.store("a fact").notes[0]
    (notes := laptop.folder / "notes.md").write_text("# Port\nThe API listens on 8080.\n")
    assert "on this device only" in str(laptop.call(ImportFiles(paths=[str(notes)])))


def test_another_key_extends_a_log_only_with_the_signature_of_its_origin(hub: Site, laptop: Site) -> None:
    laptop.sync()
    laptop.join(hub, name="another").store("a fact")

    async def strip_notes(_: object, message: Any) -> Any:
        return structs.replace(message, logs=[structs.replace(part, note=None) for part in message.logs])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(device, "prepare_message", strip_notes)
        with pytest.raises(Forbidden, match="not signed"):
            laptop.sync()

    assert hub.texts() == []
    assert laptop.sync().sent == 1


def test_without_admin_a_device_renames_only_its_own_projects(hub: Site, laptop: Site) -> None:
    hub.store("shared")
    laptop.store("mine", project="draft")
    laptop.sync()
    laptop.call(RenameProject(old="draft", new="final"))
    laptop.sync()
    with pytest.raises(Forbidden, match="rename it on the hub"):
        laptop.call(RenameProject(old="work", new="play"))
    hub.store("not seen by the laptop", project="final")
    laptop.call(RenameProject(old="final", new="last"))

    with pytest.raises(Forbidden, match="needs 'admin'"):
        laptop.sync()

    assert [project.name for project in hub.call(ListProjects()).projects] == ["final", "work"]


def test_a_hub_that_refuses_personal_data_refuses_it_from_devices(sites: Sites) -> None:
    hub = sites("hub", store_personal="refuse").serve()
    laptop = sites("laptop")
    fact = laptop.store("Her IBAN is DE89 3704 0044 0532 0130 00")
    with pytest.raises(Forbidden, match="its hub refuses"):
        laptop.join(hub).store("His IBAN is DE89 3704 0044 0532 0130 00")
    assert laptop.texts() == [fact.content]
    laptop.store("harmless")

    with pytest.raises(Forbidden, match=fact.id):
        laptop.sync()
    laptop.call(ForgetFact(id=fact.id))

    assert hub.texts() == ["harmless"]


def test_replacement_key_retains_the_projects_of_its_device(hub: Site, laptop: Site) -> None:
    laptop.store("mine", project="draft")
    laptop.sync()
    hub.call(RevokeKey(id="laptop"))
    laptop.join(hub).call(RenameProject(old="draft", new="final"))

    laptop.sync()

    assert [project.name for project in hub.call(ListProjects()).projects] == ["final"]


def test_response_matches_the_openapi_document(hub: Site) -> None:
    hub.store("a fact")
    document = openapi.build_document(())
    schema = document["paths"]["/v1/sync"]["post"]["responses"]["200"]["content"]["application/json"]["schema"]

    _, answer = post(hub, hub.make_key(), HELLO)

    assert answer["logs"]
    jsonschema.validate(answer, schema | {"components": document["components"]})
