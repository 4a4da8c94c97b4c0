"""Relevance with the real models: nonsense queries, passage selection and deep reranking."""

import pytest

from cortex.memory.embed import choose
from cortex.memory.embed.stub import WordEmbedder
from cortex.memory.ops.facts.write import NewFact
from cortex.requests import Recall, SearchFacts, StoreFacts
from embedders import contents, embed
from local_model import MODELS, needs_model, needs_reranker
from memory_harness import Clock, Memory

pytestmark = pytest.mark.xdist_group("relevance")

INVOICES = "Invoices go out on the 3rd: the bank needs two days"
ASKED = "People often ask which port the staging database listens on"
PORT = "On staging, Postgres is at port 6543"
FACTS = [INVOICES, ASKED, PORT, "We keep logs for thirty days", "Ticket SHP-4471 is blocked", "Use pnpm, not npm"]
BOXES = [f"- Box {number} holds spare cables and stands on the upper shelf" for number in range(400)]


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    folder = tmp_path_factory.mktemp("relevance")
    with Memory(folder / "memory.db", folder, Clock(), embedder_folder=MODELS) as memory:
        memory.call(StoreFacts(facts=[NewFact(content=text) for text in FACTS]))
        embed(memory)
        yield memory


@needs_model
@pytest.mark.parametrize("question", ["what do giraffes eat", "banana trombone volcano", "who painted the Mona Lisa"])
def test_nonsense_finds_nothing(team, question):
    found = team.call(SearchFacts(query=question))

    assert found.hits == []
    assert found.close is False
    assert "nothing close" in team.call(Recall(query=question)).text
    assert team.call(SearchFacts(query=question, mode="semantic")).hits


@needs_model
@pytest.mark.parametrize("question", ["xyzzy plugh frobnitz", "kjhsdf lkjwer", "сколько весит кит", "熊猫喜欢吃什么"])
def test_texts_unknown_to_the_model_are_not_close_to_each_other(team, question):
    for text in ("Счета отправляются третьего числа", "数据库每天凌晨两点备份", "qxzj kjhw zzyx"):
        team.store(text, project="foreign")
    embed(team)

    assert not team.call(SearchFacts(query=question, project="foreign")).close


@needs_model
def test_one_word_in_common_is_shown_with_a_warning(team):
    for _ in ("searched", "cached"):
        found = team.call(SearchFacts(query="how do penguins keep warm in winter"))

        assert "We keep logs for thirty days" in contents(found)
        assert not found.close
        assert "nothing close" in found.notes[0]
        assert "only the nearest" in team.call(Recall(query="how do penguins keep warm in winter")).text


@needs_model
@pytest.mark.parametrize(("question", "word"), [("when do we bill customers", "Invoices"), ("4471", "Ticket")])
def test_paraphrases_and_bare_identifiers_are_close(team, question, word):
    found = team.call(SearchFacts(query=question))

    assert found.close is True
    assert found.notes == []
    assert word in contents(found)[0]


@needs_model
@needs_reranker
def test_deep_mode_reranks_the_top_hits(team):
    question = "which port does the staging database listen on"
    usual, deep = (team.call(SearchFacts(query=question, mode=mode)) for mode in ("hybrid", "deep"))

    assert deep.mode == "deep"
    assert deep.notes == []
    assert sorted(contents(usual)) == sorted(contents(deep))
    assert deep.hits[0].score > usual.hits[0].score
    assert contents(deep)[0] == team.call(Recall(query=question, mode="deep")).facts[0].content


def test_deep_mode_reranks_twelve_hits_with_their_previous_turn(memory_factory, monkeypatch):
    read = []

    class LastIsBest:
        def score(self, question, texts):
            read.extend(texts)
            return [100.0 * place - 2000 for place in range(len(texts))]

    monkeypatch.setattr(choose, "open_reranker", lambda settings: LastIsBest())
    memory = memory_factory(embedder=WordEmbedder())
    memory.call(StoreFacts(facts=[NewFact(content=f"boat {n}", thread="talk", seq=n) for n in range(20)]))
    embed(memory)

    usual, deep = (contents(memory.call(SearchFacts(query="boat 7", mode=m, top_k=20))) for m in ("hybrid", "deep"))

    assert [*reversed(usual[:12]), *usual[12:]] == deep
    assert read[0] == "boat 6 boat 7"


@pytest.mark.parametrize(
    ("embedder", "mode", "command"), [(WordEmbedder(), "hybrid", "pull reranker"), (None, "text", "pull")]
)
def test_deep_mode_always_reports_the_missing_model(memory_factory, embedder, mode, command):
    memory = memory_factory(embedder=embedder)
    memory.store(INVOICES)

    for _ in range(2):
        found = memory.call(SearchFacts(query="invoices", mode="deep"))
        assert found.mode == mode
        assert contents(found) == [INVOICES]
        assert f"`cortex model {command}`" in found.notes[0]
        assert f"`cortex model {command}`" in memory.call(Recall(query="invoices", mode="deep")).text


@pytest.mark.parametrize("boxes", [100, 400])
@pytest.mark.parametrize("question", ["which medicine am I allergic to", "is there a box that I am allergic to"])
def test_briefing_shows_the_matching_passage_of_a_long_fact(memory, boxes, question):
    memory.store("\n".join([*BOXES[:boxes], "- I am allergic to penicillin", *BOXES[:30]]))

    briefing = memory.call(Recall(query=question))

    assert "penicillin" in briefing.text
    assert briefing.facts[0].abridged


@needs_model
def test_passage_is_also_selected_semantically(team):
    allergy = "Penicillin gives me a rash, and the doctor told me never to take it or related antibiotics again. " * 4
    team.store("\n".join(BOXES[:100]) + "\n\n" + allergy, project="long")
    embed(team)

    assert "Penicillin" in team.call(Recall(query="drug allergies", project="long")).text
