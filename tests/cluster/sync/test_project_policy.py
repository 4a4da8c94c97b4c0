"""`cortex project set` on a server, and its effect on renames and restores."""

import asyncio
from urllib.parse import quote

import httpx2
import pytest
from tests.cli.argv import drive
from tests.client.connected import SHOP, ConnectedLaptop, laptop
from tests.cluster.sync.sites import Site, Sites

from cortex import requests as r
from cortex.cli import terminal
from cortex.errors import Invalid, NotFound
from cortex.ledger.mark_entries import POLICY_SET
from cortex.memory import change_versions

__all__ = ["laptop"]


@pytest.fixture
def server(sites: Sites) -> Site:
    site = sites("server").serve()
    for project in ("acme/shop", "acme/pay", "other", "user"):
        site.store(f"A fact of {project}", project=project)
    return site


def set_policy(site: Site, pattern: str, admit: str = "reviewed", **fields):
    return site.call(r.SetProject(project=pattern, admit=admit, yes=True, **fields))


def list_reviewed(site: Site) -> list[str]:
    return [project.name for project in site.call(r.ListProjects()).projects if project.reviewed]


def list_marks(site: Site) -> list[str]:
    return site.column(
        "SELECT project || ' ' || substr(hex(digest), -1) || ' ' || actor FROM transactions"
        f" WHERE subject LIKE '{POLICY_SET}%' ORDER BY log, idx"
    )


def test_preview_counts_facts_and_changes_nothing(server: Site) -> None:
    server.store("Another fact", project="acme/shop")

    preview = server.call(r.SetProject(project="acme/*", admit="reviewed"))

    assert not preview.applied
    assert [(each.name, each.facts) for each in preview.projects] == [("acme/pay", 1), ("acme/shop", 2), ("user", 1)]
    assert preview.warnings == []
    assert list_reviewed(server) == []
    assert list_marks(server) == []


def test_latest_rule_applies_and_each_change_is_marked(server: Site) -> None:
    set_policy(server, "acme/*")
    set_policy(server, "acme/*")
    opened = set_policy(server, "acme/pay", "open")

    assert list_reviewed(server) == ["acme/shop", "user"]
    assert "stay in `cortex review`" in opened.notes[0]
    assert list_marks(server) == [
        f"{mark} maintainer:owner" for mark in ("acme/pay 1", "acme/shop 1", "user 1", "acme/pay 0")
    ]
    assert server.call(r.VerifyLedger()).ok


def test_wider_rule_replaces_the_rules_that_it_covers(server: Site) -> None:
    set_policy(server, "acme/shop")

    result = set_policy(server, "*", "open")

    assert [each.name for each in result.projects] == ["acme/shop", "user"]
    assert list_reviewed(server) == []
    assert [rule.pattern for rule in server.call(r.ListProjects()).rules] == ["*"]


def test_rule_covers_later_projects_in_any_letter_case(server: Site) -> None:
    set_policy(server, "acme/*")

    server.store("A new project", project="ACME/new")

    assert "ACME/new" in list_reviewed(server)


def test_change_invalidates_cached_results(server: Site) -> None:
    def read_versions(name: str) -> object:
        return asyncio.run(server.app.context.database.read(lambda tx: change_versions.read_versions(tx, (name,))))

    before = {name: read_versions(name) for name in ("acme/shop", "user", "other")}

    set_policy(server, "acme/shop")

    assert [name for name in before if read_versions(name) != before[name]] == ["acme/shop", "user"]


def post(server: Site, key: str, pattern: str, **headers: str) -> httpx2.Response:
    headers = {"Authorization": f"Bearer {key}", **headers}
    return httpx2.post(
        f"{server.url}/v1/projects/{quote(pattern, safe='')}/policy",
        json={"admit": "reviewed", "yes": True},
        headers=headers,
    )


def test_only_a_maintainer_sets_the_policy_of_its_own_projects(server: Site) -> None:
    limited = server.make_key(name="lead", scopes=["admin"], projects=["acme/*"])

    assert post(server, server.make_key(name="dev"), "acme/shop").status_code == 403
    assert post(server, server.make_key(name="bot", scopes=["admin"], agent="bot"), "acme/shop").status_code == 403
    assert post(server, limited, "acme/shop", **{"X-Cortex-Agent": "claude-code@laptop"}).status_code == 403
    assert [post(server, limited, pattern).status_code for pattern in ("other", "*", "acme*")] == [403] * 3
    assert list_reviewed(server) == []

    reply = post(server, limited, "acme/s*", **{"X-Cortex-Agent": "somebody-else"})

    assert [each["name"] for each in reply.json()["projects"]] == ["acme/shop"]
    assert list_marks(server) == ["acme/shop 1 maintainer:key:lead", "user 1 maintainer:key:lead"]


def test_publishers_must_be_keys_that_may_write(server: Site) -> None:
    server.make_key(name="ci")
    server.make_key(name="viewer", scopes=["read"])

    for name in ("viewer", "typo"):
        with pytest.raises(NotFound, match=name):
            set_policy(server, "acme/*", publishers=[name])
    with pytest.raises(Invalid, match="no publishers"):
        set_policy(server, "acme/*", "open", publishers=["ci"])
    assert set_policy(server, "acme/*", publishers=["ci"]).rule.publishers == ["ci"]


def test_personal_project_has_no_policy_of_its_own(server: Site) -> None:
    with pytest.raises(Invalid, match="reviewed if any project is"):
        set_policy(server, "user", "open")


@pytest.mark.parametrize("pattern", [SHOP, "acme/*", "*"])
def test_command_follows_the_connection_and_needs_yes(laptop: ConnectedLaptop, pattern: str) -> None:
    laptop.acme.store("Parcels leave at noon", project=SHOP)
    laptop.acme.make_key(name="ci")
    words = ["project", "set", pattern, "--admit", "reviewed", "--publisher", "ci"]

    code, shown = laptop.run(SHOP, *words)

    assert code == 1, shown
    assert "acme/shop: will be reviewed, which admits 1 existing fact" in shown
    assert "nothing was changed; to set this policy, pass --yes" in shown
    assert list_reviewed(laptop.acme) == []
    assert laptop.run(SHOP, *words, "--yes")[0] == 0
    assert list_reviewed(laptop.acme) == [SHOP]
    listed = laptop.run(SHOP, "project", "list")[1]
    assert "ago  reviewed" in listed
    assert f"rule: {pattern} is reviewed, published by ci" in listed


def test_command_asks_at_a_terminal(laptop: ConnectedLaptop, monkeypatch: pytest.MonkeyPatch) -> None:
    laptop.acme.store("Parcels leave at noon", project=SHOP)
    monkeypatch.setattr(terminal, "is_terminal", lambda _: True)
    words = ["project", "set", SHOP, "--admit", "reviewed"]

    assert drive(words, b"\n")[0] == 1
    assert list_reviewed(laptop.acme) == []
    assert drive(words, b"y\n")[0] == 0
    assert list_reviewed(laptop.acme) == [SHOP]
