"""Imports, team files and `learn` follow a project's connection, and show its server nothing of other projects."""

import json
import shutil
import subprocess
from contextlib import contextmanager
from functools import partial

import pytest
from tests.cli.argv import drive
from tests.client.connected import DIARY, PAY, SHOP, laptop
from tests.client.joining import ana, server
from tests.sessions.learning.scripted_model import LearningProject, cite, is_tidy_request, propose, write_reply

import cortex
from cortex import settings
from cortex.engine import CortexEngine
from label_texts import USER_REPEATED

__all__ = ["ana", "laptop", "server"]


TEAM = "Team parcels ship on Monday"
PERSONAL = "Gift parcels hide in the attic"
ABOUT_ME = "I have dyslexia"
COPY = "Outdated copy about parcels"
RULE = "Never boot the database for a unit test."
QUOTE = "never boot the database for a unit test"


def list_texts(laptop, project, *options):
    return [fact["content"] for fact in laptop.ask(project, "list", *options)["facts"]]


def write_mixed_files(laptop, folder):
    folder.mkdir()
    laptop.ask(SHOP, "store", TEAM)
    laptop.ask(DIARY, "store", PERSONAL)
    for name in ("all.jsonl", "all.csv"):
        laptop.ask(SHOP, "export", "--all-projects", "--output", folder / name)
    laptop.ask(DIARY, "export", "--format", "markdown", "--output", folder / "pages")
    laptop.ask(DIARY, "backup", folder / "backup.db")
    team = json.dumps({"content": TEAM, "project": SHOP})
    personal = json.dumps({"content": PERSONAL, "project": DIARY})
    (folder / "user.jsonl").write_text(json.dumps({"content": ABOUT_ME, "project": "user"}))
    (folder / "damaged.jsonl").write_text(f"{team}\n{personal[:-1]}\n{team}\n")
    (folder / "cut.json").write_text(f"[{team}, {personal[:-1]}")
    shutil.make_archive(str(folder / "pages"), "zip", folder / "pages")
    return sorted(folder.iterdir())


def test_file_with_another_project_is_not_uploaded(laptop, tmp_path):
    for path in write_mixed_files(laptop, tmp_path / "files"):
        for options in ([], ["--all-projects"], ["--project", SHOP], ["--dry-run"], ["--user-prefix", "users"]):
            assert laptop.run(SHOP, "import", path, *options)[0] != 0, (path, options)
    table = f"project,content\n{SHOP},{TEAM}\n{DIARY},{PERSONAL}\n"
    assert drive(["import", "-", "--format", "csv", "--project", SHOP], table.encode())[0] == 1
    laptop.ask(SHOP, "audit", tmp_path / "files" / "all.jsonl")
    for text in (PERSONAL, ABOUT_ME, DIARY):
        assert text not in laptop.read_sent(laptop.acme)


def test_advice_shares_the_teams_part_of_a_file(laptop, tmp_path):
    mixed = tmp_path / "mixed.json"
    mixed.write_text(json.dumps([{"content": TEAM, "project": SHOP}, {"content": PERSONAL, "project": DIARY}]))
    assert "a temporary `--db`" in laptop.run(SHOP, "import", mixed)[1]
    laptop.ask(SHOP, "import", mixed, "--all-projects", "--db", tmp_path / "scratch" / "memory.db")
    laptop.ask(SHOP, "export", "--db", tmp_path / "scratch" / "memory.db", "--output", "team.jsonl")
    laptop.ask(SHOP, "import", "team.jsonl", "--all-projects")
    assert list_texts(laptop, SHOP) == [TEAM]


@pytest.mark.parametrize("form", ["jsonl", "markdown"])
def test_local_import_reports_the_facts_of_a_connected_project(laptop, tmp_path, form):
    other = tmp_path / "other.db"
    laptop.ask(SHOP, "store", TEAM, "--db", other)
    laptop.ask(SHOP, "store", RULE, "--private", "--db", other)
    laptop.ask(DIARY, "store", PERSONAL, "--db", other)
    laptop.ask(DIARY, "export", "--all-projects", "--format", form, "--output", "all", "--db", other)
    code, output = laptop.run(DIARY, "import", "all", "--all-projects")
    assert code == 1
    assert f"is on {laptop.acme.url}" in output
    assert list_texts(laptop, DIARY) == [PERSONAL]
    assert list_texts(laptop, SHOP) == [RULE]
    assert TEAM not in list_texts(laptop, SHOP, "--db", settings.load().db)


def test_engine_follows_connections_only_without_a_path(laptop):
    laptop.ask(SHOP, "store", TEAM)
    for path, text in ((None, TEAM), (settings.load().db, COPY)):
        with CortexEngine(path, auto_embed=False) as engine:
            assert [fact["content"] for fact in engine.recall_sync(SHOP)] == [text]


def publish(folder):
    git = ["git", "-C", folder, "-c", "user.name=Ana", "-c", "user.email=ana@example.invalid"]
    subprocess.run([*git, "add", "."], check=True)
    subprocess.run([*git, "commit", "-qm", "Publish"], check=True)
    subprocess.run([*git, "update-ref", "refs/remotes/origin/main", "HEAD"], check=True)


def test_followed_files_of_the_project_and_of_user_are_listed_and_stopped(laptop):
    own = laptop.home / "me.md"
    own.write_text(ABOUT_ME)
    (laptop.home / SHOP / "notes.md").write_text(TEAM)
    publish(laptop.home / SHOP)
    laptop.ask(SHOP, "import", "--follow", "notes.md")
    laptop.ask(SHOP, "import", "--follow", own, "--project", "user")
    assert [each["project"] for each in laptop.ask(SHOP, "document", "list")["followed"]] == [SHOP, "user"]
    laptop.ask(SHOP, "document", "end", "notes.md")
    laptop.ask(SHOP, "document", "end", own, "--project", "user")
    assert laptop.ask(SHOP, "document", "list")["followed"] == []
    assert "me.md" not in laptop.read_sent(laptop.acme)


def test_team_files_are_followed_into_the_server(laptop):
    folder = laptop.home / SHOP
    (shared,) = laptop.ask(SHOP, "share", laptop.ask(SHOP, "store", TEAM)["id"])["files"]
    publish(folder)
    laptop.ask(SHOP, "share", "--follow")
    assert laptop.ask(SHOP, "share")["followed"]
    file = folder / shared["path"]
    file.write_text(file.read_text().replace("Monday", "Friday"))
    publish(folder)
    laptop.ask(SHOP, "recall")
    assert list_texts(laptop, SHOP) == ["Team parcels ship on Friday"]
    laptop.ask(SHOP, "share", "--unfollow")
    assert not laptop.ask(SHOP, "share")["followed"]


@contextmanager
def open_project(laptop, name):
    laptop.enter(name)
    with cortex.open() as memory:
        yield LearningProject(memory, laptop.home, laptop.home / name)


def test_learn_knows_the_servers_facts_and_local_secrets(laptop, tmp_path):
    laptop.ask(SHOP, "store", TEAM)
    laptop.ask(DIARY, "store", "The database password is hunter2-Xk9!pq", "--allow-secret")
    with open_project(laptop, SHOP) as project:
        project.say(QUOTE, "try hunter2-Xk9!pq for the parcels")
    request = laptop.ask(SHOP, "learn", "--print", "--yes")["text"]
    assert TEAM in request
    assert COPY not in request
    assert "hunter2" not in request
    (tmp_path / "reply").write_text(write_reply(request, facts=[propose(RULE, QUOTE)]))
    laptop.ask(SHOP, "learn", "--apply", tmp_path / "reply")
    assert list_texts(laptop, SHOP) == [RULE, TEAM]
    assert laptop.ask(SHOP, "status")["learning"]["last_run"]["facts"] == 1
    laptop.ask(SHOP, "learn", "--undo")
    assert list_texts(laptop, SHOP) == [TEAM]
    assert "unit test" not in laptop.read_sent(laptop.acme)


def test_learn_respects_a_retraction_from_before_the_connection(laptop):
    local = ("--db", settings.load().db)
    laptop.ask(SHOP, "retract", laptop.ask(SHOP, "store", RULE, *local)["id"], *local)
    with open_project(laptop, SHOP) as project:
        project.say(QUOTE)
        assert project.learn(propose(RULE, QUOTE)).learned == []


def mark_facts(prompt, **marks):
    if is_tidy_request(prompt):
        return write_reply(prompt, passing=["K:The build"], **marks)
    return write_reply(prompt, repeats=[cite(QUOTE, fact="K:Never boot")])


def test_server_gets_only_the_ids_in_its_own_projects_records(laptop):
    ids = {}
    for name in (DIARY, PAY, SHOP):
        with open_project(laptop, name) as project:
            ids[name] = [
                project.memory.store(text, valid_from="2026-01-01").id for text in (RULE, "The build is running now.")
            ]
            project.say(f"in {name}, {QUOTE}")
            assert project.run(mark_facts).problems == []
    for name in ids:
        briefing = laptop.run(name, "recall")[1]
        assert USER_REPEATED in briefing
        assert "The build" not in briefing
        laptop.ask(name, "review")
        laptop.ask(name, "search", "database", "--all-projects")
    assert [each for each in ids[DIARY] + ids[PAY] if each in laptop.read_sent(laptop.acme)] == []
    assert [each for each in ids[DIARY] + ids[SHOP] if each in laptop.read_sent(laptop.bank)] == []


def test_marks_and_repeats_outlast_connect_and_disconnect(ana):
    ana.enter()
    with cortex.open() as memory:
        for text in (RULE, "The build is running now.", "Parcels ship on Friday"):
            memory.store(text, valid_from="2026-01-01")
        memory.store(TEAM)
        project = LearningProject(memory, ana.home, ana.clone)
        project.say(QUOTE)
        report = project.run(partial(mark_facts, outdated=[{"fact": "K:on Friday", "by": "K:on Monday"}]))
        assert report.problems == []
    for change in (ana.connect, ana.connect, partial(ana.ask, "disconnect")):
        change()
        briefing = ana.run("recall")[1]
        assert USER_REPEATED in briefing
        assert "The build" not in briefing
        assert "Friday" not in briefing
        assert ana.ask("status")["learning"]["repeats"] == 1


def test_model_cannot_hide_a_correction_from_before_the_upload(ana):
    ana.ask("revise", ana.store("The build is green."), "The build is running now.")
    ana.connect()
    with cortex.open() as memory:
        report = LearningProject(memory, ana.home, ana.clone).tidy(passing=["K:The build"])
    assert report.judged == 1
    assert report.marked == []
