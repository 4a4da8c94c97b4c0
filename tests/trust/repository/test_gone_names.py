"""Facts whose path or script is gone from the default branch."""

import io
import json
import shutil
import subprocess
from contextlib import nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from tests.repositories import Repository

import cortex
from cortex.base import limits
from cortex.client.client import Client
from cortex.hooks import background, command, gone_names
from cortex.mcp.output.review import format_response
from cortex.memory.ops.facts.read import ListFacts
from cortex.trust.repository import branch, steps

DEPLOY = "Deploy with scripts/deploy.sh after the tests"
MARK = "gone from the repository: scripts/deploy.sh"
UNCHECKED = "not checked against the latest commits"
SCRIPT = {"scripts/deploy.sh": "echo deploy"}
DELETION = {"scripts/deploy.sh": None}
NOTES = f"# Shop\n\n## Releases\n\n- {DEPLOY}\n"


@pytest.fixture
def shop(repository, monkeypatch):
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, repository.home.environ[name])
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    repository.home.environ["CORTEX_EMBEDDER_KIND"] = "none"
    monkeypatch.setattr(steps, "REFRESH_SECONDS", 600)
    monkeypatch.chdir(repository.root)
    return commit(repository, {**SCRIPT, "README.md": "Shop"}, 2020)


@pytest.fixture
def memory(shop):
    with cortex.open() as opened:
        yield opened


def commit(repository, files, year=2022):
    with mock.patch.dict(repository.home.environ, GIT_COMMITTER_DATE=f"{year}-01-01T00:00:00Z"):
        return repository.write(files).commit()


def store(memory, text=DEPLOY, **fields):
    return memory.store(text, valid_from="2021-01-01", **fields)


def search_marks(memory):
    return [caveat for hit in memory.search("deploy") for caveat in hit.fact.caveats]


def list_stale(memory):
    return memory.review(kinds=["stale"]).items


def clone(shop, monkeypatch, *options):
    shop.git("clone", "-q", *options, shop.root.as_uri(), "../clone")
    monkeypatch.chdir("../clone")
    return Repository(Path.cwd(), shop.home)


def run_hook(event, session):
    message = {"cwd": str(Path.cwd()), "session_id": session, "prompt": "How do I deploy with scripts/deploy.sh?"}
    reply = io.TextIOWrapper(io.BytesIO())
    with mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(json.dumps(message).encode()))), redirect_stdout(reply):
        command.answer(["claude-code", event])
    reply.seek(0)
    return reply.read()


def package(*scripts):
    return json.dumps({"scripts": dict.fromkeys(scripts, "true")})


@pytest.mark.parametrize("private", [False, True])
def test_every_read_marks_until_the_path_returns(shop, memory, private):
    fact = store(memory, private=private)
    assert search_marks(memory) == []

    commit(shop, DELETION)

    assert search_marks(memory) == [MARK]
    assert MARK in memory.recall().text
    assert MARK in memory.recall("deploy").text
    assert memory.show(fact.id).caveats == [MARK]
    assert [one.id for one in memory.list_facts(stale=True)] == [fact.id]
    assert MARK in list_stale(memory)[0].why
    assert MARK in str(memory.audit())

    commit(shop, SCRIPT, 2023)

    assert search_marks(memory) == []
    assert list_stale(memory) == []


@pytest.mark.quick
def test_command_line_names_what_is_gone(shop, memory):
    fact = store(memory)
    commit(shop, DELETION)

    assert MARK in shop.run_cli("search", "deploy").stdout
    assert MARK in shop.run_cli("show", fact.id).stdout


def test_only_names_that_existed_and_are_gone_count(shop, memory):
    paths = ["lib/old/a.py", "src/cart.py", "src/pay.py", "a/util.py", "Dockerfile", "app/[id]/page.tsx", "My Notes.md"]
    paths += ["local.env", "dist/app.js", "ui/PriceTag.tsx", "ui/NavBar.jsx"]
    before = {
        "Makefile": "lint clean:\n\ttrue\ntest-db:\ndocs:\n",
        "justfile": "seed n='1':\n  true\n",
        "package.json": package("e2e:ci", "dev", "test"),
        "web/package.json": package("dev", "build"),
        "api/package.json": package("build"),
        "b/util.py": "",
    }
    after = {
        "Makefile": "include mk/docs.mk\ntest-%:\n",
        "mk/docs.mk": "docs:\n",
        "justfile": "seed := 'x'\n",
        "package.json": package(),
        "web/package.json": package("dev"),
        "core/cart.py": "",
        "ui/NavBar/index.tsx": "",
        ".gitignore": "*.env\ndist/\n",
    }
    expected = {
        "Helpers are in `lib/old/`.": "lib/old/",
        "Format lib/old/*.py by hand": "lib/old/",
        "See [the cart](src/cart.py#L3)": "src/cart.py",
        "Totals are in pay.py:12.": "pay.py",
        "合計はsrc/pay.pyにあります": "src/pay.py",
        "Old rows are deleted by src/pay.py": "src/pay.py",
        f"Read {shop.root.as_posix()}/src/pay.py": "./src/pay.py",
        "Read /Users/ann/work/shop/src/pay.py": "/Users/ann/work/shop/src/pay.py",
        "Compare /usr/src/pay.py and /home/ann/other/Dockerfile": None,
        "The Dockerfile pins Python": "Dockerfile",
        "Orders render in app/[id]/page.tsx": '"app/[id]/page.tsx"',
        "Read `My Notes.md` first": '"My Notes.md"',
        "Prices use `PriceTag`": "PriceTag",
        "Import @/ui/PriceTag": "@/ui/PriceTag",
        "`NavBar` comes from ui/NavBar": None,
        "Run make lint first": '"make lint"',
        "Fill it with `just seed 3`": '"just seed"',
        "CI calls npm run e2e:ci.": '"npm run e2e:ci"',
        "Start with yarn dev": '"yarn dev"',
        "Ship `pnpm --filter web build`": '"pnpm --filter web build"',
        "Ship `pnpm --filter api build`": None,
        "Start with `cd web && yarn dev`": None,
        "Check with `bun test`": None,
        "We make clean commits": None,
        "Run `make test-db` and `make docs`": None,
        "The cart is in cart.py, helpers in util.py": None,
        "Copy local.env into dist/": None,
        "Name it like src/example.py": None,
        "See https://example.org/src/pay.py": None,
    }
    commit(shop, before | dict.fromkeys(paths, ""), 2020)
    for text in expected:
        store(memory, text)
    commit(shop, after | dict.fromkeys(paths))

    assert {fact.content: "".join(fact.caveats).partition(": ")[2] or None for fact in memory.list_facts()} == expected


def test_script_at_the_root_outlives_that_of_a_package(shop, memory):
    commit(shop, {"package.json": package("db:migrate"), "db/package.json": package("db:migrate")}, 2020)
    store(memory, "Apply them with `pnpm db:migrate`")
    store(memory, "Apply them with `cd db && pnpm db:migrate`")
    commit(shop, {"db/package.json": None})

    assert [fact.content for fact in memory.list_facts() if fact.caveats] == [
        "Apply them with `cd db && pnpm db:migrate`"
    ]


def test_later_facts_episodes_and_other_projects_are_not_marked(shop, memory):
    store(memory, type="episode")
    store(memory, project="user")
    store(memory, project="other")
    commit(shop, DELETION)
    memory.store("We once had scripts/deploy.sh")

    assert not any(fact.caveats for fact in memory.list_facts(all_projects=True))


@pytest.mark.parametrize("default", ["main", "develop"])
def test_other_branches_count_once_merged(shop, memory, monkeypatch, default):
    shop.git("branch", "-M", default)
    store(memory)
    shop.git("checkout", "-qb", "cleanup")
    commit(shop, DELETION)
    monkeypatch.chdir(shop.add_worktree("other").root)
    with cortex.open() as in_worktree:
        assert search_marks(memory) == []
        assert search_marks(in_worktree) == []

        shop.git("branch", "-f", default, "cleanup")

        assert search_marks(in_worktree) == [MARK]


@pytest.mark.parametrize("state", ["ahead", "behind", "diverged", "shallow"])
def test_local_and_remote_default_branch_both_count(shop, monkeypatch, state):
    options = ["--depth=1"] if state == "shallow" else []
    mine = clone(shop, monkeypatch, *options)
    commit(mine if state in {"ahead", "diverged"} else shop, DELETION)
    if state == "diverged":
        commit(shop, {"later.txt": ""}, 2023)
    mine.git("fetch", "-q", *options)
    with cortex.open() as memory:
        store(memory)

        assert search_marks(memory) == [MARK]


def test_partial_clone_is_checked_without_fetching(shop, monkeypatch):
    shop.git("config", "uploadpack.allowFilter", "true")
    commit(shop, {"Makefile": "old:\n"})
    commit(shop, {**DELETION, "Makefile": "new:\n"})
    mine = clone(shop, monkeypatch, "--filter=blob:none")
    objects = mine.git("count-objects", "-v")
    with cortex.open() as memory:
        store(memory)

        assert search_marks(memory) == [MARK]
    assert objects == mine.git("count-objects", "-v")


def test_git_dates_team_facts(shop, memory, monkeypatch):
    shop.run_cli("share", store(memory).id)
    commit(shop, {}, 2021)
    commit(shop, DELETION)
    clone(shop, monkeypatch).run_cli("share", "--follow")
    with cortex.open() as teammate:
        assert search_marks(teammate) == [MARK]

        assert teammate.review_decide([list_stale(teammate)[0].id], "confirm").ok

        assert search_marks(teammate) == []


def test_a_deletion_counts_from_the_pull(shop, monkeypatch):
    mine = clone(shop, monkeypatch)
    commit(shop, DELETION)
    with cortex.open() as memory:
        memory.store(DEPLOY)
        mine.git("pull", "-q")

        assert search_marks(memory) == [MARK]


@pytest.mark.parametrize("follow", [False, True])
def test_git_dates_imported_sections(shop, memory, follow):
    commit(shop, {"CLAUDE.md": NOTES, "old.sh": ""})
    commit(shop, {**DELETION, "old.sh": None, "CLAUDE.md": f"{NOTES}- Forget about old.sh\n"})
    shop.git("mv", "CLAUDE.md", "AGENTS.md")
    commit(shop, {})
    memory.import_files(["AGENTS.md"], follow=follow)
    assert search_marks(memory) == [MARK]

    assert memory.review_decide([list_stale(memory)[0].id], "confirm").ok
    commit(shop, {"AGENTS.md": f"{NOTES}- Tag the release\n"})
    memory.import_files(["AGENTS.md"])

    assert "Tag the release" in memory.recall().text
    assert search_marks(memory) == []


@pytest.mark.parametrize("remote", [False, True])
@pytest.mark.parametrize("private", [False, True])
def test_review_keeps_corrects_and_retracts(shop, request, remote, private):
    node = request.getfixturevalue("own_node") if remote else None
    with cortex.open(node and node.url, key=node and node.key) as memory:
        store(memory, private=private)
        commit(shop, DELETION)
        assert MARK in str(memory.audit())
        for action, text in (("confirm", None), ("edit", "Deploy with the pipeline"), ("retract", None)):
            assert search_marks(memory) == [MARK]

            [outcome] = memory.review_decide([list_stale(memory)[0].id], action, text=text).outcomes

            assert outcome.error is None
            assert list_stale(memory) == []
            assert MARK not in memory.recall().text
            memory.review_undo(decisions=[outcome.undo])


def test_lines_older_than_the_examined_commits_count(shop, memory, monkeypatch):
    monkeypatch.setattr(branch, "COMMITS_MAX", 2)
    for files in ({"AGENTS.md": NOTES}, {}, DELETION):
        commit(shop, files)
    memory.import_files(["AGENTS.md"])

    assert search_marks(memory) == [MARK]


def test_private_names_never_reach_the_server(shop, own_node):
    with (
        cortex.open(own_node.url, key=own_node.key) as memory,
        mock.patch.object(Client, "send_request", autospec=True, side_effect=Client.send_request) as sent,
    ):
        fact = store(memory, private=True)
        commit(shop, DELETION)

        assert memory.review_decide([list_stale(memory)[0].id], "confirm").ok
        assert "deploy.sh" not in str(sent.call_args_list)
        assert fact.id[-8:] not in str(sent.call_args_list)


@pytest.mark.parametrize("change", ["forgotten", "shared", "lost"])
def test_id_of_a_former_private_fact_never_reaches_the_server(shop, own_node, change):
    connect = partial(cortex.open, own_node.url, key=own_node.key, project=change)
    with connect() as memory:
        fact = store(memory, private=True)
        commit(shop, DELETION)
        [item] = list_stale(memory)
        path = Path(memory.status().private_path)
        if change == "forgotten":
            memory.forget(fact.id)
        elif change == "shared":
            memory.share_private([fact.id])
    if change == "lost":
        path.unlink()

    with (
        connect() as memory,
        mock.patch.object(Client, "send_request", autospec=True, side_effect=Client.send_request) as sent,
    ):
        for decide in (memory.review_decide, memory.review_propose):
            with pytest.raises(cortex.CortexError, match="private database") if change == "lost" else nullcontext():
                assert "no longer in the queue" in decide([item.id], "confirm").outcomes[0].summary

    assert fact.id[-8:] not in str(sent.call_args_list)


def test_confirming_covers_only_what_is_gone_by_then(shop, memory):
    fact = store(memory, f"{DEPLOY}, as README.md says")
    commit(shop, DELETION)
    memory.revise(fact.id, tags=["release"])
    assert search_marks(memory) == [MARK]

    memory.revise(fact.id, confirm=True)
    commit(shop, {"README.md": None})

    assert search_marks(memory) == ["gone from the repository: README.md"]


@pytest.mark.parametrize("event", ["SessionStart", "UserPromptSubmit"])
def test_hooks_leave_git_to_a_background_process(shop, memory, event):
    def run_without_git(session):
        with mock.patch.object(subprocess, "Popen", side_effect=AssertionError):
            return run_hook(event, session)

    store(memory)
    commit(shop, DELETION)
    with (
        mock.patch.object(background, "start_command") as start,
        mock.patch.object(gone_names, "WAITING_SECONDS", 0.05),
    ):
        assert DEPLOY in run_without_git("one")
        assert (UNCHECKED in run_without_git("two")) == (event == "SessionStart")
        shop.run_cli(*start.call_args.args[1:])

        assert MARK in run_without_git("three")
        assert UNCHECKED not in run_without_git("four")
        assert start.call_count == 1


@pytest.mark.parametrize(("remote", "private"), [(False, False), (False, True), (True, False)])
def test_briefing_has_one_line_about_the_clients_own_file(shop, request, monkeypatch, remote, private):
    if remote:
        node = request.getfixturevalue("own_node")
        monkeypatch.setenv("CORTEX_URL", node.url)
        monkeypatch.setenv("CORTEX_KEY", node.key)
        monkeypatch.setenv("CORTEX_PROJECT", "loaded")
    commit(shop, {"AGENTS.md": NOTES}, 2021)
    commit(shop, DELETION)
    with cortex.open() as memory, mock.patch.object(background, "start_command"):
        memory.import_files(["AGENTS.md"], private=private)
        with mock.patch.object(gone_names, "_wait_for_update", side_effect=AssertionError):
            assert UNCHECKED in run_hook("SessionStart", "first")
        [item] = list_stale(memory)

        briefing = run_hook("SessionStart", "stale")
        assert f"Named in AGENTS.md, but {MARK}" in briefing
        assert DEPLOY not in briefing

        shop.write({"AGENTS.md": NOTES.replace("scripts/", "ci/scripts/")})
        assert MARK not in run_hook("SessionStart", "corrected")

        shop.write({"AGENTS.md": NOTES})
        memory.review_decide([item.id], "confirm")
        assert MARK not in run_hook("SessionStart", "confirmed")


def test_damaged_cache_is_rebuilt(shop, memory):
    store(memory)
    commit(shop, DELETION)
    search_marks(memory)
    for path in Path(f"{shop.home.settings.db}.repositories").iterdir():
        assert b"after the tests" not in path.read_bytes()
        path.write_bytes(path.read_bytes()[:-9])

    assert MARK in shop.run_cli("search", "deploy").stdout


def test_read_says_when_git_fails(shop, memory):
    store(memory)
    commit(shop, DELETION)
    with mock.patch.object(shutil, "which", return_value=None):
        assert "not checked against the repository" in memory.recall().text

    assert search_marks(memory) == [MARK]


@pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning")
def test_first_briefing_after_a_pull_has_the_mark(shop, monkeypatch):
    monkeypatch.setattr(gone_names, "WAITING_SECONDS", 60)
    monkeypatch.setattr(limits, "HOOK_SECONDS", 60)
    local = clone(shop, monkeypatch)
    with cortex.open() as memory:
        store(memory)
        assert search_marks(memory) == []
    commit(shop, DELETION)
    local.git("pull", "-q")

    assert MARK in run_hook("SessionStart", "one")
    with mock.patch.object(gone_names, "_wait_for_update", side_effect=AssertionError):
        assert MARK in run_hook("SessionStart", "two")


@pytest.mark.parametrize("page_size", [2, 100])
def test_client_lists_the_stale_facts_of_its_server(shop, own_node, monkeypatch, page_size):
    monkeypatch.setattr(limits, "PAGE_MAX", page_size)
    with cortex.open(own_node.url, key=own_node.key, project=f"paged{page_size}") as memory:
        expected = []
        for number in range(5):
            store(memory, f"Shelf {number} is full")
            expected.insert(0, store(memory, f"{DEPLOY} of shop {number}", private=number == 2).id)
        commit(shop, DELETION)

        first = memory.call(ListFacts(stale=True, limit=2))
        rest = memory.call(ListFacts(stale=True, limit=3, cursor=first.next))

        assert [fact.id for fact in (*first.facts, *rest.facts)] == expected
        assert first.facts[0].caveats == [MARK]
        assert rest.next is None
        assert memory.list_facts(stale=True, tags=["other"]) == []


def test_incomplete_check_fails_the_reports_of_stale_facts(shop, memory, monkeypatch):
    store(memory)
    commit(shop, DELETION)
    monkeypatch.setattr(steps, "REFRESH_SECONDS", -1)

    for result in (memory.audit(), memory.review(), memory.call(ListFacts(stale=True))):
        assert "not checked against the repository" in result.notes[0]
        assert result.exit_code == 1
    assert memory.call(ListFacts()).exit_code == 0
    assert memory.audit(kinds=["secret"]).exit_code == 0
    assert memory.review(kinds=["junk"]).exit_code == 0

    memory.review_decide([memory.review().items[0].id], "keep")

    assert "not checked against the repository" in format_response(memory.review())[-1]


def test_document_is_dated_despite_a_missing_unrelated_blob(shop, memory):
    commit(shop, {"demo.cast": NOTES.upper()}, 2020)
    commit(shop, {"AGENTS.md": NOTES}, 2021)
    blob = shop.git("rev-parse", "HEAD:demo.cast").strip()
    commit(shop, {**DELETION, "demo.cast": None})
    (shop.root / ".git/objects" / blob[:2] / blob[2:]).rename(shop.root.parent / "blob")
    memory.import_files(["AGENTS.md"])

    assert search_marks(memory) == [MARK]
