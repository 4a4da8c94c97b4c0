"""A flush names the lines that an earlier resolution merged, with the outcome of its checks."""

import pytest
from tests.code.flush.drafts import edit
from tests.repositories import Repository

from cortex.code.merge.results import AutoResolution, LineSpan
from cortex.code.ops.flush import format_flush
from cortex.requests import PreviewFlush, ResolveFlush, RunFlush, SetCommand

REST = "\nx = 1\ny = 2\n"


@pytest.fixture
def resolved_shop(shop: Repository) -> Repository:
    edit(shop, {"a.py": "import os\nimport re\n" + REST})
    shop.write({"a.py": "import os\nimport sys\n" + REST})
    shop.ask(ResolveFlush(tree="draft"))
    return shop


@pytest.mark.parametrize(("command", "outcome"), [("exit 0", "passed"), ("exit 1", "failed")])
def test_flush_reports_the_check_of_merged_lines(resolved_shop: Repository, command: str, outcome: str) -> None:
    resolved_shop.ask(SetCommand(name="test", command=command))
    text = "\n".join(format_flush(resolved_shop.ask(RunFlush(tree="draft", checks=("test",)))))

    assert f"a.py:2-3: Cortex resolved a conflict that git could not; the check {outcome}" in text


def test_merged_lines_follow_edits_until_they_are_flushed(resolved_shop: Repository) -> None:
    edit(resolved_shop, {"a.py": "import abc\nimport os\nimport re\nimport sys\n" + REST})
    assert resolved_shop.ask(RunFlush(tree="draft")).auto_resolved == [AutoResolution("a.py", (LineSpan(3, 2),))]

    edit(resolved_shop, {"a.py": "import re\n"})
    assert resolved_shop.ask(PreviewFlush(tree="draft")).auto_resolved == []


@pytest.mark.parametrize(("use", "files"), [("merge", 1), ("tree", 1), ("target", 0)])
def test_merged_lines_survive_a_second_resolution(resolved_shop: Repository, use: str, files: int) -> None:
    resolved_shop.write({"a.py": "import os\nimport sys\n" + REST + "z = 3\n"})
    resolved_shop.ask(ResolveFlush(tree="draft", use=use))

    assert (
        resolved_shop.ask(RunFlush(tree="draft")).auto_resolved == [AutoResolution("a.py", (LineSpan(2, 2),))] * files
    )
