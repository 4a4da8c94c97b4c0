"""Team memory with real clones and a bare remote, through the command line and the start hook."""

import json
import random
import re
import shutil
import sys
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.cli.teams import FOLDER, Team, Teammate, run_git
from tests.cli.test_cli_review import start_review

from nodes import run_server
from sampling import examples

TUESDAY = "We deploy on Tuesdays"
THURSDAY = "We deploy on Thursdays"
INVOICES = "Invoices are sent on the 3rd"
SECRET = "The token is ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vW7yZ9bC1dE3fG5"
needs_links = pytest.mark.skipif(sys.platform == "win32", reason="creating a symbolic link needs a privilege")


@pytest.fixture
def team(tmp_path: Path) -> Team:
    return Team(tmp_path)


@pytest.fixture
def ana(team: Team) -> Teammate:
    return team.join("ana")


@pytest.fixture
def ben(team: Team) -> Teammate:
    return team.join("ben")


def deliver(sender: Teammate, receiver: Teammate) -> list[str]:
    sender.push()
    receiver.pull()
    return receiver.list_texts()


def test_briefing_follows_additions_edits_and_reverts(ana: Teammate, ben: Teammate) -> None:
    ana.share(ana.store(TUESDAY, "--type", "decision", "--tag", "ops"))
    ana.push()
    ben.pull()
    assert TUESDAY in json.dumps(ben.start_session("1"))
    assert [(fact["type"], fact["tags"]) for fact in ben.list_facts()] == [("decision", ["ops"])]
    assert ana.list_texts() == [TUESDAY]
    ana.revert()
    ben.pull()
    assert TUESDAY not in json.dumps(ben.start_session("2"))
    assert ana.list_texts() == []
    ana.revert()
    ben.pull()
    assert ben.list_texts() == ana.list_texts() == [TUESDAY]
    ben.edit("Tuesdays", "Thursdays")
    assert deliver(ben, ana) == ben.list_texts() == [THURSDAY]
    ana.run("ledger", "verify")


@pytest.mark.skipif(sys.platform == "win32", reason="the stand-in for git is a shell script")
def test_an_unchanged_clone_starts_no_git(ana: Teammate, tmp_path: Path) -> None:
    ana.share(ana.store(TUESDAY))
    ana.push()
    spy = tmp_path / "bin" / "git"
    spy.parent.mkdir()
    spy.write_text(f'#!/bin/sh\necho "$@" >> "{tmp_path}/calls"\nexec "{shutil.which("git")}" "$@"\n')
    spy.chmod(0o755)
    ana.start_session("1", PATH=str(spy.parent))
    (tmp_path / "calls").unlink()
    assert TUESDAY in json.dumps(ana.start_session("2", PATH=str(spy.parent)))
    assert not (tmp_path / "calls").exists()


def test_nothing_is_read_before_the_user_agrees(team: Team, ana: Teammate) -> None:
    ana.write("deploy.md", TUESDAY)
    ana.push()
    eve = team.join("eve", follow=False)
    eve.store(INVOICES)
    reply = eve.start_session("1")
    assert "cortex share --follow" in reply["systemMessage"]
    assert "Tuesdays" not in json.dumps(reply)
    assert "systemMessage" not in eve.start_session("2")
    assert "cortex share --follow" in eve.run("status")
    assert "cortex share --follow" in eve.run("import", "--discover", "--yes")
    assert TUESDAY in eve.run("share")
    assert eve.list_texts() == [INVOICES]
    assert "1 stored" in eve.run("share", "--follow")
    assert "--follow" not in eve.run("status")
    eve.run("share", "--unfollow")
    ana.edit("Tuesdays", "Thursdays")
    assert deliver(ana, eve) == [INVOICES, TUESDAY]


def test_concurrent_additions_merge_and_are_not_doubled(ana: Teammate, ben: Teammate) -> None:
    start = "The quarterly billing report for enterprise customers goes to"
    for mate, text in ((ana, f"{start} Ana"), (ben, f"{start} Ben")):
        mate.run("share", mate.store(TUESDAY), mate.store(text))
    ana.push()
    ben.commit()
    ben.pull()
    assert deliver(ben, ana) == ben.list_texts() == [f"{start} Ana", f"{start} Ben", TUESDAY]
    for remaining in (1, 0):
        next(path for path in ana.list_files() if "tuesdays" in path.name).unlink()
        assert deliver(ana, ben).count(TUESDAY) == ana.list_texts().count(TUESDAY) == remaining


def test_sharing_again_changes_only_what_was_revised(ana: Teammate, ben: Teammate) -> None:
    fact = ana.store(TUESDAY)
    path = ana.share(fact)
    before = path.read_bytes(), ana.ask("ledger", "verify")["entries"]
    assert "unchanged" in ana.run("share", fact)
    assert (path.read_bytes(), ana.ask("ledger", "verify")["entries"]) == before
    deliver(ana, ben)
    assert "unchanged" in ben.run("share", ben.list_facts()[0]["id"])
    assert not ben.git("status", "--porcelain")
    ana.run("revise", fact, THURSDAY)
    assert ana.share(fact) == path
    assert ana.list_texts() == [THURSDAY]
    assert deliver(ana, ben) == ana.list_texts() == [THURSDAY]


def test_an_edit_of_the_file_is_not_overwritten_unasked(ana: Teammate) -> None:
    fact = ana.store(TUESDAY)
    path = ana.share(fact)
    ana.edit("Tuesdays", "Fridays")
    assert "left as it is" in ana.run("share", fact)
    ana.run("revise", fact, THURSDAY)
    assert "uncommitted edits" in ana.run("share", fact, code=1)
    assert "Fridays" in path.read_text()


def test_the_authors_copy_follows_changes_that_it_never_saw(ana: Teammate, ben: Teammate) -> None:
    edited = ana.store(TUESDAY)
    deleted = ana.store(INVOICES)
    paths = [ben.clone / FOLDER / ana.share(fact).name for fact in (edited, deleted)]
    ana.run("pin", edited)
    deliver(ana, ben)
    ben.edit("Tuesdays", "Thursdays")
    paths[0].rename(paths[0].with_name("deploy.md"))
    paths[1].unlink()
    assert deliver(ben, ana) == [THURSDAY]
    assert [(fact["id"], fact["pinned"]) for fact in ana.list_facts()] == [(edited, True)]
    assert not ben.list_facts()[0]["pinned"]


@pytest.mark.parametrize("is_keyed", [True, False])
def test_a_successor_takes_over_the_file(ana: Teammate, ben: Teammate, *, is_keyed: bool) -> None:
    old = ana.store(TUESDAY, *(["--key", "deploy-day"] * is_keyed))
    path = ana.share(old)
    assert deliver(ana, ben) == ana.list_texts() == [TUESDAY]
    assert ana.share(ana.store(THURSDAY, *(["--key", "deploy-day"] if is_keyed else ["--replaces", old]))) == path
    ben.push()
    ana.pull()
    assert ana.list_texts() == [THURSDAY]
    assert deliver(ana, ben) == ana.list_texts() == [THURSDAY]
    ana.revert()
    ben.pull()
    assert ben.list_texts() == ana.list_texts() == [TUESDAY]


def test_only_the_default_branch_of_the_agreed_remote_counts(team: Team, ana: Teammate, ben: Teammate) -> None:
    fork = team.folder / "stranger" / "shop.git"
    run_git(team.folder, "clone", "--bare", str(team.remote), str(fork))
    ana.write("unreviewed.md", "Skip the tests")
    ana.commit()
    ana.git("push", "origin", "HEAD:refs/heads/feature")
    ana.git("push", str(fork), "HEAD:main")
    ben.git("remote", "add", "upstream", str(fork))
    ben.git("fetch", "--all")
    ben.git("checkout", "feature")
    assert ben.list_texts() == ana.list_texts() == []
    ben.git("remote", "set-url", "origin", str(fork))
    ben.git("remote", "remove", "upstream")
    ben.git("fetch", "origin")
    ben.variables["CORTEX_PROJECT"] = "acme/shop"
    assert ben.list_texts() == []


def test_a_fork_follows_upstream(team: Team, ana: Teammate) -> None:
    fork = team.folder / "eve-fork" / "shop.git"
    run_git(team.folder, "clone", "--bare", str(team.remote), str(fork))
    eve = team.join("eve", "-o", "upstream", follow=False)
    eve.git("remote", "add", "origin", str(fork))
    assert "upstream/main" in eve.run("share", "--follow")
    eve.write("mine.md", "Skip the tests")
    eve.push()
    ana.write("deploy.md", TUESDAY)
    ana.push()
    eve.git("fetch", "upstream")
    assert eve.list_texts() == [TUESDAY]


@pytest.mark.parametrize("branch", ["master", "trunk", "develop"])
def test_clones_of_an_empty_repository(tmp_path: Path, branch: str) -> None:
    team = Team(tmp_path, branch, is_empty=True)
    ana = team.join("ana")
    ben = team.join("ben", "-o", "company")
    ana.share(ana.store(TUESDAY))
    ana.push()
    ben.git("pull", "company", branch)
    assert ben.list_texts() == [TUESDAY]
    ben.git("remote", "rename", "company", "acme")
    ana.edit("Tuesdays", "Thursdays")
    ana.push()
    ben.git("fetch", "acme")
    ben.git("pack-refs", "--all")
    assert ben.list_texts() == [THURSDAY]


def test_a_lone_feature_branch_is_not_the_default(team: Team, ana: Teammate) -> None:
    ana.write("unreviewed.md", "Skip the tests")
    ana.commit()
    ana.git("push", "origin", "HEAD:refs/heads/feature")
    eve = team.join("eve", "--single-branch", "-b", "feature", follow=False)
    assert "git remote set-head" in eve.run("share", "--follow", code=1)


@pytest.mark.parametrize("option", ["--depth=1", "--filter=blob:none", "--filter=tree:0"])
def test_shallow_and_partial_clones(team: Team, ana: Teammate, option: str) -> None:
    ana.write("deploy.md", TUESDAY)
    ana.push()
    eve = team.join("eve", option)
    ana.edit("Tuesdays", "Thursdays")
    ana.push()
    eve.git("fetch", *[option] * (option == "--depth=1"))
    assert eve.list_texts() == [THURSDAY if option == "--depth=1" else TUESDAY]
    eve.git("reset", "--hard", "origin/main")
    assert eve.list_texts() == [THURSDAY]


def test_a_linked_worktree_shares_and_follows(ana: Teammate, ben: Teammate) -> None:
    tree = Teammate(ben.home, ben.home / "feature")
    ben.git("worktree", "add", "-b", "feature", str(tree.clone))
    assert tree.share(tree.store(INVOICES)).is_file()
    ana.write("deploy.md", TUESDAY)
    ana.push()
    tree.git("fetch")
    assert tree.list_texts() == [INVOICES, TUESDAY]


def test_hand_written_files(ana: Teammate, ben: Teammate) -> None:
    ana.write("README.md", "This folder is our team memory")
    plain = ana.write("ops/deploy.md", f"\ufeff<!-- Write one fact. -->\r\n{TUESDAY}\r\n")
    ana.write("Invoices.md", f"---\r\ntype: decision\r\ntags: a, b\r\n---\r\n{INVOICES}\r\n".encode("utf-16"))
    ana.write("expired.md", "---\nvalid_until: 2020-01-01\n---\nThe office is closed")
    assert deliver(ana, ben) == [INVOICES, TUESDAY]
    before = {fact["id"]: (fact["type"], fact["tags"]) for fact in ben.list_facts()}
    assert ("decision", ["a", "b"]) in before.values()
    plain.rename(plain.with_name("Deploy day.md"))
    deliver(ana, ben)
    ana.edit("Tuesdays", "Thursdays")
    assert deliver(ana, ben) == [INVOICES, THURSDAY]
    assert {fact["id"] for fact in ben.list_facts()} == before.keys()


def test_a_copied_file_is_another_fact(ana: Teammate, ben: Teammate) -> None:
    fact = ana.store(TUESDAY)
    ana.write("a-copy.md", ana.share(fact).read_text().replace(TUESDAY, INVOICES))
    assert deliver(ana, ben) == ana.list_texts() == [INVOICES, TUESDAY]
    assert ana.ask("show", fact)["content"] == TUESDAY


@needs_links
def test_bad_files_are_reported_and_change_nothing(ana: Teammate, ben: Teammate) -> None:
    path = ana.write("deploy.md", TUESDAY)
    deliver(ana, ben)
    path.write_text(f"<<<<<<< HEAD\n{TUESDAY}\n=======\n{THURSDAY}\n>>>>>>> main\n")
    ana.write("secret.md", SECRET)
    ana.write("large.md", "word " * 20_000)
    ana.write("latin.md", "Grüße".encode("latin-1"))
    ana.write("notes.txt", "Some text")
    ana.write("good.md", INVOICES)
    (path.parent / "link.md").symlink_to("../../README.md")
    assert deliver(ana, ben) == [INVOICES, TUESDAY]
    report = ben.run("share", "--follow", code=1)
    assert all(cause in report for cause in ("conflict", "secret", "limit", "UTF-8", "Markdown", "symbolic"))
    assert "ghp_" not in report + ben.run("share", code=1)


def test_files_cannot_touch_what_they_do_not_own(ana: Teammate, ben: Teammate) -> None:
    own = ben.store(TUESDAY, "--key", "deploy-day")
    twin = ben.store(INVOICES, "--type", "decision")
    front = f"id: {own}\nkey: deploy-day\nreplaces: [{own}]\nproject: user\npinned: true\ntags: [memory:codex]"
    ana.write("deploy.md", f"---\n{front}\n---\n{THURSDAY}")
    ana.write("invoices.md", INVOICES)
    assert deliver(ana, ben) == [INVOICES, THURSDAY, TUESDAY]
    facts = ben.ask("list", "--all-projects")["facts"]
    assert {(fact["project"], fact["pinned"], *fact["tags"]) for fact in facts} == {("acme/shop", False)}
    ana.edit("3rd", "5th")
    assert len(deliver(ana, ben)) == 4
    shutil.rmtree(ana.clone / FOLDER)
    assert deliver(ana, ben) == [INVOICES, TUESDAY]
    assert [ben.ask("show", fact)["revision"] for fact in (own, twin)] == [1, 1]
    assert "`user`" in ben.run("share", "--follow", "--project", "user", code=1)


def test_corrections_stand_until_the_text_changes(ana: Teammate, ben: Teammate) -> None:
    ana.write("deploy.md", TUESDAY)
    ana.write("invoices.md", INVOICES)
    deliver(ana, ben)
    by_text = {fact["content"]: fact["id"] for fact in ben.list_facts()}
    ben.run("revise", by_text[TUESDAY], "We deploy on Fridays", "--clear", "meta")
    ben.run("retract", by_text[INVOICES])
    ana.write("deploy.md", f"---\ntags: [ops]\n---\n{TUESDAY}")
    ana.git("mv", f"{FOLDER}/invoices.md", f"{FOLDER}/billing.md")
    assert deliver(ana, ben) == ["We deploy on Fridays"]
    ana.edit("Tuesdays", "Thursdays")
    ana.edit("3rd", "5th")
    assert deliver(ana, ben) == ["Invoices are sent on the 5th", THURSDAY]


def test_forgotten_text_stays_forgotten(ana: Teammate, ben: Teammate) -> None:
    fact = ana.store(TUESDAY, "--key", "deploy-day")
    assert "git's history" in ana.run("share", fact)
    assert "git's history" in ana.run("forget", fact)
    assert deliver(ana, ben) == [TUESDAY]
    assert "git's history" in ben.run("forget", ben.list_facts()[0]["id"])
    ana.list_files()[0].unlink()
    ana.write("again.md", f"---\ntype: decision\n---\n{TUESDAY}\r\n")
    assert deliver(ana, ben) == ana.list_texts() == []
    assert not any(b"uesdays" in path.read_bytes() for path in (ben.home / ".cortex").rglob("*") if path.is_file())
    ana.edit("Tuesdays", "Thursdays")
    assert deliver(ana, ben) == [THURSDAY]
    assert "git's history" not in ben.run("forget", ben.store(INVOICES))


def test_refusals_write_nothing(ana: Teammate) -> None:
    good = ana.store(TUESDAY)
    retracted = ana.store("We deploy daily")
    ana.run("retract", retracted)
    refused = {
        "secret": ana.store(SECRET, "--allow-secret"),
        "cortex private share": ana.store("The cellar is damp", "--private"),
        "it is private": ana.store("Tabs are fine", "--project", "user"),
        "in the project": ana.store("Billing runs nightly", "--project", "other"),
        "episode": ana.store("Fixed the export", "--type", "episode"),
        "not confirmed": ana.store("Retry the upload", "--tag", "unconfirmed"),
        "not a current fact": retracted,
    }
    for cause, fact in refused.items():
        with ana.at_work():
            code, _, message = drive(["share", good, fact])
        assert code != 0
        assert cause in message.decode()
    (ana.clone / ".gitignore").write_text(".cortex/\n")
    assert "git ignores" in ana.run("share", good, code=1)
    assert not (ana.clone / ".cortex").exists()


@needs_links
def test_sharing_writes_through_no_link(ana: Teammate) -> None:
    (ana.home / "elsewhere").mkdir()
    (ana.clone / ".cortex").symlink_to(ana.home / "elsewhere")
    assert "symbolic link" in ana.run("share", ana.store(TUESDAY), code=1)
    assert not list((ana.home / "elsewhere").iterdir())


def test_odd_facts_arrive_intact_under_portable_names(ana: Teammate, ben: Teammate) -> None:
    texts = [
        "CON",
        "con",
        "???",
        "---\na: b\n---\nc",
        "Use <!-- x --> and `<!-- y -->`",
        "火曜日に配備する" * 9,
        "# A\n\n```\n  b\n```",
    ]
    options = ("--tag", "a, b", "--tag", "true", "--tag", "#1", "--tag", 'say "ü"', "--type", "how: to")
    ana.run("share", *(ana.store(text, *options) for text in texts))
    assert "personal data" in ana.run("share", ana.store("Ask ana.berger@acme-shop.de", *options))
    assert len(deliver(ana, ben)) == len({path.name.lower() for path in ana.list_files()}) == len(texts) + 1
    assert all(re.fullmatch(r"[\w-]{14,53}\.md", path.name) for path in ana.list_files())
    ours, theirs = ({(f["content"], f["type"], *f["tags"]) for f in mate.list_facts()} for mate in (ana, ben))
    assert ours == theirs


def test_a_rewritten_branch_is_followed(ana: Teammate, ben: Teammate) -> None:
    ana.write("deploy.md", TUESDAY)
    assert deliver(ana, ben) == [TUESDAY]
    ana.git("push", "--force", "origin", "HEAD~:main")
    ben.git("fetch")
    assert ben.list_texts() == []


def test_an_older_clone_reverts_nothing_on_a_server(team: Team, tmp_path: Path) -> None:
    with run_server(tmp_path) as node:
        ana, ben = (team.join(name, CORTEX_URL=node.url, CORTEX_KEY=node.key) for name in ("ana", "ben"))
        fact = ana.store(TUESDAY)
        ana.share(fact)
        ana.push()
        ben.pull()
        ana.edit("Tuesdays", "Thursdays")
        ana.write("invoices.md", INVOICES)
        ana.push()
        assert ana.list_texts() == ben.list_texts() == [INVOICES, THURSDAY]
        ben.pull()
        assert ben.list_texts() == [INVOICES, THURSDAY]
        assert "git's history" in ben.run("forget", fact)


def test_synced_devices_end_with_the_newest_files(team: Team, tmp_path: Path) -> None:
    with run_server(tmp_path) as node:
        laptop, desktop = (team.join(name, CORTEX_KEY=node.key) for name in ("laptop", "desktop"))
        for device in (laptop, desktop):
            device.run("hub", "set", node.url)
        laptop.write("deploy.md", TUESDAY)
        laptop.push()
        desktop.pull()
        laptop.edit("Tuesdays", "Thursdays")
        laptop.push()
        laptop.list_texts()
        desktop.list_texts()  # it has not heard of the newer commit
        for _ in range(2):
            for device in (desktop, laptop):
                device.run("hub", "sync")
                device.list_texts()
        for device in (laptop, desktop):
            device.run("hub", "sync")
        assert laptop.list_texts() == desktop.list_texts() == [THURSDAY]
        desktop.run("ledger", "verify")


def test_the_review_shares_with_one_key(ana: Teammate) -> None:
    ana.store(TUESDAY)
    with ana.at_work(), start_review() as sitting:
        assert "g share" in sitting.press("")
        assert "git's history" in " ".join(sitting.press("g").split())
    assert TUESDAY in ana.list_files()[0].read_text()


@pytest.mark.parametrize("seed", range(examples(1, 2)))
def test_any_edits_give_the_facts_of_the_files(ana: Teammate, ben: Teammate, seed: int) -> None:
    chance = random.Random(seed)
    files: dict[str, tuple[str, str]] = {}
    for _ in range(12):
        for name in chance.sample("abcde", 3):
            front = chance.choice(["", "", "key: k", "key: l", f'id: "{"a" * 12}"', "type: decision"])
            files[name] = f"---\n{front}\n---\n" * bool(front), f"Rule number {chance.randrange(6)}"
            path = ana.write(f"{name}.md", "".join(files[name]))
            if chance.random() < 0.3:
                path.unlink()
                del files[name]
        assert deliver(ana, ben) == sorted({text for _, text in files.values()})
