"""`cortex review` at a real terminal, in a script, on a client of a node, and in `status` and the start hook."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from tests.cli.argv import drive
from tests.trust.votes.test_admin_key import EASY

import cortex
import forked
from cortex.base import times
from cortex.bench.month.player import plan_keys
from cortex.trust.votes.keys import admin_key
from nodes import run_server
from readiness import is_ready
from repositories import Repository

OLD = "The nightly backup runs on Tuesday from the Frankfurt host"
NEW = "The nightly backup moved to Thursday"
JUNK = ("Next step: wire up the router", "212 passed", "Thanks, looks good")
CLEAR = "\x1b[H\x1b[2J"
PAGE_END = ("? help", "q quit\r\n", "Press any key.", "other keys: back")


def run(*words: str, code: int = 0) -> str:
    result, out, err = drive(list(words))
    assert result == code, out + err
    return (out + err).decode()


def fill(*texts: str) -> None:
    run("store-batch", json.dumps([{"content": text, "valid_from": f"{9 - n}h"} for n, text in enumerate(texts)]))


def list_items(*options: str) -> list[dict]:
    return json.loads(drive(["review", "--json", *options])[1])["items"]


def list_current() -> set[str]:
    facts = json.loads(drive(["list", "--json"])[1])["facts"]
    return {fact["content"] for fact in facts if fact["valid_until"] is None}


class ReviewTerminal:
    """`cortex review` behind a pseudo-terminal."""

    def __init__(self, terminal: int, process: subprocess.Popen) -> None:
        self.terminal = terminal
        self.process = process

    def press(self, keys: str, until: tuple[str, ...] = PAGE_END, screens: int = 1) -> str:
        """Type, and return the screen that follows."""
        os.write(self.terminal, keys.encode())
        shown = ""
        while shown.count(CLEAR) < screens or not any(end in shown.rpartition(CLEAR)[2] for end in until):
            assert is_ready(self.terminal, 60), shown
            shown += os.read(self.terminal, 65_536).decode(errors="replace")
        return shown.rpartition(CLEAR)[2]


@contextmanager
def start_review(columns: int = 80, lines: int = 24, words: tuple[str, ...] = ("review",)) -> Iterator[ReviewTerminal]:
    pty = pytest.importorskip("pty")
    ours, theirs = pty.openpty()
    env = {**os.environ, "COLUMNS": str(columns), "LINES": str(lines), "TERM": "xterm", "NO_COLOR": "1"}
    command = [sys.executable, "-m", "cortex", *words]
    # In a session of its own, a passphrase is read from this terminal and not from the one that runs the tests.
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    with forked.Popen(command, **streams, env=env, start_new_session=True) as process:
        try:
            yield ReviewTerminal(ours, process)
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_keys_decide_undo_and_edit() -> None:
    fill(OLD, NEW, *JUNK, "Invoices are \x1b[31m numbered per customer")
    with start_review() as sitting:
        assert "Junk and old tasks: 3  (3 items pending, 3 optional)" in sitting.press("")
        # Typed ahead: keep the second junk, and retract the rest of the page.
        first = sitting.press("2kR", screens=3)
        assert "needs no decision" in first
        assert "Possibly related: 1" in first
        assert any("older: The nightly" in line and "│ newer: The nightly" in line for line in first.splitlines())
        assert "Left 1 pair to decide one at a time" in sitting.press("R")
        assert "New facts: 2" in sitting.press("r")
        assert "Undid the decision" in sitting.press("u")
        assert OLD in list_current()
        assert "A capital letter decides" in sitting.press("?")
        page = sitting.press("xr", screens=2)
        assert "New facts: 2" in page
        assert "\\x1b[31m" in page
        assert "does nothing" in sitting.press("z")
        sitting.press("\x1b[B")
        sitting.press("e", until=("Thursday",), screens=0)
        assert "Edited" in sitting.press(" evening\n")
        assert "reached the end" in sitting.press("s")
        assert "Decided 5 items." in sitting.press("q", until=("Decided",), screens=0)
        assert sitting.process.wait(60) == 0
    assert list_current() == {f"{NEW} evening", JUNK[1], "Invoices are \x1b[31m numbered per customer"}
    assert [item["kind"] for item in list_items()] == ["new"]


@pytest.mark.parametrize("keys", ["k", "e"])
def test_locked_admin_key_is_asked_for(keys: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(NEW)
    run("vote-ledger", "init")
    with monkeypatch.context() as patch:
        patch.setenv("CORTEX_ADMIN_PASSPHRASE", "correct horse battery")
        patch.setattr(admin_key, "KdfCost", lambda *_: EASY)
        run("admin", "lock")
    with start_review() as sitting:
        sitting.press("")
        for passphrase, message in (("wrong", "Failed: cannot make"), ("correct horse batterx\x7fy", "now trusted")):
            if keys == "e":
                sitting.press("e", until=("Thursday",), screens=0)
            asked = sitting.press(" evening\n" if keys == "e" else keys, until=("Passphrase", "q quit"), screens=0)
            assert "Passphrase" in asked
            assert message in " ".join(sitting.press(f"{passphrase}\n").split())
    assert list_items() == []


def test_only_a_terminal_vote_grants_trust(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_AGENT", "ana")
    fill(NEW)
    vote = ("vote", list_items()[0]["facts"][0]["fact"]["id"], "+1")
    assert json.loads(drive([*vote, "--json"])[1])["level"] == "untrusted"
    with start_review(words=vote) as sitting:
        assert sitting.process.wait(60) == 0
        assert "you (ana) hold the admin key" in sitting.press("", until=("now trusted",), screens=0)
    assert json.loads(drive([*vote, "--json"])[1])["level"] == "trusted"


def test_hook_does_not_count_the_persons_own_changes(process) -> None:
    fill(*(f"{count} passed" for count in range(100, 105)))
    for item in list_items():
        run("revise", item["facts"][0]["fact"]["id"], "--valid-until", times.now())
    event = {"session_id": "one", "cwd": str(Path.cwd()), "source": "startup", "transcript_path": "none.jsonl"}
    started = process("hook", "claude-code", "SessionStart", input=json.dumps(event).encode())
    assert list_items() == []
    assert b"review" not in started.stdout


def test_bulk_key_affects_only_visible_items() -> None:
    fill(*(f"{count} passed" for count in range(100, 108)))
    with start_review(columns=40, lines=20) as sitting:
        page = sitting.press("")
        assert len(page.splitlines()) <= 20
        assert max(map(len, page.splitlines())) <= 40
        sitting.press("R")
    assert 0 < len(list_current()) == 8 - page.count(" passed")


def test_piped_review_is_short_and_starts_with_pending_items() -> None:
    reports = [f"{number} tests passed" for number in range(100, 160)]
    fill(OLD, NEW)
    run("store-batch", json.dumps([{"content": text} for text in reports]))
    assert list_items()[0]["optional"]

    lines = run("review").splitlines()

    assert sum(len(line) // 100 + 1 for line in lines) <= 50
    assert lines[0] == "Junk and old tasks (--kind junk): 60 pending, 0 optional"
    assert "Possibly related (--kind update): 0 pending, 1 optional" in lines
    assert not [line for line in lines if "(optional)" in line]
    assert "--limit N or --json" in lines[-2]
    assert run("review", "--limit", "200").count("tests passed") == 60
    assert len(list_items()) == 50


def test_review_names_the_file_and_gives_each_file_room(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = "".join(f"# Day {day}\n\nEdited `tools/old.sh` for item {day}. {'Then more. ' * 99}\n\n" for day in range(20))
    rules = "# Style\n\nIndent with four spaces.\n\n# Deploys\n\nDeploy with `tools/old.sh` from a clean tree.\n"
    monkeypatch.chdir(repository.write({"tools/old.sh": "", "rules.md": rules, "log.md": log}).commit().root)
    run("import", "rules.md")
    run("import", "log.md")
    repository.git("rm", "tools/old.sh")
    repository.commit()

    summary = run("review")

    assert "rules.md:5" in summary
    assert "That file has at least 19 more items" in summary
    assert len(summary.split()) < 250


def test_script_lists_decides_and_undoes() -> None:
    fill(OLD, NEW, *JUNK)
    update = list_items("--kind", "update")[0]
    assert f"{update['id']}  replace | both" in run("review")
    assert "Left 1 pair" in run("review", "--kind", "update", "--decide", "replace", "--yes", code=1)
    assert "replaces" in run("review", update["id"], "--decide", "replace")
    assert "has already replaced" in run("review", update["id"], "--decide", "both", code=1)
    assert "pass --yes" in run("review", "--kind", "junk", "--decide", "retract", code=1)
    run("review", "--kind", "junk", "--decide", "retract", "--yes")
    assert list_current() == {NEW}
    assert run("review", "--undo").count("was restored") == 3
    run("review", "--undo")
    assert list_current() == {OLD, NEW, *JUNK}


@pytest.mark.parametrize(
    "words",
    [
        ("--decide", "retract", "--yes"),
        ("--kind", "junk", "--limit", "1", "--decide", "retract", "--yes"),
        ("--kind", "junk", "--limit", "0", "--decide", "retract", "--yes"),
        ("--kind", "junk", "--decide", "merge", "--yes"),
        ("--kind", "rubbish"),
        ("junk-0123456789ab-012345",),
        ("--undo", "--decide", "keep"),
        ("--before", "nonsense"),
    ],
)
def test_unclear_command_changes_nothing(words: tuple[str, ...]) -> None:
    fill(*JUNK)
    run("review", *words, code=2)
    assert list_current() == set(JUNK)


def test_status_and_weekly_hook_notice_mention_five_items(home: Path, process) -> None:
    def start(client: str, session: str) -> str:
        event = {"session_id": session, "cwd": str(Path.cwd()), "source": "startup", "transcript_path": "none.jsonl"}
        return process("hook", client, "SessionStart", input=json.dumps(event).encode()).stdout.decode()

    fill(*JUNK, "Got it, thanks", OLD, NEW)
    assert "review" not in run("status") + start("claude-code", "one")
    fill("All 40 tests pass")
    assert "5 items pending" in run("status")
    assert (
        json.loads(start("claude-code", "two"))["systemMessage"] == "Cortex: 5 items are waiting for `cortex review`."
    )
    assert "review" not in start("codex", "three")
    [due] = (home / ".cortex" / "hooks" / "review").iterdir()
    due.write_text(str(float(due.read_text()) - 7 * 86_400))
    assert "5 items are waiting" in start("codex", "four")


def test_stale_fact_comes_with_its_diff(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    source = "def charge(card):\n    return gateway.submit(card, retries=3)\n"
    options = {"project": "shop", "code_worker": "off", "embedder_kind": "none", "code_deadline_ms": 120_000}
    monkeypatch.chdir(repository.write({"billing.py": source}).commit().root)
    with cortex.open(repository.home.settings.db, **options) as memory:
        memory.store("Payments are retried", at=["billing.py:charge"])
        repository.write({"billing.py": source.replace("3", "5")})
        [item] = memory.review().items
        assert item.kind == "stale"
        assert "retries=5" in item.facts[0].fact.anchors[0].diff
        repository.write({"billing.py": source.replace("3", "7")})
        assert not memory.review_decide([item.id], "confirm").ok
        assert memory.review_decide([memory.review().items[0].id], "confirm").ok
        assert memory.review().items == []
        assert memory.list_facts()[0].consensus_score > 1
        assert memory.review_undo().ok
        assert [item.kind for item in memory.review().items] == ["stale"]


def test_client_of_a_node_reviews_its_private_facts_too(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with run_server(home) as node:
        monkeypatch.setenv("CORTEX_URL", node.url)
        monkeypatch.setenv("CORTEX_KEY", node.key)
        fill(OLD, NEW, *JUNK[:2])
        run("store", "--private", JUNK[2])
        # A node links in the background, and a listing waits for that only briefly.
        items = next(listed for listed in (list_items() for _ in range(100)) if listed[0]["kind"] == "update")
        assert [(item["kind"], item["facts"][0]["private"]) for item in items[:4]] == [
            ("update", False), ("junk", False), ("junk", False), ("junk", True),
        ]  # fmt: skip
        assert list_items("--offset", "2", "--limit", "2") == items[2:4]
        assert json.loads(drive(["status", "--json"])[1])["review_pending"] == 3
        assert "3 items pending, 2 optional" in run("review")
        with monkeypatch.context() as patch:
            patch.setenv("CORTEX_KEY", json.loads(drive(["key", "create", "--name", "reader", "--json"])[1])["secret"])
            run("review", items[3]["id"], items[2]["id"], "--decide", "retract", code=1)
        assert list_items() == items
        [retracted] = json.loads(drive(["review", items[3]["id"], "--decide", "retract", "--json"])[1])["outcomes"]
        run("review", items[0]["id"], "--decide", "replace")
        assert list_current() == {NEW, *JUNK[:2]}
        assert "was restored" in run("review", "--undo", retracted["undo"], "0" * 16, code=1)
        run("review", "--undo")
        assert list_current() == {OLD, NEW, *JUNK}


@pytest.mark.parametrize(("wanted", "keys"), [("rrrr", "R"), ("bbrb", "3rB"), ("rbbb", "rB"), ("rb", "rb")])
def test_benchmark_plans_the_fewest_keys(wanted: str, keys: str) -> None:
    assert "".join(plan_keys(list(wanted))) == keys


def propose_with_votes() -> str:
    """Store a sound proposal and a refuted one, and return the short id of the latter."""
    run("init")
    run("project", "set", "*", "--admit", "reviewed", "--yes")
    with cortex.open(agent="codex@laptop") as memory:
        sound = memory.store("Refunds need the approval of a second person")
        refuted = memory.store("Old invoices are deleted after a year")
    run("vote", sound.id, "+1", "--agent", "cy")
    run("vote", refuted.id, "+1", "--agent", "cy")
    run("vote", refuted.id, "-1", "--agent", "dee", "--reason", "archive.py only compresses them")
    return refuted.id[-8:]


def test_accepting_all_leaves_a_refuted_proposal() -> None:
    refuted = propose_with_votes()
    assert "Votes: 1 for, 0 against" in run("review")

    for _ in range(2):  # the second time, it is the only item
        output = run("review", "--kind", "unconfirmed", "--decide", "accept", "--yes", code=1)

        assert f"Left {refuted} to decide on its own: there is a vote against it." in output
        assert [item["facts"][0]["fact"]["id"][-8:] for item in list_items("--kind", "unconfirmed")] == [refuted]


def test_capital_letter_leaves_a_refuted_proposal() -> None:
    refuted = propose_with_votes()
    with start_review(lines=40) as sitting:
        assert "Votes: 1 for, 1 against" in sitting.press("")

        assert f"Left {refuted} to decide on its own" in sitting.press("A")

    assert len(list_items("--kind", "unconfirmed")) == 1
