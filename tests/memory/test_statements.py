"""Recall folds only identical statements; audit groups paraphrases and contradictions."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest
from statement_scores import PAIRS, audit_pairs, fold_pairs, score
from tests.conftest import MemoryFactory

from cortex.memory.embed.embedder import Vectors
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.search.embed import EmbedFacts
from cortex.memory.ops.search.recall import Recall
from cortex.memory.statements.identity import are_identical
from cortex.memory.statements.judge import JudgedText, judge_statements
from memory_harness import Memory


def list_findings(memory: Memory) -> list[tuple[str, set[str], bool]]:
    findings = memory.call(AuditFacts(all_projects=True)).findings
    return [(each.kind, {fact.says for fact in each.facts}, each.either) for each in findings]


def test_identical_statement_is_folded_but_one_different_word_is_not(memory: Memory) -> None:
    for team in ("mobile", "desktop"):
        memory.store(f"The {team} team signs its releases with the key in the safe of the Zurich office")
    memory.store("Ana approves all releases on Mondays")
    memory.store("Note: Ana approves all releases on Mondays.")

    briefing = memory.call(Recall(query="where do releases get signed"))

    assert len(briefing.facts) == 3
    assert briefing.folded == 1
    assert "mobile" in briefing.text
    assert "desktop" in briefing.text


def test_no_labelled_pair_that_differs_is_folded() -> None:
    assert {PAIRS[place]["label"] for place in fold_pairs()} == {"same"}


@pytest.mark.parametrize(
    ("one", "other", "grade"),
    [
        ("Don’t deploy  on Fridays.", "Note: do not deploy on Fridays", "identical"),
        ("Le caf\u00e9 ferme tôt", "le cafe\u0301 ferme tôt.", "identical"),
        ("請求書は毎月三日に送る。", "請求書は毎月三日に送る", "identical"),
        ("Sessions are stored in Redis", "Sessions are kept in Redis", "probably_same"),
        ("if a:\n  stop()\n  log()", "if a:\n  stop()\nlog()", "probably_same"),
        ("Copy the data from staging to production", "Copy the data to staging from production", "conflicting"),
        ("Clean up with git branch -d", "Clean up with git branch -D", "conflicting"),
        ("The offset is +2 hours", "The offset is -2 hours", "conflicting"),
        ("Deploy the shop on Fridays", "Never deploy the shop on Fridays", "conflicting"),
        ("The gateway calls the ledger", "The ledger calls the gateway", "related"),
        ("The office is in Berlin", "Backups run at night", None),
    ],
)
def test_grades(one: str, other: str, grade: str | None) -> None:
    assert grade == judge_statements(JudgedText(one), JudgedText(other))
    assert grade == judge_statements(JudgedText(other), JudgedText(one))


def test_symbols_small_words_and_names_keep_statements_apart() -> None:
    pairs = """
        Written in C++|Written in C#; Keep x > 5|Keep x < 5; Pass -v|Pass -V; Set it to -5|Set it to 5; 10 Mb|10 MB
        Ask Ana and Bo|Ask Ana or Bo; It is slow|It was slow; You must wait|You may wait; It works|It works?
        Read the user table|Read the users table; See the db folder|See the database folder; Run git add .|Run git add
        Plan A failed|Plan failed; A few tests fail|Few tests fail; Bo reviews Ana|Bo is reviewed by Ana
        Call `Run`|Call `run`; Read userId|Read userid; Closed on Friday|Closed on Fridays
        Call Run first|Call run first; Use save!|Use save; Run go test ./...|Run go test ./..; cd docs|cd Docs
        Path = 3|path = 3; X is the width|x is the width; PATH is read|path is read; Rule: deny|Note: deny; True|true
        Indent with "  "|Indent with " "; Print 'we don't know'|Print 'we do not know'; It is 10²|It is 102
        Wir helfen Ihnen|Wir helfen ihnen; Llama a Ana|Llama Ana; Sí funciona|Si funciona; AをBに移す|AにBを移す
        Wait 1,000 ms|Wait 1.000 ms; Sync src/|Sync src; Use max here|Use maximum here; - 5 degrees|5 degrees
    """
    texts = [pair.split("|") for pair in pairs.strip().replace("\n", ";").split(";")]

    assert [one for one, other in texts if are_identical(one, other)] == []


def test_the_same_words_under_another_key_or_in_another_project_are_not_folded(memory: Memory) -> None:
    memory.store("30 seconds", key="read timeout")
    memory.store("30 seconds", key="write timeout")
    for project in ("shop", "blog"):
        memory.store("Tests run with make", project=project)

    assert len(memory.call(Recall(all_projects=True)).facts) == 4


def test_lexical_audit_finds_half_the_labelled_pairs_with_few_errors(tmp_path: Path) -> None:
    guesses = audit_pairs(tmp_path, vectors=False)

    for label in ("same", "conflict"):
        right, guessed, labelled = score(guesses, label, "held-out")
        assert right >= 0.85 * guessed
        assert right >= 0.5 * labelled


def test_conflicting_values_are_one_finding_but_a_list_is_not(memory: Memory) -> None:
    rivals = {f"The API listens on port {port}" for port in (80, 8080, 9090)}
    for text in (*sorted(rivals), *(f"A spare cable is in box {number}" for number in range(8))):
        memory.store(text)
    for tool in ("Sentry", "Grafana"):
        memory.store(f"The shop uses {tool}")
    memory.store("The API listens on port 443", project="other")

    assert list_findings(memory) == [("contradiction", rivals, True)]


def test_rival_tools_conflict_without_a_word_in_common(memory: Memory) -> None:
    for text in ("We use MySQL", "We use Redis", "The database is PostgreSQL"):
        memory.store(text)

    assert list_findings(memory) == [("contradiction", {"We use MySQL", "The database is PostgreSQL"}, True)]


class TopicEmbedder:
    """Texts about invoices point one way, all others another."""

    name = "topics"

    def embed(self, texts: Sequence[str], /) -> Vectors:
        return np.eye(64, dtype=np.float32)[[int("Invoices" in text) for text in texts]]


def test_stored_vectors_find_paraphrases_without_a_loaded_model(memory_factory: MemoryFactory) -> None:
    texts = {"Invoices are mailed on the 3rd", "Invoices leave the house on the third"}
    plain = memory_factory(embedder_kind="none")
    for text in (*sorted(texts), "Parcels leave the house at noon"):
        plain.store(text)
    plain.store("Invoices get posted on the 3rd", project="other")
    by_words = list_findings(plain)

    memory_factory(embedder=TopicEmbedder()).call(EmbedFacts())

    assert by_words == []
    assert list_findings(plain) == [("duplicate", texts, True)]


def test_long_texts_that_only_begin_alike_are_not_folded(memory: Memory) -> None:
    for end in ("The zebra quota is nine.", "The zebra owner is Kim."):
        memory.store("The handbook begins with a preamble. " * 450 + end)

    text = memory.call(Recall(query="zebra")).text

    assert "nine" in text
    assert "Kim" in text


def test_sentences_of_a_manual_about_different_things_are_no_conflict(memory: Memory) -> None:
    forms = {
        "For the details of the format, see RFC {}": ("3339", "8259"),
        "Returns the digest packed into {} bytes": ("16", "32"),
        "This is run {} the nightly export": ("before", "after"),
        "Open a new {} archive": ("Zip", "Tar"),
        "The nightly export job of the billing service writes {} files to the cold bucket": ("CSV", "no XML"),
    }
    for form, values in forms.items():
        for value in values:
            memory.store(form.format(value))

    assert list_findings(memory) == []
