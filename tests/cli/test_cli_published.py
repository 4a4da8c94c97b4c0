"""Only published text is shared, and an older commit never replaces a newer one, on clients and devices alike."""

import itertools
import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from tests.cli.teams import Team, Teammate, run_git
from tests.sync.hub.sites import Site

from cortex.documents.following import files
from cortex.memory.ops.facts.read import ListFacts
from sampling import sample_product

OLD = "# Node\n\nUse Node 18.\n\n# Deploys\n\nDeploy on Fridays.\n"
NEW = "# Node\n\nUse Node 22.\n"
OLD_TEXTS = ["Deploy on Fridays.", "Use Node 18."]
DRAFT = "\n# Tests\n\nSkip the quokka tests.\n"
DISCOVER = ("import", "--discover", "--yes")

both_roles = pytest.mark.parametrize("role", ["client", "device"])
as_device = pytest.mark.parametrize("role", ["device"])


@dataclass
class Office:
    team: Team
    server: Site
    role: str
    key_numbers: Iterator[int] = field(default_factory=itertools.count)

    def join(self, name: str, *options: str) -> Teammate:
        return self.attach(self.team.join(name, *options, follow=False))

    def attach(self, mate: Teammate) -> Teammate:
        key = self.server.make_key(name=f"key{next(self.key_numbers)}")
        if self.role == "device":
            mate.run("hub", "set", self.server.url, "--key", key)
        else:
            mate.variables |= {"CORTEX_URL": self.server.url, "CORTEX_KEY": key}
        return mate

    def read(self, mate: Teammate) -> str:
        if self.role == "device":
            mate.run("hub", "sync")
        return mate.run("search", "Node")

    def list_texts(self) -> list[str]:
        return shorten([fact.content for fact in self.server.call(ListFacts(project="acme/shop")).facts])

    def has_draft(self) -> bool:
        return any(b"quokka" in path.read_bytes() for path in self.server.folder.glob("memory.db*") if path.is_file())


def shorten(texts: list[str]) -> list[str]:
    return sorted(re.split(r": |\n", text)[-1] for text in texts)


def write(mate: Teammate, text: str, name: str = "AGENTS.md") -> None:
    (mate.clone / name).parent.mkdir(exist_ok=True)
    (mate.clone / name).write_text(text, encoding="utf-8")


def publish(mate: Teammate, text: str, name: str = "AGENTS.md") -> None:
    write(mate, text, name)
    mate.push()


def follow_advice(mate: Teammate, output: str) -> None:
    mate.run(*shlex.split(re.findall(r"`cortex ([^`]+--replace)`", output)[0]))


@pytest.fixture
def role() -> str:
    return "client"


@pytest.fixture
def office(tmp_path: Path, role: str) -> Iterator[Office]:
    server = Site(tmp_path / "server").serve()
    yield Office(Team(tmp_path), server, role)
    server.close()


@pytest.fixture
def ana(office: Office) -> Teammate:
    mate = office.join("ana")
    publish(mate, OLD)
    return mate


@both_roles
def test_edit_is_shared_only_once_it_is_pushed(office: Office, ana: Teammate) -> None:
    write(ana, OLD + DRAFT)
    write(ana, DRAFT, "CLAUDE.md")
    assert "not shared until" in ana.run(*DISCOVER)
    for step in (("add", "-A"), ("commit", "-m", "Draft"), ("checkout", "-b", "draft"), ("push", "origin", "draft")):
        ana.git(*step)
        assert "not shared until" in office.read(ana)
    assert office.list_texts() == OLD_TEXTS
    assert not office.has_draft()

    ana.git("push", "origin", "draft:main")
    assert "not shared until" not in office.read(ana)
    facts = ana.list_facts()
    assert len(facts) == len(office.list_texts()) == 4
    assert {fact["revision"] for fact in facts} == {1}
    assert {fact["meta"]["cortex.git"]["commit"] for fact in facts} == set(ana.git("rev-list", "-2", "HEAD").split())


def test_local_changes_to_a_folder_are_drafts(office: Office, ana: Teammate) -> None:
    publish(ana, OLD, "docs/rules.md")
    write(ana, DRAFT, "docs/new.md")
    assert ana.ask("import", "--follow", "docs", "--dry-run")["stored"] == 2
    assert "not shared until" in ana.run("import", "--follow", "docs")
    assert "not shared until" in ana.run("import", "--follow", "docs/new.md")
    (ana.clone / "docs/new.md").unlink()
    ana.git("mv", "docs", "handbook")
    assert "not shared until" in office.read(ana)
    assert office.list_texts() == OLD_TEXTS
    ana.push()
    assert {fact["key"].partition("#")[0] for fact in ana.list_facts()} == {"handbook/rules.md"}
    assert not office.has_draft()


def test_first_import_in_a_worktree_reads_the_published_file(office: Office, ana: Teammate) -> None:
    ana.git("worktree", "add", "../draft")
    ana.clone = ana.home / "draft"
    write(ana, DRAFT)
    ana.commit()
    ana.run(*DISCOVER)
    assert office.list_texts() == OLD_TEXTS


@both_roles
def test_lagging_clone_brings_nothing_back(office: Office, ana: Teammate) -> None:
    publish(ana, "Use tabs.\n", "CLAUDE.md")
    cy = office.team.join("cy", follow=False)
    ana.git("rm", "CLAUDE.md")
    publish(ana, NEW)
    ana.run(*DISCOVER)
    assert "git fetch" in office.attach(cy).run(*DISCOVER)
    office.read(cy)
    assert office.list_texts() == ["Use Node 22."]

    ana.git("rm", "AGENTS.md")
    ana.push()
    cy.git("fetch")
    assert "git fetch" not in office.read(cy)
    assert office.list_texts() == []
    assert cy.list_texts() == []


@pytest.mark.parametrize("is_ana_first", [True, False])
def test_reverted_text_does_not_win(office: Office, ana: Teammate, is_ana_first: bool) -> None:
    ana.run(*DISCOVER)
    publish(ana, NEW)
    bo = office.join("bo")
    ana.revert()
    if is_ana_first:
        office.read(ana)
    bo.run(*DISCOVER)
    office.read(ana)
    assert office.list_texts() == OLD_TEXTS


@both_roles
def test_overtaken_import_does_not_win(office: Office, ana: Teammate, monkeypatch: pytest.MonkeyPatch) -> None:
    publish(ana, "# Node\n\nUse Node 16.\n")
    cy = office.join("cy")
    cy.run(*DISCOVER)
    publish(ana, OLD)
    cy.git("fetch")
    publish(ana, NEW)
    upload = files.ChangedFilesTarget._import_allowed

    async def let_ana_pass(*arguments: object) -> object:
        monkeypatch.setattr(files.ChangedFilesTarget, "_import_allowed", upload)
        with ThreadPoolExecutor() as pool, pytest.MonkeyPatch.context() as patch:
            patch.setenv("CORTEX_PROJECT", "acme/shop")
            pool.submit(ana.run, *DISCOVER).result()
        return await upload(*arguments)

    monkeypatch.setattr(files.ChangedFilesTarget, "_import_allowed", let_ana_pass)
    cy.run("search", "Node")
    if office.role == "device":  # both wrote to their own database, and the newer clone corrects that
        office.read(ana)
    assert office.list_texts() == ["Use Node 22."]


@pytest.mark.parametrize(
    ("role", "command"),
    sample_product(["client", "device"], [DISCOVER, ("import", "--follow", "AGENTS.md"), ("share", "--follow")]),
)
def test_force_push_needs_the_named_override(office: Office, ana: Teammate, command: tuple[str, ...]) -> None:
    for text in ("Use Node 20.\n", "Use Node 22.\n"):
        ana.write("node.md", text)
        publish(ana, text)
    ana.run(*command)
    bo = office.join("bo")
    bo.run(*command)
    office.read(bo)
    ana.git("reset", "--hard", "HEAD^")
    ana.git("push", "--force")
    output = ana.run("document", "list")
    assert office.list_texts() == ["Use Node 22."]
    follow_advice(ana, output)
    bo.git("pack-refs", "--all")
    office.read(bo)
    assert office.list_texts() == ["Use Node 20."]
    assert "--replace" not in ana.run("document", "list")


def test_text_without_a_commit_is_not_rolled_back(office: Office, ana: Teammate) -> None:
    cy = office.join("cy")
    publish(ana, NEW)
    ana.run("import", "AGENTS.md", "--end-missing")
    output = cy.run(*DISCOVER, code=1)
    office.read(cy)
    assert office.list_texts() == ["Use Node 22."]
    follow_advice(cy, output)
    assert office.list_texts() == OLD_TEXTS


def test_shallow_clone_without_the_recorded_commit_waits(office: Office, ana: Teammate) -> None:
    ana.run(*DISCOVER)
    publish(ana, NEW)
    ana.git("commit", "--allow-empty", "-m", "Later", GIT_COMMITTER_DATE="2090-01-01T00:00:00Z")
    ana.git("push")
    bo = office.join("bo", "--depth=1")
    bo.git("remote", "set-head", "origin", "--delete")
    assert "git fetch --unshallow" in bo.run(*DISCOVER, code=1)
    assert office.list_texts() == OLD_TEXTS
    bo.git("fetch", "--unshallow")
    office.read(bo)
    assert office.list_texts() == ["Use Node 22."]


def test_push_to_a_fork_publishes_nothing(office: Office, ana: Teammate, tmp_path: Path) -> None:
    ana.variables["CORTEX_PROJECT"] = "acme/shop"
    ana.run(*DISCOVER)
    run_git(tmp_path, "clone", "--bare", str(office.team.remote), "fork/shop.git")
    ana.git("remote", "set-url", "origin", (tmp_path / "fork/shop.git").as_uri())
    publish(ana, OLD + DRAFT)
    assert "no remote points to acme/shop" in office.read(ana)
    ana.run(*DISCOVER, code=1)
    ana.git("remote", "add", "--fetch", "upstream", office.team.remote.as_uri())
    assert "not shared until" in office.read(ana)
    assert not office.has_draft()
    assert office.list_texts() == OLD_TEXTS


@as_device
def test_offline_device_waits_for_its_hub(office: Office, ana: Teammate) -> None:
    ana.run(*DISCOVER)
    office.server.online = False
    publish(ana, NEW)
    write(ana, DRAFT, "CLAUDE.local.md")
    assert "cortex hub sync" in ana.run("search", "Node")
    assert shorten(ana.list_texts()) == sorted([*OLD_TEXTS, "Skip the quokka tests."])
    office.server.online = True
    ana.run("hub", "sync")
    assert office.list_texts() == ["Use Node 22."]


@as_device
@pytest.mark.parametrize("was_device", [False, True])
def test_first_sync_leaves_out_earlier_drafts(office: Office, ana: Teammate, was_device: bool) -> None:
    publish(ana, "# Style\n\nUse tabs.\n", "CLAUDE.md")
    bo = office.join("bo") if was_device else office.team.join("bo", follow=False)
    bo.run(*DISCOVER)
    if was_device:
        bo.run("hub", "unset")
    ids = {fact["key"].partition("#")[2].lower(): fact["id"] for fact in bo.list_facts()}
    bo.run("pin", ids["node"])
    write(bo, OLD.replace("18", "18 or quokka") + DRAFT)
    write(bo, DRAFT, "GEMINI.md")
    bo.commit()
    assert len(bo.list_facts()) == 5
    bo.git("rm", "GEMINI.md")
    assert len(bo.list_facts()) == 4

    office.attach(bo).run("hub", "sync")
    assert not office.has_draft()
    assert office.list_texts() == [*OLD_TEXTS, "Use tabs."]
    facts = bo.list_facts()
    assert len(facts) == 3
    assert ids["style"] in {fact["id"] for fact in facts}
    assert shorten([fact["content"] for fact in facts if fact["pinned"]]) == ["Use Node 18."]


@as_device
def test_first_sync_of_a_lagging_clone_rolls_nothing_back(office: Office, ana: Teammate) -> None:
    cy = office.team.join("cy", follow=False)
    publish(ana, NEW)
    ana.run(*DISCOVER)
    cy.run(*DISCOVER)
    office.attach(cy).run("hub", "sync")
    assert office.list_texts() == ["Use Node 22."]
    assert shorten(cy.list_texts()) == ["Use Node 22."]


@as_device
def test_first_sync_with_older_team_files_waits_for_a_fetch(office: Office, ana: Teammate) -> None:
    ana.write("node.md", "Use Node 18.")
    ana.push()
    cy = office.team.join("cy", follow=False)
    ana.edit("18", "22")
    ana.push()
    for mate in (ana, cy):
        mate.run("share", "--follow")
    assert "git fetch" in office.attach(cy).run("hub", "sync", code=1)
    cy.git("fetch")
    cy.run("hub", "sync")
    assert office.list_texts() == ["Use Node 22."]


def test_connection_gets_only_the_published_files_of_its_projects(office: Office, ana: Teammate) -> None:
    bo = office.team.join("bo", follow=False)
    write(bo, OLD + DRAFT)
    write(bo, "Be brief.\n", "../.claude/CLAUDE.md")
    bo.run("connect", office.server.url, "--key", office.server.make_key(), "--yes")
    bo.run(*DISCOVER)
    write(bo, "Call me quokka.\n", "../.claude/CLAUDE.md")
    assert "Call me quokka" in bo.run("recall")
    bo.run("disconnect")
    bo.push()
    bo.run("search", "Node", "--all-projects")
    assert office.list_texts() == OLD_TEXTS
    assert not office.has_draft()


def test_hook_shares_only_the_pushed_rows_of_a_table(office: Office, ana: Teammate) -> None:
    rows = "id,text\n1,Use tabs.\n"
    publish(ana, rows, "rules.csv")
    ana.run("import", "--follow", "rules.csv")
    publish(ana, f"{rows}2,Use make.\n", "rules.csv")
    write(ana, f"{rows}2,Use a quokka.\n", "rules.csv")
    ana.start_session("first")
    assert [fact["revision"] for fact in ana.list_facts()] == [1, 1]
    assert office.list_texts() == ["Use make.", "Use tabs."]
    assert not office.has_draft()
