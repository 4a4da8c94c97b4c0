"""A document whose references would multiply its text is refused."""

import pytest
from tests.cli.argv import run

BLOCK = "64f1a2b3-0000-4000-8000-000000000001"
WORDS = "word " * 90
FILES = {
    "many.adoc": "= Notes\n:a: x\n\n" + "{a}" * 1_000_000,
    "long.adoc": f"= Notes\n:a: {WORDS}\n\n" + "{a} " * 50_000,
    "substitutions.rst": f".. |a| replace:: {WORDS}\n\n" + "See |a| " * 50_000,
    "links.rst": f".. _a: https://example.org/{'a' * 400}\n\n" + "See `a`_ " * 50_000,
    "blocks.md": f"- {f'(({BLOCK})) ' * 24}\n  id:: {BLOCK}\n" + f"- (({BLOCK}))\n" * 1_000,
}


@pytest.mark.parametrize("name", FILES)
def test_too_many_references_are_refused(tmp_path, name):
    folder = tmp_path / "graph"
    (folder / "logseq").mkdir(parents=True)
    (folder / "logseq/config.edn").write_text("{}")
    (folder / "pages").mkdir()
    (folder / "pages" / name).write_text(FILES[name])

    result = run(["import", str(folder), "--json"])

    assert result.exit_code != 0
    assert name in repr(result)
    assert "expand" in repr(result)
