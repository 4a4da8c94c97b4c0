"""Files that are read together keep their meaning when they are uploaded to a server."""

from pathlib import Path

import pytest
from argv import drive, run

from nodes import run_server

BLOCK = "64b0c1d2-0000-4000-8000-00000000abcd"
TASKS = "b2" * 16
FILES = {
    "pages/Router.md": f"- In the cellar\n  id:: {BLOCK}\n",
    "journals/2024_01_15.md": f"- Checked: (({BLOCK}))\n",
    f"Tasks {TASKS}_all.csv": "Name,Owner\nPaint,Ana\nMow,Ben\n",
    f"Tasks {TASKS}/Paint {'c3' * 16}.md": "# Paint\n\nUse green.\n",
    "n.org": "* Backups\nEvery night.\n",
}


def test_a_server_gets_the_joined_files(home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, text in FILES.items():
        (home / "notes" / name).parent.mkdir(parents=True, exist_ok=True)
        (home / "notes" / name).write_text(text, encoding="utf-8")
    with run_server(tmp_path) as node:
        monkeypatch.setenv("CORTEX_URL", node.url)
        monkeypatch.setenv("CORTEX_KEY", node.key)
        report = run(["import", str(home / "notes"), "--json"])
        facts = run(["list", "--json"]).body["facts"]

    assert report.exit_code == 0
    assert sorted(fact["content"] for fact in facts) == [
        "2024-01-15: Checked: In the cellar",
        "Backups: Every night.",
        "Router: In the cellar",
        "Tasks > Mow: Owner: Ben",
        "Tasks > Paint:\n\nOwner: Ana\nUse green.",
    ]


def test_remarks_about_many_files_are_grouped(home: Path) -> None:
    (home / "pages").mkdir()
    for number in range(51):
        page = f"<nav>Home</nav>\n<h1>Page {number}</h1><p>Some text.</p>\n<footer>About</footer>\n"
        (home / "pages" / f"{number}.html").write_text(page, encoding="utf-8")

    remark, total, _audience = drive(["import", str(home / "pages")])[1].decode().splitlines()

    assert remark.endswith("and 46 more: navigation, or the page's footer")
    assert "51 stored" in total
