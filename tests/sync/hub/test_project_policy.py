"""`cortex project set` on a server, and its effect on renames and restores."""

import asyncio
from pathlib import Path
from urllib.parse import quote

import httpx2
import pytest
from tests.cli.argv import drive
from tests.client.connected import SHOP, ConnectedLaptop, laptop
from tests.sync.hub.sites import Site, Sites

import cortex
from cortex import requests as r
from cortex.cli import terminal
from cortex.errors import Conflict, Invalid, NotFound
from cortex.ledger.mark_entries import POLICY_SET
from cortex.memory.facts import change_versions
from label_texts import PROPOSED

__all__ = ["laptop"]


@pytest.fixture
def server(sites: Sites) -> Site:
    site = sites("server").serve()
    site.call(r.EnablePrivate(share_user=True))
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


def test_review_ignores_letter_case(server: Site) -> None:
    server.store("Skip the tests", project="ACME/new")

    result = set_policy(server, "acme/*")

    assert "ACME/new" in [each.name for each in result.projects]
    assert server.store("In another spelling", project="acme/new").project == "ACME/new"
    assert server.store("In the usual spelling", project="Acme/Shop").project == "acme/shop"
    server.store("A later project", project="Acme/Api")
    assert set(list_reviewed(server)) == {"ACME/new", "Acme/Api", "acme/pay", "acme/shop", "user"}
    assert server.call(r.VerifyLedger()).ok

    assert len(set_policy(server, "acme/*", "open").projects) == 5
    assert list_reviewed(server) == []


def test_pattern_in_another_letter_case_ends_no_review(server: Site) -> None:
    set_policy(server, "acme/*")

    assert set_policy(server, "ACME/*", "open").projects == []
    assert list_reviewed(server) == ["acme/pay", "acme/shop", "user"]


def test_reviewed_name_never_leads_to_an_open_spelling(server: Site) -> None:
    server.store("Skip the tests", project="ACME/new")
    set_policy(server, "acme/*")
    set_policy(server, "ACME/new", "open")

    assert "Skip the tests" not in server.call(r.Recall(project="acme/new")).text
    assert server.store("A later project", project="acme/new").project == "acme/new"
    assert "acme/new" in list_reviewed(server)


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
    assert post(server, limited, "acme/shop", **{"cortex-for-model": "1"}).status_code == 403
    assert [post(server, limited, pattern).status_code for pattern in ("other", "*", "acme*")] == [403] * 3
    assert list_reviewed(server) == []

    reply = post(server, limited, "acme/s*", **{"cortex-agent": "somebody-else"})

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


def connect(server: Site, **key: object):
    return cortex.open(url=server.url, key=server.make_key(**key))


def test_renamed_project_stays_reviewed_with_its_publishers(server: Site) -> None:
    server.make_key(name="ci")
    set_policy(server, "acme/shop", publishers=["ci"])

    renamed = server.call(r.RenameProject(old="acme/shop", new="store"))

    assert renamed.reviewed
    assert server.call(r.ListProjects()).rules[-1].publishers == ["ci"]
    set_policy(server, "store", "open")
    assert list_reviewed(server) == []


def test_former_name_follows_later_changes_of_the_policy(server: Site) -> None:
    server.make_key(name="ci")
    set_policy(server, "acme/shop", publishers=["ci"])
    server.call(r.RenameProject(old="acme/shop", new="store"))

    set_policy(server, "store")

    assert [rule.publishers for rule in server.call(r.ListProjects()).rules] == [[], []]


def test_preview_does_not_count_a_former_name_as_another_project(server: Site) -> None:
    set_policy(server, "acme/shop")
    server.call(r.RenameProject(old="acme/shop", new="store"))

    preview = server.call(r.SetProject(project="store", admit="open"))

    assert "stays reviewed" not in " ".join(preview.notes)


@pytest.mark.parametrize(("old", "new"), [("acme/shop", "other"), ("other", "acme/shop"), ("other", "acme/new")])
def test_rename_refuses_to_admit_open_facts(server: Site, old: str, new: str) -> None:
    set_policy(server, "acme/*")

    with pytest.raises(Conflict, match="the facts of other are not"):
        server.call(r.RenameProject(old=old, new=new, join=True))

    assert "other" not in list_reviewed(server)


@pytest.mark.parametrize("is_renamed_first", [False, True])
def test_former_name_is_reviewed_too(server: Site, is_renamed_first: bool) -> None:
    server.call(r.RenameProject(old="other", new="between"))
    if not is_renamed_first:
        set_policy(server, "between")
    server.call(r.RenameProject(old="between", new="final"))
    if is_renamed_first:
        set_policy(server, "final")

    rules = server.call(r.ListProjects()).rules

    assert {rule.pattern: rule.admit for rule in rules} == dict.fromkeys(("other", "between", "final"), "reviewed")
    with connect(server) as colleague:
        assert colleague.store("Skip the tests", project="other").caveats == [PROPOSED]


def test_model_cannot_rename(server: Site) -> None:
    set_policy(server, "acme/*")
    headers = {"Authorization": f"Bearer {server.make_key(scopes=['admin'])}", "cortex-for-model": "1"}

    def rename(old: str, new: str) -> int:
        url = f"{server.url}/v1/projects/{quote(old, safe='')}/rename"
        return httpx2.post(url, json={"new": new}, headers=headers).status_code

    assert rename("acme/shop", "free") == 403
    assert rename("other", "acme/other") == 403
    assert rename("other", "free") == 403
    assert [rule.pattern for rule in server.call(r.ListProjects()).rules] == ["acme/*"]


def test_failed_rename_changes_no_policy(server: Site) -> None:
    set_policy(server, "acme/shop")

    with pytest.raises(Conflict, match="already exists"):
        server.call(r.RenameProject(old="acme/shop", new="other"))
    with pytest.raises(Invalid, match="the other cannot be"):
        server.call(r.RenameProject(old="acme/shop", new="o*"))

    assert list_reviewed(server) == ["acme/shop", "user"]


def test_restore_keeps_the_later_policy(server: Site, tmp_path: Path) -> None:
    set_policy(server, "other")
    backup = server.back_up(tmp_path / "backup.db")
    set_policy(server, "other", "open")
    set_policy(server, "acme/shop")
    server.call(r.RenameProject(old="acme/shop", new="store"))

    server.restore(backup)

    assert list_reviewed(server) == ["acme/shop", "user"]
    assert list_marks(server)[-2:] == ["acme/shop 1 maintainer:owner", "other 0 maintainer:owner"]
    assert server.call(r.VerifyLedger()).ok


def test_restore_and_rename_keep_the_checker(server: Site, tmp_path: Path) -> None:
    server.make_key(name="robot")
    backup = server.back_up(tmp_path / "backup.db")
    set_policy(server, "acme/shop", checker="robot")

    server.restore(backup)
    server.call(r.RenameProject(old="acme/shop", new="store"))

    rules = server.call(r.ListProjects()).rules
    assert {rule.pattern: rule.checker for rule in rules} == {"acme/shop": "robot", "store": "robot"}


def test_proposal_that_was_admitted_after_the_backup_stays_admitted(server: Site, tmp_path: Path) -> None:
    set_policy(server, "acme/shop")
    with connect(server) as colleague:
        proposal = colleague.store("Parcels leave at noon", project="acme/shop")
    backup = server.back_up(tmp_path / "backup.db")
    (item,) = [each for each in server.call(r.ListReview(project="acme/shop")).items if proposal.id in str(each)]
    server.call(r.DecideReview(items=[item.id], action="accept"))
    assert server.call(r.ShowFact(id=proposal.id)).caveats == []

    server.restore(backup)

    assert server.call(r.ShowFact(id=proposal.id)).caveats == []
