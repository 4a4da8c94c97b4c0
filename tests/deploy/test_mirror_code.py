"""Files, versions, symbols and dependencies in the embedded SurrealDB."""

import random
from contextlib import suppress

import pytest
from msgspec.structs import replace
from tests.deploy.mirrors import IMPACT, SIMILAR_CODE, Mirror

from cortex.backup.mirror import commands
from cortex.code.answers.questions import AssessImpact
from cortex.code.export import handlers
from cortex.code.search.jobs import ExchangeVectors, VectorSpace
from cortex.code.work_file import WORK_FILE_NAME
from cortex.code.worker.embedding import TreeEmbedder
from cortex.code.workspaces.jobs import CreateWorkspace, DeleteWorkspace
from cortex.db.database import Database
from cortex.memory.background.embedder_handle import EmbedderHandle
from cortex.memory.embed.batches import BatchEmbedder
from cortex.memory.embed.stub import WordEmbedder
from repositories import Repository
from sampling import mark_cases
from suites import needs_package

pytestmark = needs_package("surrealdb")

SHOP = {
    "pay.py": 'RATE = 2\n\ndef charge(amount):\n    """Bill the card."""\n    return amount * RATE\n',
    "cart.py": (
        "from pay import charge\n\nclass Cart:\n    def total(self):\n        return charge(1)\n\n"
        "class Gift(Cart):\n    def total(self):\n        return 0\n\n"
        "def step0():\n    step1()\n    return Cart().total()\n\ndef guess(thing):\n    return thing.total()\n\n"
        + "".join(f"def step{number + 1}():\n    return step{number}()\n\n" for number in range(6))
    ),
    "test_cart.py": "from cart import step0\n\ndef test_step():\n    assert step0()\n",
    "logo.bin": b"\0\1",
}


@pytest.fixture
def mirror(repository: Repository) -> Mirror:
    repository.write(SHOP).commit().ask(CreateWorkspace(name="shop"))
    Database.open(repository.home.settings.db).close()
    mirror = Mirror(repository.home.settings.db)
    mirror.run("sync")
    return mirror


def test_the_documented_queries_agree_with_cortex(
    repository: Repository, mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    embedder = WordEmbedder(64)
    monkeypatch.setattr(commands, "EmbedderHandle", lambda settings: EmbedderHandle(settings, embedder))
    batches = BatchEmbedder(embedder.embed, "")
    TreeEmbedder(ExchangeVectors(space=VectorSpace("words", 64)), repository.ask, batches.embed_each).embed_all()

    mirror.run("sync")

    best = mirror.run("query", SIMILAR_CODE, "--embed", "question=charge. Bill the card.")[0]
    assert {"path": "pay.py", "qualified_name": "charge", "similarity": pytest.approx(1, abs=0.01)} == best
    for path, name in [("pay.py", "charge"), ("pay.py", "RATE"), ("cart.py", "Cart.total"), ("cart.py", "step0")]:
        own = repository.ask(AssessImpact(name=f"{path}:{name}"))
        sure = [unit for unit in own.affected + own.tests if unit.certainty != "possible"]
        rows = mirror.query(IMPACT, workspace="shop", path=path, name=name)
        assert len(rows) > 4
        assert sorted((unit.path, unit.qualified_name, unit in own.tests) for unit in sure) == sorted(
            (row["path"], row["qualified_name"], row["is_test"]) for row in rows
        )
    assert mirror.query(IMPACT, workspace="shop", path="cart.py", name="step6") == []


def test_deleted_files_and_workspaces_are_removed(repository: Repository, mirror: Mirror) -> None:
    repository.write({"pay.py": None, ".env": "TOKEN=zanzibar\n"})
    assert mirror.run("status")["lag"]["code"] == ["workspace shop: files", "workspace shop: dependencies"]

    mirror.run("sync")

    assert mirror.query("SELECT * FROM vnode, code_unit WHERE path = 'pay.py'") == []
    assert mirror.query("SELECT * FROM depends_on WHERE out.path = NONE") == []
    assert mirror.query("SELECT VALUE deleted FROM vnode_version WHERE path = 'pay.py'") == [False, True]
    assert "zanzibar" not in str(mirror.dump())
    repository.home.ask(DeleteWorkspace(workspace="shop", force=True))
    mirror.run("sync")
    assert mirror.dump() == []


def test_an_unreadable_workspace_keeps_its_records(repository: Repository, mirror: Mirror) -> None:
    records = mirror.dump()
    repository.home.close()
    [work_file] = repository.home.settings.code_folder.rglob(WORK_FILE_NAME)
    work_file.write_text("junk" * 100)

    assert WORK_FILE_NAME in mirror.run("sync")["notes"][0]
    assert records == mirror.dump()
    assert not mirror.run("status")["up_to_date"]


@pytest.mark.parametrize(("seed",), mark_cases([(seed,) for seed in range(8)], lambda seed: seed < 1))  # noqa: PT006
def test_following_code_with_interruptions_equals_rebuilding(
    repository: Repository, mirror: Mirror, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    chance = random.Random(seed)
    settings = replace(repository.home.settings, surreal_url=("embedded",))
    monkeypatch.setattr(handlers, "PAGE_ITEMS", 5)

    def interrupt(*_: object) -> None:
        if chance.random() < 0.25:
            raise KeyboardInterrupt

    for _ in range(6):
        path = chance.choice(["pay.py", "cart.py"])
        text = SHOP[path]
        repository.write({path: text})
        repository.write({path: chance.choice([None, text, text, text * 2, text.replace("charge", "bill")])})
        with suppress(KeyboardInterrupt):
            commands.sync_mirror(settings, interrupt)

    mirror.assert_equals_rebuilt()
