"""Questions in nine languages find their facts. The questions were written before any tuning, and stay as they are."""

import json
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from tests.local_model import MODELS, needs_model, needs_multilingual

from cortex.admin.database_file import ReadStatus
from cortex.admin.doctor import Diagnose
from cortex.memory.gate.project_access import ProjectAccess
from cortex.memory.index import full_text
from cortex.memory.ops.facts.write import NewFact, StoreFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.search import SearchFacts
from cortex.ops.permissions import Permissions
from memory_harness import Memory

Rows = list[dict[str, str]]
MemoryFactory = Callable[..., Memory]

ROWS, THAI = (
    json.loads(Path(__file__).with_name(name).read_bytes())["facts"] for name in ("questions.json", "thai.json")
)
# 85% of a language's 20 questions.
FIRST_MIN = 17


def list_facts(*languages: str) -> list[str]:
    return [row["fact"] for row in ROWS if not languages or row["language"] in languages]


def fill(memory: Memory, texts: list[str]) -> Memory:
    memory.call(StoreFacts(facts=[NewFact(content=text) for text in texts]))
    return memory


def count_found(memory: Memory, rows: Rows, field: str = "question", among: int = 1, **request: Any) -> Counter[str]:
    """By the language of the fact, how many questions have it among their first hits."""
    found = Counter[str]()
    for row in rows:
        if field in row:
            hits = memory.call(SearchFacts(query=row[field], **request)).hits
            found[row["language"]] += row["fact"] in [hit.fact.content for hit in hits[:among]]
    print(field, dict(found))
    return found


@needs_model
def test_default_search_ranks_the_right_fact_first_in_each_language(memory_factory: MemoryFactory) -> None:
    memory = fill(memory_factory(embedder_folder=MODELS), list_facts())
    memory.call(EmbedFacts())

    found = count_found(memory, ROWS)

    assert len(found) == 8
    assert min(found.values()) >= FIRST_MIN, found


def test_full_text_ranks_the_right_fact_first_in_other_languages(memory: Memory) -> None:
    fill(memory, [row["fact"] for row in ROWS + THAI])

    found = count_found(memory, ROWS + THAI, mode="text")

    assert min(count for language, count in found.items() if language != "en") >= FIRST_MIN, found


@pytest.mark.soak
@needs_multilingual
def test_the_multilingual_model_finds_facts_across_languages(memory_factory: MemoryFactory) -> None:
    memory = fill(memory_factory(embedder_folder=MODELS, embedder_local_model="multilingual"), list_facts())
    memory.call(EmbedFacts())

    assert count_found(memory, ROWS, "across_question", among=3).total() >= 0.8 * 160
    assert count_found(memory, ROWS).total() >= 0.85 * 160


OTHER_FORMS = {
    "Wo ist die Sicherung?": "Sicherungskopien liegen im Keller",
    "Quem aprova isso?": "Pagamentos aprovados pela Rita",
    "Dove sono le fatture?": "Ogni fattura va in archivio",
    "Waar is de vergadering?": "Wij vergaderen boven",
    "принтеры": "Бумага лежит у принтера",
    "키를 어디에 두나요": "키는 금고에 있다",
    "鍵はどこ": "鍵を金庫に入れる",
    "ปุ่มอะไร": "กดปุ่มเขียว",
}


@pytest.mark.parametrize("caller", [{}, {"grant": Permissions(scope="admin", reach=ProjectAccess(("work",)), key="k")}])
def test_a_word_finds_its_other_forms(memory: Memory, caller: dict[str, Any]) -> None:
    fill(memory, list(OTHER_FORMS.values()))

    for question, fact in OTHER_FORMS.items():
        assert [hit.fact.content for hit in memory.call(SearchFacts(query=question, mode="text"), **caller).hits] == [
            fact
        ]


@pytest.mark.parametrize(
    "question",
    [
        "MIT license",
        "why do workers die",
        "man page for the war file",
        "Ana's son",
        "where is the café",
        "os.path in C",
        "José deploy rights",
        "Los Angeles office",
    ],
)
def test_english_is_not_taken_for_another_language(question: str) -> None:
    parsed = full_text.parse(question, None)

    assert parsed is not None
    assert parsed.prefixes == ()
    assert full_text.STOP_WORDS.issuperset(parsed.ignored)


@pytest.mark.parametrize("filler", [0, 2_000])
def test_another_form_of_a_word_is_shown_and_marked(memory: Memory, filler: int) -> None:
    memory.store("Сегодня идёт дождь. " * filler + "Кластер обновляем весной.")

    (hit,) = memory.call(SearchFacts(query="когда обновления", mode="text")).hits

    assert [hit.snippet[start:end] for start, end in hit.highlights] == ["обновляем"]


POLISH = ["Kopie zapasowe są robione w nocy", "Faktury wysyłamy w piątek", "Hasło musi być długie"]
TERSE = ["Owner: José Müller", "Run `ls -la /usr/bin`", "MIT license only", "Zoë prefers tabs", "Café opens at 9"]


@pytest.mark.parametrize("language", ["de", "es", "fr", "zh", "ru", "pl"])
def test_status_and_doctor_suggest_the_multilingual_model(memory: Memory, language: str) -> None:
    foreign = POLISH if language == "pl" else list_facts(language)[:10]
    fill(memory, foreign + list_facts("en")[: 2 * len(foreign)])

    suggestion = memory.call(ReadStatus()).suggestion or ""

    assert "`cortex model pull multilingual`" in suggestion
    assert [check.ok for check in memory.call(Diagnose()).checks if check.found == suggestion] == [True]


def test_sampling_detects_a_language_used_only_in_later_facts(memory: Memory) -> None:
    fill(memory, [f"Box {n} is full" if n < 300 else f"Die Kiste {n} ist voll" for n in range(500)])

    assert "about 40%" in (memory.call(ReadStatus()).suggestion or "")


@pytest.mark.parametrize(
    ("texts", "options"),
    [
        (TERSE, {}),
        (list_facts("en") + POLISH, {}),
        (POLISH, {"embedder_local_model": "multilingual"}),
        (POLISH, {"embedder_kind": "none"}),
        (POLISH, {"edge_mode": "on"}),
    ],
    ids=["terse English", "mostly English", "chosen already", "no embedder wanted", "too big for the device"],
)
def test_multilingual_model_is_not_suggested_unless_useful(
    memory_factory: MemoryFactory, texts: list[str], options: dict[str, str]
) -> None:
    assert fill(memory_factory(**options), texts).call(ReadStatus()).suggestion is None
