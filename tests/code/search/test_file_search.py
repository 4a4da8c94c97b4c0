"""Code search ranks files by their symbols, their text and the commits that changed them."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.code.index import blob_rows
from cortex.code.search import searcher, text_files
from cortex.code.search.jobs import FileHit, SearchCode
from cortex.code.search.text import format_hits, shorten_hits
from cortex.code.workspaces.jobs import VerifyWorkspace
from repositories import CodeHome, Repository

SHOP = {
    "shop/billing.py": "def charge(card):\n    amount = card.total\n    return gateway.send(amount)\n",
    "shop/clock.py": "OFFSET = 0\n",
    "shop/basket.py": 'def empty_basket(basket):\n    """Empty the basket. It is still there."""\n',
    "tests/test_billing.py": "def test_declined():\n    assert charge(None)\n",
}
SENTENCE = "Your basket isn't empty yet"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Repository]:
    with CodeHome(tmp_path / "home", embedder_folder=tmp_path / "no-models", code_deadline_ms=120_000) as home:
        yield Repository(tmp_path / "shop", home).write(SHOP).commit()


def search(repository: Repository, query: str, **fields: Any) -> list[FileHit]:
    return repository.ask(SearchCode(query=query, mode="words", **fields)).files


def list_paths(repository: Repository, query: str, **fields: Any) -> list[str]:
    return [file.path for file in search(repository, query, **fields)]


def commit(repository: Repository, subject: str, files: dict[str, Any]) -> None:
    repository.write(files)
    repository.git("add", "-A")
    repository.git("commit", "--allow-empty", "--allow-empty-message", "-m", subject)


def test_text_has_the_line_symbol_commit_and_test(shop: Repository) -> None:
    commit(shop, "Retry the gateway", {"shop/billing.py": SHOP["shop/billing.py"] + "\n"})

    lines = shop.run_cli("code", "search", "gateway").stdout.splitlines()

    assert lines[1:5] == [
        "shop/billing.py:3  function charge",
        "  | return gateway.send(amount)",
        f"  similar commit: {shop.git('rev-parse', 'HEAD')[:8]} | Retry the gateway",
        "  likely test: tests/test_billing.py",
    ]


def test_default_is_five_files_and_ten_symbols(shop: Repository) -> None:
    shop.write({f"step{number}.py": f"def ship_{number}(): pass\n" for number in range(14)})

    default = shop.ask(SearchCode(query="ship"))
    longer = shop.ask(SearchCode(query="ship", limit=12))

    assert (len(default.files), len(default.results)) == (5, 10)
    assert (len(longer.files), len(longer.results)) == (12, 12)


def test_history_finds_a_file_without_the_words_even_after_a_move(shop: Repository) -> None:
    commit(shop, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})
    assert list_paths(shop, "wrong during daylight saving") == ["shop/clock.py"]

    commit(shop, "Move", {"shop/clock.py": None, "base/clock.py": "OFFSET = 2\n"})

    assert list_paths(shop, "daylight") == ["base/clock.py"]
    assert list_paths(shop, "daylight", path="shop") == []
    assert list_paths(shop, "daylight", kind="constant,variable") == []


def test_history_is_that_of_the_searched_tree(shop: Repository) -> None:
    other = shop.add_worktree("other")
    commit(other, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})

    assert list_paths(other, "daylight") == ["shop/clock.py"]
    assert list_paths(shop, "daylight") == []
    assert list_paths(other, "daylight", tree="HEAD~1") == []
    other.git("commit", "--amend", "-m", "Shift")
    assert list_paths(other, "daylight") == []


def test_unusual_commits_do_not_disturb_the_others(shop: Repository) -> None:
    commit(shop, ":bug: daylight \x1b[31m", {"día y noche.py": "A = 1\n"})
    commit(shop, "daylight without files", {})
    commit(shop, "", {"shop/clock.py": "OFFSET = 1\n"})
    commit(shop, "daylight everywhere", {f"many/{number}.py": f"B = {number}\n" for number in range(31)})

    (file,) = search(shop, "daylight")

    assert file.path == "día y noche.py"
    assert file.commit.subject == ":bug: daylight [31m"


def test_deepening_a_shallow_clone_adds_its_history(shop: Repository, tmp_path: Path) -> None:
    commit(shop, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})
    clone = str(tmp_path / "clone")
    shop.git("clone", "--depth=1", shop.root.as_uri(), clone)
    assert list_paths(shop, "daylight", tree=clone) == []

    subprocess.run(["git", "-C", clone, "fetch", "-q", "--unshallow"], check=True)

    assert list_paths(shop, "daylight", tree=clone) == ["shop/clock.py"]


def test_unreadable_history_is_reported(shop: Repository) -> None:
    tree = shop.git("rev-parse", "HEAD^{tree}").strip()
    commit(shop, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})
    (shop.root / ".git/objects" / tree[:2] / tree[2:]).rename(shop.root / ".git/lost")

    hits = shop.ask(SearchCode(query="gateway", mode="words"))

    assert hits.files[0].path == "shop/billing.py"
    assert hits.notes[0].startswith("Some commit subjects were not searched: git failed")
    (shop.root / ".git/lost").rename(shop.root / ".git/objects" / tree[:2] / tree[2:])
    assert list_paths(shop, "daylight") == ["shop/clock.py"]


def test_next_search_continues_the_history(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    commit(shop, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})
    with monkeypatch.context() as patch:
        patch.setattr(searcher, "_halve_deadline", lambda _inquiry: 0)
        assert "not indexed yet" in shop.ask(SearchCode(query="daylight")).notes[0]

    assert list_paths(shop, "daylight") == ["shop/clock.py"]


def test_history_is_read_again_after_garbage_collection(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    commit(shop, "Handle daylight saving", {"shop/clock.py": "OFFSET = 1\n"})
    before = search(shop, "daylight")
    monkeypatch.setattr(blob_rows, "STORED_COMMITS_MAX", 0)

    with closing(apsw.Connection(str(next(shop.home.settings.code_folder.glob("*/index.db"))))) as db:
        db.set_busy_timeout(60_000)
        blob_rows.collect_commits(db)
        assert db.execute("SELECT count(*) FROM git_commit").get == 0

    assert search(shop, "daylight") == before != []


def test_sentence_is_found_however_it_is_written(shop: Repository) -> None:
    commit(shop, SENTENCE, {"shop/basket.py": SHOP["shop/basket.py"] + "\n"})
    files = {
        "page.html": '<p>\nYour <a href="/b">basket</a>\n  isn&#39;t&nbsp;empty yet.</p>\n',
        "views/page.html.erb": f"<p>\n{SENTENCE.upper()}</p>\n",
        "templates/mail.txt": f"Hello,\r\n{SENTENCE}\r\n".encode("utf-16"),
        "warn.py": "def warn():\n    fail('Your basket isn\\'t '\n         f'empty yet')\n",
        "Warn.swift": f'import UIKit\nlet text = "{SENTENCE}"\n',
        "locales/en.json": f'{{\n"warning": "{SENTENCE}"}}\n',
        "tests/test_warn.py": f'\nEXPECTED = "{SENTENCE}"\n',
    }

    hits = shop.write(files).ask(SearchCode(query=SENTENCE, mode="words", limit=len(files)))

    assert {file.path: file.line for file in hits.files} == dict.fromkeys(files, 2)
    assert [hit.line for hit in hits.results if hit.path == "page.html"] == [2]
    assert hits.notes == []


def test_message_is_found_with_its_values_filled_in(shop: Repository) -> None:
    shop.write({"a.py": 'def f(x):\n    log("cannot empty the bin")\n    log(f"cannot empty the basket of {x}")\n'})

    best = search(shop, "cannot empty the basket of Ada")[0]

    assert (best.path, best.line) == ("a.py", 3)
    assert best.score > 1


def test_exact_name_outranks_history(shop: Repository) -> None:
    commit(shop, "charge billing.py", {"shop/clock.py": "# charge charge billing.py\n"})

    assert list_paths(shop, "charge")[0] == list_paths(shop, "billing.py")[0] == "shop/billing.py"


def test_every_symbol_of_an_exact_name_is_shown(shop: Repository) -> None:
    shop.write({"a.py": "class A:\n    def charge(self): pass\nclass B:\n    def charge(self): pass\n"})

    assert "  also: B.charge (line 4)" in format_hits(shop.ask(SearchCode(query="charge")))


def test_quoted_phrase_that_is_missing_gets_a_note(shop: Repository) -> None:
    assert shop.ask(SearchCode(query='"still there"', mode="words")).notes == []
    assert "No exact match" in shop.ask(SearchCode(query='"there still"', mode="words")).notes[0]


def test_text_files_follow_edits_without_git(shop: Repository, tmp_path: Path) -> None:
    folder = tmp_path / "plain"
    folder.mkdir()
    for name in ("a.twig", "copy.twig"):
        (folder / name).write_text("Welcome aboard")
    assert list_paths(shop, "aboard", tree=str(folder)) == ["a.twig", "copy.twig"]

    (folder / "a.twig").write_text("Goodbye")

    assert list_paths(shop, "aboard", tree=str(folder)) == ["copy.twig"]


def test_limit_on_text_files_is_reported(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text_files, "TEXT_FILES_MAX", 1)

    hits = shop.write({"tests/a.twig": "aboard", "z.twig": "all aboard"}).ask(SearchCode(query="aboard"))

    assert [file.path for file in hits.files] == ["z.twig"]
    assert hits.notes[0] == "Searched only 1 of the 2 files that are not parsed."


def test_secrets_stay_out(shop: Repository) -> None:
    token = "ghp_" + "a1B2c3D4e5" * 3 + "F6g7H8"
    files = {
        ".env": "MAILER=swordfish\n",
        "secrets.txt": "mailer swordfish\n",
        "deploy": "-----BEGIN RSA PRIVATE KEY-----\nmailer swordfish\n",
        "app.ini": "mailer = tr0ub4dor\n",
        "app.yml.erb": "mailer: tr0ub4dor\n",
        "templates/pgpass.erb": "host:mailer:tr0ub4dor\n",
        "templates/users.txt": "mailer tr0ub4dor\n",
        "config/prod.exs": 'config :mailer, salt: "tr0ub4dor"\n',
        "wp-config.php": "<?php define('MAILER_SALT', 'tr0ub4dor');\n",
        "secrets.md": "mailer: root / tr0ub4dor\n",
        "send.py": f'def send():\n    mailer.login("{token}")\n',
    }
    commit(shop, f"mailer {token}", files)

    hits = shop.ask(SearchCode(query="mailer", limit=20))
    answer = json.dumps(hits.to_dict())

    assert {file.path for file in hits.files} == files.keys() - {".env", "secrets.txt", "deploy"}
    assert "tr0ub4dor" not in answer
    assert token not in answer
    assert search(shop, "swordfish") == []


def test_test_of_another_file_with_the_same_name_is_not_suggested(shop: Repository) -> None:
    shop.write({"a/index.ts": "// zebra\n", "b/index.ts": "// zebra crossing\n", "b/index.test.ts": "it('x', f)\n"})

    assert {file.path: file.test for file in search(shop, "zebra")} == {
        "a/index.ts": None,
        "b/index.ts": "b/index.test.ts",
    }


def test_copied_text_finds_and_quotes_its_line(shop: Repository) -> None:
    shop.write(
        {
            "a.py": '# user not found is handled below\nraise E("User not found.")\n',
            "store.go": 'package a\nvar e = Errorf("unable to fetch sessions: %v", err)\n',
            "locales/en.json": '{\n"key": "Register passkey"}',
            "tags.py": "\nsay(f'Basket \"{name}\" already exists.')\n",
            "passkey.py": "def register(passkey_id): pass\n",
            "mail.html": "\n" + "<td></td>" * 700 + "Welcome to our club",
            "size.html": "\nGr&ouml;&szlig;e der Datei",
            "editor.py": '\nfail("Set $EDITOR: no editor was found")\n',
            "thread.tmpl": "\n{{ .Icon }} [warn] mention @admin to unlock this thread\n",
        }
    )
    expected = {
        "User not found.": ("a.py", "User not found."),
        "unable to fetch sessions: dial tcp 10.0.0.1:5432: connect: connection refused": ("store.go", "sessions: %v"),
        'Basket "weekly shop" already exists.': ("tags.py", "already exists"),
        "Register passkey": ("locales/en.json", "Register passkey"),
        "Welcome to our club": ("mail.html", "Welcome to our club"),
        "Größe der Datei": ("size.html", "der Datei"),
        "Set $EDITOR: no editor was found": ("editor.py", "$EDITOR"),
        "[warn] mention @admin to unlock this thread": ("thread.tmpl", "@admin to unlock this thread"),
    }

    for query, (path, code) in expected.items():
        best = shop.ask(SearchCode(query=query)).files[0]
        assert (best.path, best.line) == (path, 2)
        assert best.score > 1
        assert code in best.code
    assert shop.ask(SearchCode(query="for basket in shop: $X")).mode == "pattern"


def test_index_with_text_files_and_commits_passes_verification(shop: Repository) -> None:
    commit(shop, "Greet", {"a.tmpl": "hello"})
    assert list_paths(shop, "hello") == ["a.tmpl"]

    assert "damaged" not in str(shop.ask(VerifyWorkspace()))


def test_small_budget_keeps_symbols_in_json_and_files_in_text(shop: Repository) -> None:
    shop.write({f"step{number}.py": f"def ship_{number}(): pass\n" for number in range(40)})
    hits = shop.ask(SearchCode(query="ship", mode="words", limit=40))

    small = shorten_hits(hits, lambda part: len(json.dumps(part.to_dict())) < 2_000)
    large = shorten_hits(hits, lambda part: len(json.dumps(part.to_dict())) < 7_000)
    text = shorten_hits(hits, lambda part: len(format_hits(part)) <= 9)

    assert len(small.results) == 40 - small.omitted > 1
    assert len(large.results) > 10
    assert len(large.files) == 5
    assert len(text.files) == 40 - text.omitted == 3
