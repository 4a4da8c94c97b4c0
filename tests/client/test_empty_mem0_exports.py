"""mem0 returns no memories if its vector store refuses a request, so an export without any is a failure."""

import json

import pytest

import cortex
from cortex.cli.main import main
from cortex.client.imports import CLIENT_IMPORT_FILES
from postgres_servers import SIGNING_KEY
from user_stores import ON_POSTGRES, needs_contract_database

EMPTY = '{"results": []}\n'
ANA = json.dumps({"results": [{"id": "m1", "memory": "Likes tea", "user_id": "ana"}]}) + "\n"
EXPORTS = [
    EMPTY * 3,
    '{"results": [], "relations": []}',
    '{\n  "count": 0,\n  "next": null,\n  "previous": null,\n  "results": []\n}',
]


@pytest.fixture(params=["local", "server", ON_POSTGRES])
def memory(request, tmp_path):
    if request.param != "server":
        yield request.getfixturevalue(request.param)
        return
    node = request.getfixturevalue("shared_node")
    with cortex.open(node.url, key=node.key, home=tmp_path) as remote:
        yield remote


def write_files(folder, *texts):
    paths = [folder / f"export-{number}.json" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text, encoding="utf-8")
    return [str(path) for path in paths]


@pytest.mark.parametrize("texts", [*([text] for text in EXPORTS), ["[]"], [EMPTY, EMPTY]])
def test_export_without_memories_fails(memory, prefix, tmp_path, texts):
    report = memory.import_files(write_files(tmp_path, *texts), user_prefix=prefix)

    assert not report.complete
    assert "top_k" in report.files[0].error


@pytest.mark.parametrize(
    "options", [["--format", "mem0"], ["--user-prefix", "users"], ["--user-prefix", "users", "--dry-run"]]
)
@pytest.mark.parametrize("text", EXPORTS)
def test_command_names_the_cause(tmp_path, capsys, text, options):
    assert main(["--db", str(tmp_path / "chat.db"), "import", *write_files(tmp_path, text), *options]) == 1
    assert "top_k" in "".join(capsys.readouterr())


@pytest.mark.parametrize(("text", "code"), [(EMPTY * 3, 1), (EXPORTS[2], 0)])
def test_plain_import_fails_only_for_the_recipes_empty_lines(tmp_path, text, code):
    assert main(["--db", str(tmp_path / "chat.db"), "import", *write_files(tmp_path, text)]) == code


def test_another_apis_empty_page_does_not_fail_a_folder(tmp_path):
    folder = tmp_path / "notes"
    folder.mkdir()
    write_files(folder, EXPORTS[2])
    (folder / "deploy.md").write_text("We deploy on Fridays with the blue script.", encoding="utf-8")

    assert main(["--db", str(tmp_path / "chat.db"), "import", str(folder)]) == 0


@needs_contract_database
def test_command_fails_on_postgres(contract_url, tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("CORTEX_SIGNING_KEY", SIGNING_KEY)
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")

    assert main(["--db", contract_url, "import", *write_files(tmp_path, EMPTY)]) == 1
    assert "top_k" in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    "texts",
    [[EMPTY + ANA + EMPTY], [EMPTY * 70_000 + ANA], [EMPTY, ANA, EMPTY], [ANA, *[EMPTY] * CLIENT_IMPORT_FILES]],
    ids=["one file", "late in a file", "a file each", "several uploads"],
)
def test_some_users_may_be_empty(memory, prefix, tmp_path, texts):
    paths = write_files(tmp_path, *texts)

    first = memory.import_files(paths, user_prefix=prefix)
    second = memory.import_files(paths, user_prefix=prefix)

    assert first.complete
    assert first.stored == 1
    assert second.complete
    assert second.stored == 0


def test_export_of_erased_users_is_not_empty(memory, prefix, tmp_path):
    paths = write_files(tmp_path, ANA)
    memory.import_files(paths, user_prefix=prefix)
    memory.for_user("ana", prefix).erase()

    assert memory.import_files(paths, user_prefix=prefix).complete
