"""Any connected clone keeps the documents of its project up to date, from the published commit alone."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from starlette.types import ASGIApp, Receive, Scope, Send
from tests.cli.teams import Team, Teammate, run_git
from tests.cli.test_cli_published import DISCOVER, NEW, OLD, OLD_TEXTS, follow_advice, publish, shorten, write
from tests.sync.hub.sites import Site

import forked
from cortex import settings
from cortex.base import ids
from cortex.documents.following import adoption, import_counts
from cortex.documents.following.import_counts import PublishedDocument, ReadFollowed, UpdateFollowed
from cortex.documents.imports.documents import EndDocuments, FollowedEntry
from cortex.documents.watchlist import check, sources
from cortex.memory.ops.erasure.requests import DeleteProject
from cortex.memory.ops.facts.read import ListFacts
from cortex.settings.connections import bind_settings
from cortex.trust.ops.admission.project_policy import SetProject
from earlier_releases import return_to_schema_19, use_release
from hook_timeouts import PATIENT_CORTEX
from label_texts import POSSIBLY_OUTDATED
from sampling import sample_product

SHOP = "acme/shop"
NEW_TEXTS = ["Use Node 22."]
REFRESH = ("import", "--refresh")
LATER = {"GIT_COMMITTER_DATE": "2099-01-01T00:00:00Z"}


class CountingSite(Site):
    """`paths` leaves out the checks of the server's history, which arrive from the background at any time."""

    paths: list[str]
    all_paths: list[str]

    def build_handler(self) -> ASGIApp:
        handle = super().build_handler()
        self.paths = []
        self.all_paths = []

        async def record(scope: Scope, receive: Receive, send: Send) -> None:
            self.all_paths.append(scope["path"])
            if scope["path"] != "/v1/ledger/growth":
                self.paths.append(scope["path"])
            await handle(scope, receive, send)

        return record


class Company:
    def __init__(self, folder: Path) -> None:
        self.team = Team(folder)
        self.server = CountingSite(folder / "server").serve()
        self.keys = {name: self.server.make_key(name=name) for name in ("ana", "ben", "cy", "ci")}
        self.keys["reader"] = self.server.make_key(name="reader", scopes=["read"])

    def join(self, name: str) -> Teammate:
        mate = self.team.join(name, follow=False, CORTEX_AGENT=name)
        mate.run("connect", self.server.url, "--key", self.keys[name], "--yes")
        return mate

    def check_out(self, name: str, *fetch: str) -> Teammate:
        """Make a checkout as a CI service does, for a job that has only a URL and an API key."""
        home = self.team.folder / name
        job = Teammate(home, home / "build", {"CORTEX_URL": self.server.url, "CORTEX_KEY": self.keys["ci"]})
        job.clone.mkdir(parents=True)
        job.git("init")
        job.git("remote", "add", "origin", self.team.remote.as_uri())
        job.git("fetch", "--no-tags", "--depth=1", "origin", *fetch)
        job.git("checkout", "--detach", "FETCH_HEAD")
        return job

    def list_texts(self) -> list[str]:
        return shorten([fact.content for fact in self.server.call(ListFacts(project=SHOP)).facts])


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    company = Company(tmp_path)
    yield company
    company.server.close()


@pytest.fixture
def ana(company: Company) -> Teammate:
    mate = company.join("ana")
    publish(mate, OLD)
    mate.run(*DISCOVER)
    return mate


@pytest.fixture
def ben(company: Company, ana: Teammate) -> Teammate:
    return company.join("ben")


def read(mate: Teammate) -> str:
    return mate.run("search", "Node")


def run_hook(mate: Teammate, event: str, session: str, **fields: str) -> str:
    body = {"session_id": session, "cwd": str(mate.clone), "hook_event_name": event, **fields}
    with mate.at_work():
        command = [*PATIENT_CORTEX, "hook", "gemini", event]
        done = forked.run(command, input=json.dumps(body).encode(), capture_output=True, check=True, env=os.environ)
    return done.stdout.decode()


def brief(mate: Teammate, session: str) -> str:
    return run_hook(mate, "SessionStart", session, source="startup")


def prompt(mate: Teammate, session: str) -> str:
    return run_hook(mate, "BeforeAgent", session, prompt="Which Node version do we use?")


def list_followed(mate: Teammate) -> list[tuple[str, str]]:
    paths = mate.ask("document", "list")["followed"]
    return sorted((os.path.relpath(each["path"], mate.clone), each["kind"]) for each in paths)


def test_clone_that_only_connected_imports_edits_new_rules_and_deletions(company: Company, ben: Teammate) -> None:
    publish(ben, NEW)
    publish(ben, "Use tabs.\n", "CLAUDE.md")
    assert "Node 22" in read(ben)
    assert company.list_texts() == ["Use Node 22.", "Use tabs."]
    assert list_followed(ben) == [(".", "rules")]
    assert {each["followed"] for each in ben.ask("document", "list")["documents"]} == {True}
    assert "following" in ben.run("document", "list")
    assert "followed files" in ben.run("doctor")

    ben.git("rm", "AGENTS.md")
    ben.push()
    read(company.join("cy"))
    assert company.list_texts() == ["Use tabs."]


@pytest.mark.parametrize("is_later", [True, False])
def test_folder_that_was_left_out_stays_out_for_every_clone(company: Company, is_later: bool) -> None:
    ana = company.join("ana")
    publish(ana, NEW)
    publish(ana, "Use Perl.\n", "lessons/perl.md")
    if is_later:
        ana.run(*DISCOVER)
        ana.run("document", "end", "lessons")
    else:
        ana.run(*DISCOVER, "--exclude", "lessons")
    ben = company.join("ben")
    publish(ben, "Use Tcl.\n", "lessons/tcl.md")

    read(ben)
    ben.run(*DISCOVER)
    ana.git("pull")
    read(ana)
    assert company.list_texts() == NEW_TEXTS

    ben.run("import", "--follow", "lessons")
    assert "Use Tcl." in company.list_texts()


@pytest.mark.parametrize("has_own_source", [True, False])
def test_folder_that_was_left_out_stays_out_after_a_rename(company: Company, has_own_source: bool) -> None:
    ana = company.join("ana")
    publish(ana, NEW)
    publish(ana, "Use Perl.\n", "lessons/perl.md")
    assert "no facts" not in ana.run(*DISCOVER, "--exclude", "lessons")
    ben = company.join("ben")
    if has_own_source:
        ben.run(*DISCOVER)

    ben.git("mv", "lessons", "notes")
    ben.push()
    read(ben)
    publish(ben, "Use Tcl.\n", "notes/tcl.md")
    read(ben)
    read(company.join("cy"))
    ana.git("pull")
    read(ana)

    assert company.list_texts() == NEW_TEXTS


def test_first_briefing_has_the_merged_text(ben: Teammate) -> None:
    publish(ben, NEW)
    briefing = brief(ben, "first")
    assert "Node 22" in briefing
    assert "Node 18" not in briefing


@pytest.mark.parametrize(("old", "new"), [("docs", "handbook"), ("docs/a.md", "docs/b.md")])
def test_followed_path_is_followed_through_a_rename(company: Company, old: str, new: str) -> None:
    ana = company.join("ana")
    publish(ana, OLD, "docs/a.md")
    ana.run("import", "--follow", old)
    ana.git("mv", old, new)
    ana.push()
    ben = company.join("ben")
    name = "handbook/a.md" if old == "docs" else new
    assert {fact["key"].partition("#")[0] for fact in ben.list_facts()} == {name}
    publish(ben, NEW, name)
    publish(ben, "Use tabs.\n", f"{Path(name).parent}/c.md")
    read(ben)
    assert company.list_texts() == NEW_TEXTS + ["Use tabs."] * (old == "docs")
    assert list_followed(ben) == [(new, "folder" if old == "docs" else "file")]


def test_readme_keeps_only_its_decisions(company: Company, ben: Teammate) -> None:
    publish(ben, "# Shop\n\nIt sells hats.\n\n## Decisions\n\nPrices are in cents.\n", "README.md")
    read(ben)
    assert company.list_texts() == sorted([*OLD_TEXTS, "Prices are in cents."])


@pytest.mark.parametrize(("reader", "is_before_import"), sample_product(["ana", "ben"], [True, False]))
def test_clone_repairs_a_restored_server(company: Company, reader: str, is_before_import: bool) -> None:
    mates = {name: company.join(name) for name in ("ana", "ben")}
    publish(mates["ana"], OLD)
    if not is_before_import:
        mates["ana"].run(*DISCOVER)
    backup = company.server.back_up(company.team.folder / "backup.db")
    publish(mates["ana"], NEW)
    mates["ana"].run(*DISCOVER)
    if reader == "ben":
        mates["ben"].pull()
        read(mates["ben"])
    company.server.restore(backup)
    assert company.list_texts() == ([] if is_before_import else OLD_TEXTS)
    assert "Node 22" in read(mates[reader])
    assert company.list_texts() == NEW_TEXTS

    cy = company.join("cy")
    publish(cy, "Use tabs.\n", "CLAUDE.md")
    assert "Use tabs." in shorten(cy.list_texts())


def test_fresh_clone_repairs_a_restore_that_kept_a_deletion(company: Company, ana: Teammate) -> None:
    publish(ana, "# Node\n\nUse Node 18.\n\n# Tabs\n\nUse tabs.\n\n# Deploys\n\nDeploy on Fridays.\n")
    read(ana)
    backup = company.server.back_up(company.team.folder / "backup.db")
    publish(ana, OLD)
    read(ana)
    company.server.restore(backup)
    assert company.list_texts() == OLD_TEXTS
    assert [document.name for document in company.server.call(ReadFollowed(project=SHOP)).documents] == ["AGENTS.md"]
    publish(ana, NEW)
    read(company.join("ben"))
    assert company.list_texts() == NEW_TEXTS


def test_reader_with_a_newer_clone_sees_the_old_text_marked(company: Company, ana: Teammate) -> None:
    reader = company.join("reader")
    assert POSSIBLY_OUTDATED not in brief(reader, "first")
    assert "Node 18" in prompt(reader, "before")
    publish(ana, NEW)
    reader.git("fetch")
    for output in (prompt(reader, "after"), brief(reader, "second"), read(reader), prompt(reader, "later")):
        assert "Node 18" in output
        assert POSSIBLY_OUTDATED in output
    assert "read-only" in reader.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS

    read(ana)
    assert "outdated" not in read(reader)


def test_only_a_publisher_updates_a_reviewed_project(company: Company, ana: Teammate, ben: Teammate) -> None:
    company.server.call(SetProject(project=SHOP, admit="reviewed", publishers=["ci"], yes=True))
    publish(ana, NEW)
    ben.pull()
    for member in (ana, ben):  # Ana has a source of her own
        assert POSSIBLY_OUTDATED in read(member)
        assert "may not publish" not in brief(member, "first")
    assert "project is reviewed" in ana.run(*DISCOVER, code=1)
    assert "--publisher" in ben.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS

    company.check_out("job", "+HEAD:refs/remotes/origin/main").run(*REFRESH)

    assert company.list_texts() == NEW_TEXTS
    for member in (ana, ben):
        assert "outdated" not in read(member)


def test_member_who_follows_files_can_join_a_reviewed_project(company: Company, ana: Teammate) -> None:
    company.server.call(SetProject(project=SHOP, admit="reviewed", yes=True))
    publish(ana, "Use tabs.\n", "CLAUDE.md")
    cy = company.team.join("cy", follow=False, CORTEX_AGENT="cy")
    cy.run(*DISCOVER)
    connect = ("connect", company.server.url, "--key", company.keys["cy"])

    for output in (cy.run(*connect, code=1), cy.run(*connect, "--yes")):
        assert "the team gets as published" not in output
        assert "kept private" in output
    assert company.list_texts() == OLD_TEXTS
    assert "Use tabs" in cy.run("search", "tabs")


def test_clone_that_is_behind_sees_the_new_text_unmarked(company: Company, ana: Teammate, ben: Teammate) -> None:
    read(ben)
    publish(ana, NEW)
    read(ana)
    output = read(ben)
    assert "Node 22" in output
    assert "outdated" not in output
    assert company.list_texts() == NEW_TEXTS


def test_prompt_hook_makes_one_request(company: Company, ben: Teammate) -> None:
    brief(ben, "first")
    for session in ("unchanged", "changed"):
        company.server.paths.clear()
        assert "Node 18" in prompt(ben, session)
        assert company.server.paths == ["/v1/hook-facts"]
        publish(ben, NEW)


def test_force_push_warns_every_clone_and_needs_replace(company: Company, ben: Teammate) -> None:
    write(ben, NEW)
    ben.git("commit", "--amend", "-am", "Rewrite", **LATER)
    ben.git("push", "--force", "origin", "HEAD")
    for mate in (company.join("reader"), company.join("cy"), ben):
        output = read(mate)
        assert "force-push" in output
        assert POSSIBLY_OUTDATED in output
    assert "force-push" in ben.run("doctor", code=1)
    assert "force-push" in ben.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS
    follow_advice(ben, output)
    assert company.list_texts() == NEW_TEXTS
    assert "force-push" not in read(ben)


@pytest.mark.parametrize(("stopper", "argument"), sample_product(["ana", "ben"], ["docs/a.md", "docs"]))
def test_stop_holds_for_every_clone(company: Company, stopper: str, argument: str) -> None:
    mates = {"ana": company.join("ana")}
    publish(mates["ana"], OLD, "docs/a.md")
    mates["ana"].run("import", "--follow", "docs")
    mates["ben"] = company.join("ben")
    assert "no longer following" in mates[stopper].run("document", "end", argument, "--keep-facts")
    publish(mates["ben"], NEW, "docs/a.md")
    publish(mates["ben"], "Use tabs.\n", "docs/b.md")
    for mate in mates.values():
        mate.pull()
        assert "outdated" not in read(mate)
        assert list_followed(mate) == ([] if argument == "docs" else list_followed(mates["ana"]))
    assert company.list_texts() == OLD_TEXTS + ["Use tabs."] * (argument != "docs")

    mates["ben"].run("import", "--follow", "docs")
    publish(mates["ana"], "Use Node 24.\n", "docs/a.md")
    read(mates["ana"])
    assert company.list_texts() == ["Use Node 24.", "Use tabs."]


def test_document_that_the_operator_ended_stays_ended(company: Company, ana: Teammate, ben: Teammate) -> None:
    read(ben)
    company.server.call(EndDocuments(names=["AGENTS.md"], project=SHOP))
    publish(ana, NEW)
    ben.pull()
    read(ana)
    read(ben)
    assert company.list_texts() == []


def test_reader_cannot_stop_following(company: Company, ana: Teammate) -> None:
    reader = company.join("reader")
    reader.run("document", "end", "AGENTS.md", "--keep-facts", code=1)
    assert list_followed(reader) == [(".", "rules")]


def test_disconnect_imports_nothing_locally_and_stops_nobody(company: Company, ana: Teammate, ben: Teammate) -> None:
    read(ben)
    ben.run("disconnect")
    assert ben.list_texts() == []
    assert list_followed(ben) == []
    ana.run("disconnect")
    cy = company.join("cy")
    publish(cy, NEW)
    read(cy)
    assert company.list_texts() == NEW_TEXTS


def test_deleted_clone_marks_nothing(company: Company, ben: Teammate) -> None:
    read(ben)
    first = ben.clone
    ben.clone = ben.home / "second"
    run_git(ben.home, "clone", company.team.remote.as_uri(), "second")
    shutil.rmtree(first)
    assert "outdated" not in prompt(ben, "first") + read(ben)
    ben.run("doctor")


def test_other_formats_stay_with_their_follower_and_are_marked(company: Company) -> None:
    ana = company.join("ana")
    publish(ana, "id,content\n1,Use Node 18.\n", "docs/table.csv")
    publish(ana, "Use tabs.\n", "docs/a.md")
    ana.run("import", "--follow", "docs")
    ben = company.join("ben")
    assert "outdated" not in read(ben)
    write(ben, "Use spaces.\n", "docs/a.md")
    publish(ben, "id,content\n1,Use Node 22.\n", "docs/table.csv")
    assert POSSIBLY_OUTDATED in read(ben)
    assert company.list_texts() == ["Use Node 18.", "Use spaces."]
    assert "docs/table.csv" in ben.run(*REFRESH, code=1)
    ana.pull()
    read(ana)
    assert "outdated" not in read(ben)


def test_clone_sends_only_published_markdown(company: Company, ben: Teammate, monkeypatch: pytest.MonkeyPatch) -> None:
    secret = "The quokka stays here.\n"
    (ben.home / "outside.md").write_text(secret)
    (ben.home / ".claude").mkdir()
    (ben.home / ".claude/CLAUDE.md").write_text(secret)
    tracked = ["docs/table.csv", "docs/notes.txt", "docs/page.html", "docs/.env.md", ".env", "docs/adr/0001-a.rst"]
    (ben.clone / "docs/adr").mkdir(parents=True)
    for name in tracked:
        write(ben, secret, name)
    (ben.clone / "docs/link.md").symlink_to(ben.home / "outside.md")
    (ben.clone / "GEMINI.md").symlink_to("docs/notes.txt")
    (ben.clone / "linked").symlink_to(ben.home)
    write(ben, "ignored.md\n", ".gitignore")
    write(ben, "Use tabs.\n\n@../outside.md\n@docs/ignored.md\n@docs/notes.txt\n", "CLAUDE.md")
    publish(ben, "Use cents.\n", "docs/fine.md")
    write(ben, secret, "docs/unpushed.md")
    ben.commit()
    local = ["docs/ignored.md", "docs/untracked.md", "CLAUDE.local.md", "docs/fine.md", "AGENTS.md"]
    for name in local:
        write(ben, secret, name)
    outside = ["../outside.md", str(ben.home / "outside.md"), "~/outside.md", "linked/outside.md", "other/repo:a.md"]
    names = [*tracked, *local, *outside, "docs/link.md", "GEMINI.md", "docs/unpushed.md", ".git/config"]
    places = [*names, "docs/", "./", "../", "linked/", ".git/"]
    entries = [FollowedEntry(id=ids.uuid8(name), is_followed=True) for name in places]
    company.server.call(UpdateFollowed(entries=entries, project=SHOP))
    commit = ben.git("rev-parse", "origin/main")
    documents = [PublishedDocument(name=name, commit=commit, format=None) for name in names]
    monkeypatch.setattr(import_counts, "_list_published", lambda *_: documents)

    read(ben)
    assert {"Use cents.", *OLD_TEXTS} <= set(company.list_texts())
    stores = [*company.server.folder.glob("memory.db*"), *(ben.home / ".cortex").rglob("*")]
    assert [path for path in stores if path.is_file() and b"quokka" in path.read_bytes()] == []


def test_clone_of_another_repository_sends_nothing(company: Company, ben: Teammate, tmp_path: Path) -> None:
    read(ben)
    fork = tmp_path / "ben" / "fork.git"
    run_git(tmp_path, "clone", "--bare", str(company.team.remote), str(fork))
    ben.git("remote", "set-url", "origin", fork.as_uri())
    publish(ben, NEW)
    ben.variables["CORTEX_PROJECT"] = SHOP
    read(ben)
    ben.clone = ben.home / "other"
    run_git(ben.home, "clone", fork.as_uri(), "other")
    read(ben)
    ben.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS


@pytest.mark.parametrize("extra", [(), ("+refs/heads/main:refs/pipelines/7",)], ids=["github", "gitlab"])
def test_ci_job_needs_one_command(company: Company, ana: Teammate, extra: tuple[str, ...]) -> None:
    publish(ana, NEW)
    publish(ana, "print()\n", "main.py")
    job = company.check_out("job", "+refs/heads/main:refs/remotes/origin/main", *extra)
    assert "1 document up to date" in job.run(*REFRESH)
    assert company.list_texts() == NEW_TEXTS


def test_reused_runner_fetches_before_it_reports_success(company: Company, ana: Teammate) -> None:
    job = company.check_out("job", "+refs/heads/main:refs/remotes/origin/main")
    job.run(*REFRESH)
    publish(ana, NEW)
    job.git("fetch", "origin", ana.git("rev-parse", "HEAD"))
    job.git("checkout", "--detach", "FETCH_HEAD")
    away = company.team.remote.rename(company.team.remote.with_name("away.git"))
    assert "cannot fetch" in job.run(*REFRESH, code=1)
    away.rename(company.team.remote)
    job.run(*REFRESH)
    assert company.list_texts() == NEW_TEXTS


def test_start_hook_does_not_wait_after_connect_or_a_colleagues_import(
    company: Company, ana: Teammate, ben: Teammate
) -> None:
    def needs_waiting() -> bool:
        with ben.at_work():
            bound = bind_settings(settings.load(), SHOP)
            [source] = sources.list_sources(bound)
            return not check.is_current(bound, source, may_be_expired=True)

    assert not needs_waiting()
    publish(ana, NEW)
    read(ana)
    with ben.at_work():
        bound = bind_settings(settings.load(), SHOP)
        assert adoption.notice_stamp(bound, SHOP, ben.clone, company.server.call(ReadFollowed(project=SHOP)).stamp)
    assert not needs_waiting()


def test_deleted_project_follows_nothing(company: Company, ana: Teammate) -> None:
    preview = company.server.call(DeleteProject(name=SHOP))
    company.server.call(DeleteProject(name=SHOP, yes=True, if_digest=preview.digest))
    publish(ana, NEW)
    read(ana)
    read(company.join("cy"))
    assert company.list_texts() == []


def test_ci_job_of_a_pull_request_publishes_nothing(company: Company, ana: Teammate) -> None:
    write(ana, NEW)
    ana.commit()
    ana.git("push", "origin", "HEAD:refs/pull/1/merge")
    company.check_out("job", "+refs/pull/1/merge:refs/remotes/pull/1/merge").run(*REFRESH)
    assert company.list_texts() == OLD_TEXTS


def test_ci_job_fails_if_it_cannot_update(company: Company) -> None:
    branch = "+refs/heads/main:refs/remotes/origin/main"
    assert "follows no documents" in company.check_out("early", branch).run(*REFRESH, code=1)
    ana = company.join("ana")
    publish(ana, OLD)
    ana.run(*DISCOVER)
    publish(ana, NEW)
    ana.push()
    job = company.check_out("job", branch)
    company.team.remote.rename(company.team.remote.with_name("away.git"))
    assert "--unshallow" in job.run(*REFRESH, code=1)


@pytest.mark.parametrize("text", [NEW, "Use Node 22.\n"], ids=["sections", "paragraph"])
def test_review_does_not_blame_an_agent_for_a_merged_edit(company: Company, text: str) -> None:
    ana = company.join("ana")
    publish(ana, text.replace("22", "18"))
    ana.run(*DISCOVER)
    ben = company.join("ben")
    publish(ben, text)
    read(ben)
    assert company.list_texts() == NEW_TEXTS
    assert [item["kind"] for item in ana.ask("review")["items"]] == []

    ben.run("revise", ben.list_facts()[0]["id"], "Use Node 8.")
    ben.run("revise", ana.store("Deploy on Fridays."), "Deploy on Mondays.")
    assert "changed" in [item["kind"] for item in ana.ask("review")["items"]]


def assert_at_rest(company: Company, *mates: Teammate) -> None:
    query = "SELECT count(*) FROM revision"
    before = company.server.column(query)
    for mate in mates:
        read(mate)
    assert company.server.column(query) == before


@pytest.mark.parametrize("is_moved", [False, True])
def test_clone_of_a_checkout_publishes_nothing(company: Company, ana: Teammate, ben: Teammate, is_moved: bool) -> None:
    checkout = ben.home / "acme/shop"
    checkout.parent.mkdir()
    ben.clone = ben.clone.rename(checkout)
    ben.git("checkout", "-b", "draft")
    write(ben, "# Node\n\nUse Bun.\n")
    ben.commit()
    run_git(ben.home, "clone", str(checkout), "scratch")
    ben.clone = ben.home / "scratch"
    if is_moved:
        checkout.rename(ben.home / "moved")
    assert "outdated" not in read(ben)
    assert "not a bare repository" in ben.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS
    publish(ana, NEW)
    assert "Node 22" in read(ana)


def test_unrelated_repository_of_the_same_name_changes_nothing(company: Company, tmp_path: Path) -> None:
    ana = company.join("ana")
    backup = company.server.back_up(tmp_path / "backup.db")
    publish(ana, OLD)
    ana.run(*DISCOVER)
    (tmp_path / "elsewhere").mkdir()
    ben = Team(tmp_path / "elsewhere", is_empty=True).join("ben", follow=False)
    ben.run("connect", company.server.url, "--key", company.keys["ben"], "--yes")
    publish(ben, "Use Bun.\n", "CLAUDE.md")
    read(ben)
    ben.run(*REFRESH, code=1)
    assert company.list_texts() == OLD_TEXTS
    company.server.restore(backup)
    read(ben)
    assert company.list_texts() == []


@pytest.mark.parametrize("is_committed", [False, True])
def test_vault_is_read_as_its_follower_reads_it(company: Company, is_committed: bool) -> None:
    note = "Use Node {}. %%quokka%%\n"
    ana = company.join("ana")
    write(ana, "" if is_committed else ".obsidian\n", ".gitignore")
    write(ana, note.format(18), "docs/a.md")
    publish(ana, "{}", "docs/.obsidian/app.json")
    ana.run("import", "--follow", "docs")
    ben = company.join("ben")
    assert_at_rest(company, ben, ana)
    write(ben, "Use tabs. %%quokka%%\n", "docs/b.md")
    publish(ben, note.format(22), "docs/a.md")
    read(ben)
    assert company.list_texts() == NEW_TEXTS + ["Use tabs."] * is_committed
    ana.pull()
    read(ana)
    assert company.list_texts() == ["Use Node 22.", "Use tabs."]
    assert_at_rest(company, ben, ana)

    ben.git("mv", "docs", "handbook")
    ben.push()
    read(ben)
    assert company.list_texts() == ["Use Node 22.", "Use tabs."]
    assert company.server.column("SELECT content FROM revision WHERE instr(content, 'quokka')") == []


def test_adopting_clone_ignores_its_own_vault_folder(company: Company) -> None:
    ana = company.join("ana")
    publish(ana, OLD, "docs/a.md")
    ana.run("import", "--follow", "docs")
    ben = company.join("ben")
    (ben.clone / "docs/.obsidian").mkdir()
    publish(ben, "Use tabs.\n", "docs/b.md")
    read(ben)
    ana.pull()
    assert "Use tabs." in company.list_texts()
    assert_at_rest(company, ana, ben)


@pytest.mark.parametrize("was_whole", [False, True])
def test_document_keeps_the_format_that_its_follower_chose(company: Company, was_whole: bool) -> None:
    text = "# Shop\n\nIt sells hats.\n\n## Decisions\n\nPrices are in {}.\n"
    ana = company.join("ana")
    publish(ana, text.format("euros"), "docs/a.md")
    if was_whole:
        ana.run("import", "--follow", "docs")
    ana.run("import", "--follow", "docs", "--format", "decisions")
    ben = company.join("ben")
    assert_at_rest(company, ben, ana)
    write(ben, "It sells shoes.\n", "docs/b.md")
    publish(ben, text.format("cents").replace("hats", "caps"), "docs/a.md")
    read(ben)
    assert company.list_texts() == ["It sells hats."] * was_whole + ["Prices are in cents."]


def test_fresh_clone_ends_a_file_that_is_no_longer_included(company: Company) -> None:
    ana = company.join("ana")
    write(ana, "Deploy on Fridays.\n", "extra/x.md")
    publish(ana, "Use tabs.\n\n@extra/x.md\n", "CLAUDE.md")
    ana.run(*DISCOVER)
    ben = company.join("ben")
    write(ben, "Use hooks.\n", "extra/y.md")
    publish(ben, "Use tabs.\n\n@extra/x.md\n@extra/y.md\n", "CLAUDE.md")
    read(ben)
    assert {"Deploy on Fridays.", "Use hooks."} <= set(company.list_texts())
    publish(ben, "Use tabs.\n", "CLAUDE.md")
    assert "1 document up to date" in company.check_out("job", "main").run(*REFRESH)
    assert company.list_texts() == ["Use tabs."]
    ana.pull()
    assert_at_rest(company, ana, ben, company.join("cy"))


def test_fresh_clone_keeps_one_of_two_identical_rule_files(company: Company) -> None:
    ana = company.join("ana")
    publish(ana, OLD, "CLAUDE.md")
    ana.run(*DISCOVER)
    publish(ana, OLD, "AGENTS.md")
    company.check_out("job", "main").run(*REFRESH)
    assert company.list_texts() == OLD_TEXTS
    assert_at_rest(company, company.join("ben"), ana)


@pytest.mark.parametrize("path", ["docs/a.md", "docs"])
def test_document_with_another_name_is_marked_and_not_counted(company: Company, ana: Teammate, path: str) -> None:
    publish(ana, "Use Node 16 for scripts.\n", "docs/a.md")
    ana.run("import", "--follow", path, "--name", "handbook")
    ben = company.join("ben")
    publish(ben, "print()\n", "main.py")
    assert "outdated" not in read(ben)
    assert "1 document up to date" in ben.run(*REFRESH)
    publish(ben, "Use Node 20 for scripts.\n", "docs/a.md")
    assert POSSIBLY_OUTDATED in read(ben)
    assert "handbook" in ben.run(*REFRESH, code=1)
    ana.pull()
    read(ana)
    assert "outdated" not in read(ben)


def test_personal_rule_file_is_updated_but_not_added(company: Company, ana: Teammate, ben: Teammate) -> None:
    write(ben, "Skip the build.\n", "extra/mine.md")
    publish(ben, "Use my laptop.\n\n@extra/mine.md\n", "CLAUDE.local.md")
    read(ben)
    assert company.list_texts() == OLD_TEXTS
    ana.pull()
    ana.run(*DISCOVER)
    publish(ben, "Use any laptop.\n", "CLAUDE.local.md")
    read(ben)
    assert company.list_texts() == sorted([*OLD_TEXTS, "Use any laptop."])


@pytest.mark.parametrize("includer", ["CLAUDE.local.md", ".clinerules/own.txt"])
def test_file_stays_while_a_rule_that_is_never_sent_includes_it(company: Company, includer: str) -> None:
    ana = company.join("ana")
    write(ana, "Use tabs.\n", "extra/x.md")
    publish(ana, f"@{'../' * includer.count('/')}extra/x.md\n", includer)
    ana.run(*DISCOVER)
    read(company.join("ben"))
    assert company.list_texts() == ["Use tabs."]


def test_allowed_secret_is_a_problem_only_once_its_section_changes(company: Company) -> None:
    token = f"\n# Token\n\nUse ghp_{'a1B2c3' * 6} to push.\n"
    ana = company.join("ana")
    publish(ana, OLD + token)
    ana.run(*DISCOVER, "--allow-secret")
    ben = company.join("ben")
    ben.run(*REFRESH)
    publish(ben, NEW + token)
    ben.run(*REFRESH)
    assert len(company.list_texts()) == 2
    assert "Use Node 22." in company.list_texts()
    publish(ben, NEW + token.replace("push", "pull"))
    assert "secret" in ben.run(*REFRESH, code=1)


def test_clones_come_to_rest_although_only_one_allows_a_secret_link(company: Company) -> None:
    link = f"\n# Link\n\nSee https://example.org/a?token={'a1B2c3' * 6} now.\n"
    ana = company.join("ana")
    publish(ana, OLD + link)
    ana.run(*DISCOVER, "--allow-secret")
    ben = company.join("ben")
    assert_at_rest(company, ben, ana)
    assert "1 document up to date" in ben.run(*REFRESH)
    publish(ben, NEW + link)
    assert "Node 22" in read(ben)
    ana.pull()
    read(ana)
    assert_at_rest(company, ben, ana)
    assert "outdated" not in read(ben)


class EarlierImportCounts(import_counts.ImportCounts, frozen=True, kw_only=True):
    accepts_published: bool = True


def run_earlier(mate: Teammate, *words: str) -> None:
    return_to_schema_19(mate.home / ".cortex")
    with mate.at_work():
        command = [sys.executable, "-m", "cortex", *words]
        done = subprocess.run(command, env=os.environ | use_release("2f9b56ae"), capture_output=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_documents_that_the_last_release_follows_need_no_new_import(
    company: Company, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The server responds as one of that release did, so that it stores the same data.
    monkeypatch.setattr("cortex.server.rest.app.check_protocol", lambda _: None)
    monkeypatch.setattr(import_counts, "ImportCounts", EarlierImportCounts)
    ana = company.join("ana")
    readme = "# Shop\n\nIt sells hats.\n\n## Decisions\n\nPrices are in {}.\n"
    write(ana, readme.format("euros"), "README.md")
    write(ana, "Use tabs.\n", "docs/a.md")
    publish(ana, OLD)
    run_earlier(ana, *DISCOVER)
    run_earlier(ana, "import", "--follow", "docs")
    ben = company.join("ben")
    write(ben, readme.format("cents"), "README.md")
    write(ben, "Use spaces.\n", "docs/a.md")
    write(ben, "Use hooks.\n", "docs/b.md")
    publish(ben, NEW)
    read(ben)
    assert company.list_texts() == ["Prices are in cents.", "Use Node 22.", "Use spaces."]

    ana.pull()
    read(ana)  # after the upgrade, her clone tells the project about the folder
    publish(ben, "Use types.\n", "docs/c.md")
    read(ben)
    assert {"Use hooks.", "Use types."} <= set(company.list_texts())


def test_clones_come_to_rest_although_a_section_keeps_failing(company: Company, ana: Teammate, ben: Teammate) -> None:
    publish(ana, f"{NEW}\n# Token\n\nUse ghp_{'a1B2c3' * 6} to push.\n")
    ben.pull()
    for mate in (ana, ben) * 3:
        read(mate)
    assert "secret" in ben.run("doctor")
    company.server.paths.clear()
    for mate in (ana, ben):
        read(mate)
    assert "/v1/team" not in company.server.paths
