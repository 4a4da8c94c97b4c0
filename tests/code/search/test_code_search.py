"""Code search: full-text, semantic, pattern and similarity."""

import json
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from cortex.code.index import search_rows
from cortex.code.index.blob_rows import delete_blobs
from cortex.code.index.parsers import PARSERS
from cortex.code.search import spooled_array, tree_vectors
from cortex.code.search.jobs import EmbedCode, ExchangeVectors, FindSimilarCode, SearchCode, SearchSemantic, VectorSpace
from cortex.code.vfs.jobs import ForgetVersions
from cortex.code.worker import embedding
from cortex.code.workspaces.jobs import DeleteWorkspace
from cortex.errors import Invalid, NotFound, Unavailable
from cortex.memory.embed import choose, model_files
from cortex.memory.embed.embedder import Vectors
from cortex.memory.embed.stub import WordEmbedder
from local_model import MODELS, needs_model
from repositories import CodeHome, Repository

SHOP = {
    "shop/billing.py": '''
MAX_RETRY_COUNT = 3

def charge(card, amount):
    """Take money from a customer."""
    for attempt in range(MAX_RETRY_COUNT):
        if gateway.send(card, amount, timeout=5):
            return [attempt, card]
    raise Declined(card)

def charge_all_charges(charges):
    """Charge each charge."""
    return [charge(*one) for one in charges]

class Invoice:
    def parseHTTPHeaders(self, cfg):
        return cfg.split()  # 請求書を分割
''',
    "shop/pictures.py": '''
def shrink(image, width):
    """Scale an image down to a thumbnail."""
    return image.resize(width)

def deliver(parcel, street):
    for day in week(DAYS):
        if van.drive(parcel, street, speed=9):
            return [day, parcel]
    raise Lost(parcel)
''',
    "tests/test_pictures.py": "def test_thumbnail():\n    assert shrink(image, 1)\n",
    "README.md": "# Refunds\n\nWrite to the office.\n",
}
SHOP_TEXTS = 8


class RecordingEmbedder(WordEmbedder):
    def __init__(self) -> None:
        super().__init__(256)
        self.texts: list[str] = []
        self.fails = False

    def embed(self, texts: Sequence[str], /) -> Vectors:
        if self.fails:
            raise Unavailable("the embedder is down")
        self.texts += [text for text in texts if text != "code"]
        return super().embed(texts)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Repository]:
    with CodeHome(tmp_path / "home", embedder_folder=tmp_path / "no-models", code_deadline_ms=120_000) as home:
        yield Repository(tmp_path / "shop", home).write(SHOP)


@pytest.fixture
def embedder(monkeypatch: pytest.MonkeyPatch) -> RecordingEmbedder:
    embedder = RecordingEmbedder()
    monkeypatch.setattr(choose, "explain_unavailable", lambda _settings: None)
    monkeypatch.setattr(choose, "open_embedder", lambda _settings: embedder)
    return embedder


def find(repository: Repository, query: str, **fields: Any) -> list[str]:
    return [hit.name for hit in repository.ask(SearchCode(query=query, **fields)).results]


def write_functions(repository: Repository, count: int) -> None:
    repository.write({"many.py": "".join(f"def step_{number}(): pass\n" for number in range(count))})


def wait_for_vectors(repository: Repository, space: VectorSpace) -> None:
    deadline = time.monotonic() + 300
    while repository.ask(ExchangeVectors(space=space)).vectors.pending:
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_words_match_split_stemmed_and_abbreviated_identifiers(shop: Repository) -> None:
    expected = {
        "parsing an http header": "parseHTTPHeaders",
        "configuration": "parseHTTPHeaders",
        "請求書": "parseHTTPHeaders",
        "maxRetryCount": "MAX_RETRY_COUNT",
        "how to scale images in python": "shrink",
        "thumbnail test": "test_thumbnail",
        "office": "Refunds",
        "charge": "charge",
        "billing.charge()": "charge",
    }

    assert {query: find(shop, query)[0] for query in expected} == expected
    assert [find(shop, junk) for junk in ("zebra", '"', "\0", "NEAR(* ^", "é" * 4096)] == [[]] * 5


@pytest.mark.usefixtures("embedder")
def test_search_in_blocks_on_disk_gives_the_same_results(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    write_functions(shop.write({"copy.py": SHOP["shop/pictures.py"]}), 30)
    modes = ("words", "meaning", "fused")
    searches = [SearchCode(query=query, mode=mode, wait=True) for query in ("step", "shop image") for mode in modes]
    searches.append(SearchCode(query="charge", mode="similar"))
    in_memory = list(map(shop.ask, searches))
    shop.home.close()
    monkeypatch.setattr(spooled_array, "BLOCK_ELEMENTS", 7)
    monkeypatch.setattr(spooled_array, "RESIDENT_BYTES_MAX", 1)
    monkeypatch.setattr(tree_vectors, "KEYS_AT_ONCE", 16)
    monkeypatch.setattr(search_rows, "POSTINGS_AT_ONCE", 2)

    on_disk = list(map(shop.ask, searches))

    assert all(hits.results for hits in on_disk)
    assert in_memory == on_disk


def test_a_named_function_ranks_above_fields_and_tests(shop: Repository) -> None:
    body = "".join(f"  step{number}(canvas, layer{number})\n" for number in range(80))
    shop.write(
        {
            "crop.ts": f"export function cropImage(canvas) {{\n{body}}}",
            "state.ts": "export class State { cropImage = true; imageCrop = 1 }",
            "crop.test.ts": "it('crops an image', () => cropImage())",
        }
    )

    for query in ("cropImage", "crop an image"):
        assert shop.ask(SearchCode(query=query)).results[0].path == "crop.ts"
    assert [hit.path for hit in shop.ask(SearchCode(query="cropImage", kind="field", limit=1)).results] == ["state.ts"]


def test_filters_apply_before_the_limit(shop: Repository) -> None:
    assert ["test_thumbnail"] == find(shop, "shrink", path="tests", limit=1) == find(shop, "shrink", path="test_*.py")
    assert find(shop, "shrink", path="shop/**/*.py") == ["shrink"]
    assert find(shop, "charge office", language="md", limit=1) == ["Refunds"]
    assert find(shop, "Invoice", kind="function,method", limit=1) == ["parseHTTPHeaders"]
    for fields, error in ({"language": "cobol"}, Invalid), ({"path": "../x"}, Invalid), ({"path": "sho"}, NotFound):
        with pytest.raises(error):
            find(shop, "charge", **fields)


def test_search_without_a_model_is_full_text_with_a_note(shop: Repository) -> None:
    hits = shop.ask(SearchSemantic(query="take money"))

    assert hits.mode == "words"
    assert hits.vectors is None
    assert hits.results[0].name == "charge"
    assert "cortex model pull" in hits.notes[0]
    with pytest.raises(Unavailable, match="model"):
        find(shop, "take money", mode="meaning")


def test_refused_symbol_does_not_block_the_others(
    shop: Repository, embedder: RecordingEmbedder, monkeypatch: pytest.MonkeyPatch
) -> None:
    embed = embedder.embed
    monkeypatch.setattr(embedder, "embed", lambda texts: None if "poison" in str(texts) else embed(texts))
    shop.write({"pill.py": "def poison(): pass\n"})

    with pytest.raises(Unavailable, match="cannot embed 1 symbol"):
        shop.ask(EmbedCode())

    assert len(set(embedder.texts)) >= SHOP_TEXTS
    assert find(shop, "take money", mode="meaning")[0] == "charge"


def test_failing_embedder_falls_back_to_full_text(shop: Repository, embedder: RecordingEmbedder) -> None:
    embedder.fails = True

    hits = shop.ask(SearchCode(query="take money"))

    assert hits.results[0].name == "charge"
    assert hits.notes == ["Searched by text only: the embedder is down."]


@pytest.mark.usefixtures("embedder")
def test_a_search_follows_edits_down_to_an_empty_tree(shop: Repository) -> None:
    assert find(shop, "scale image down", mode="meaning")[0] == "shrink"

    shop.write({"new.py": "def greet_visitor(): pass\n"})
    assert [hit.name for hit in shop.ask(SearchSemantic(query="greet visitor", limit=1)).results] == ["greet_visitor"]

    shop.write(dict.fromkeys([*SHOP, "new.py"]))
    assert [] == find(shop, "greet visitor") == find(shop, "f($X)")


@pytest.mark.usefixtures("embedder")
def test_other_trees_change_neither_results_nor_scores(shop: Repository) -> None:
    question = SearchCode(query="take money for an image")
    before = shop.commit().ask(question)
    other = shop.add_worktree("other").write({"shop/billing.py": None, "more.py": "def take_money(money): pass\n"})

    there = other.ask(question)

    assert there.results[0].name == "take_money"
    assert "charge" not in [hit.name for hit in there.results]
    assert shop.ask(question) == before
    shop.home.close()
    assert there == other.ask(question)


def test_text_is_embedded_once_and_deleted_with_its_last_blob(shop: Repository, embedder: RecordingEmbedder) -> None:
    shop.ask(EmbedCode())
    shop.write({"copy.py": SHOP["shop/pictures.py"] + "# changed\n"})

    assert SHOP_TEXTS == shop.ask(EmbedCode()).vectors.embedded == len(embedder.texts)

    with closing(apsw.Connection(str(next(shop.home.settings.code_folder.glob("*/index.db"))))) as db:
        db.set_busy_timeout(60_000)
        db.pragma("foreign_keys", "on")
        delete_blobs(db, db.execute("SELECT id FROM blob WHERE id < (SELECT max(id) FROM blob)").get)
        assert db.execute("SELECT count(*) FROM text_vector").get == 2
        assert db.execute("SELECT count(*) FROM word_instance WHERE term LIKE 'charg%'").get == 0
    assert find(shop, "take money", mode="meaning")[0] == "charge"


def test_a_search_embeds_its_matches_and_new_files_first(shop: Repository, embedder: RecordingEmbedder) -> None:
    write_functions(shop, 3 * embedding.URGENT_TEXTS)

    first = shop.ask(SearchCode(query="money"))
    shop.write({"new.py": "def greet(): pass\n"}).ask(SearchCode(query="money"))
    embedded_early = list(embedder.texts)
    waited = shop.ask(SearchCode(query="money", wait=True))

    assert first.notes[0].endswith("of 392 symbols. The rest need `cortex code embed`.")
    assert {"charge. Take money from a customer.", "greet. def greet pass"} <= set(embedded_early)
    assert len(embedded_early) < len(embedder.texts)
    assert waited.notes == []


def test_long_running_process_embeds_in_the_background(shop: Repository, embedder: RecordingEmbedder) -> None:
    write_functions(shop, 2 * embedding.URGENT_TEXTS)

    hits = shop.ask(SearchCode(query="money"), face="mcp")

    assert "are being embedded in the background" in hits.notes[0]
    wait_for_vectors(shop, VectorSpace(embedder.name, 256))


@needs_model
def test_command_finishes_embedding_in_a_detached_process(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home", embedder_folder=MODELS, code_worker="on") as home:
        shop = Repository(tmp_path / "shop", home).write(SHOP)
        write_functions(shop, embedding.URGENT_TEXTS)

        first = json.loads(shop.run_cli("code", "search", "take money", "--json").stdout)
        wait_for_vectors(shop, VectorSpace(model_files.VERSION, model_files.DIMENSION))

        assert first["results"][0]["name"] == "charge"
        assert first["vectors"]["embedded"] < first["vectors"]["total"]
        assert find(shop, "make photos smaller")[0] == "shrink"


def test_copies_are_found_similar_without_a_model(shop: Repository) -> None:
    shop.write({"copy.py": SHOP["shop/billing.py"]})

    hits = shop.ask(FindSimilarCode(name="shop/billing.py:charge", limit=2)).results

    assert [hit.address for hit in hits] == ["copy.py:charge", "shop/pictures.py:deliver"]
    assert 1 == hits[0].score > hits[1].score > 0.6
    with pytest.raises(Invalid, match="2 symbols"):
        shop.ask(FindSimilarCode(name="charge"))


@pytest.mark.usefixtures("embedder")
def test_similar_symbols_are_a_search_mode(shop: Repository) -> None:
    assert find(shop, "charge", mode="similar")[0] == "deliver"


def test_match_has_its_symbol_lines_and_captures(shop: Repository) -> None:
    hits = shop.ask(SearchCode(query="raise $ERROR($$$ARGS)", limit=1))

    (hit,) = hits.results
    assert hit.address == "shop/billing.py:charge"
    assert hit.line == 9
    assert hit.code == "raise Declined(card)"
    assert hit.captures == {"ERROR": "Declined", "ARGS": "card"}
    assert hits.more is True


def test_the_prefilter_keeps_every_alternative_of_a_query(shop: Repository) -> None:
    van, gateway = (f'((identifier) @name (#eq? @name "{name}"))' for name in ("van", "gateway"))

    assert find(shop, van) == ["deliver"]
    assert find(shop, van + gateway) == ["charge", "deliver"]
    with pytest.raises(Invalid, match="python: "):
        find(shop, "(nothing) @name")


def test_an_endless_match_stops_at_the_deadline(shop: Repository) -> None:
    find(shop.write({"a.py": "a" * 80 + "b = 1\n"}), "index first")

    hits = shop.ask(SearchCode(query='((identifier) @name (#match? @name "^(a+)+$"))', deadline_ms=400))

    assert hits.partial is True
    assert hits.results == []


@pytest.mark.parametrize(("change", "embedded_again"), [("", 0), (", text_version = 'old'", SHOP_TEXTS)])
def test_vectors_of_unchanged_texts_survive_an_index_upgrade(
    shop: Repository, embedder: RecordingEmbedder, change: str, embedded_again: int
) -> None:
    shop.ask(EmbedCode())
    with closing(apsw.Connection(str(next(shop.home.settings.code_folder.glob("*/index.db"))))) as db:
        db.set_busy_timeout(60_000)
        db.execute(f"UPDATE state SET version = 'old'{change}")

    shop.ask(EmbedCode())

    assert SHOP_TEXTS + embedded_again == len(embedder.texts)


def test_a_long_run_of_embedding_ends_the_idle_parsers(
    shop: Repository, embedder: RecordingEmbedder, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_functions(shop, embedding.BATCH_TEXTS + 1)
    closed = []
    monkeypatch.setattr(PARSERS, "close", lambda: closed.append(len(embedder.texts)))

    shop.ask(EmbedCode())

    assert 0 in closed


@pytest.mark.usefixtures("embedder")
@pytest.mark.parametrize("erase", [ForgetVersions(containing="gateway"), DeleteWorkspace(workspace="shop", force=True)])
def test_erasing_closes_the_temporary_files_of_search(
    shop: Repository, monkeypatch: pytest.MonkeyPatch, erase: Any
) -> None:
    files = []

    def open_on_disk(_size: int, **options: Any) -> Any:
        files.append(tempfile.TemporaryFile(**options))  # noqa: SIM115 - the array closes it
        return files[-1]

    monkeypatch.setattr(spooled_array, "SpooledTemporaryFile", open_on_disk)
    shop.ask(EmbedCode())
    with pytest.raises(NotFound) as _traceback_with_arrays:
        find(shop, "missing", mode="similar")
    assert not all(file.closed for file in files)

    shop.write({"shop/billing.py": None}).ask(erase)

    assert all(file.closed for file in files)
