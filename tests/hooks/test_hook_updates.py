"""The prompt hook: a later fact follows its match, and the outcome of a session is offered if no fact fits."""

import json
from contextlib import closing

import apsw
from tests.hooks.homes import Home

OLD = "The staging server listens on port 8443"
NEW = "The staging server now listens on port 9443"
OUTCOME = (
    "Session in Codex\nFiles written: export/csv.py\nCommits: 1a2b3c4 Quote semicolons in the ledger export\n"
    "Outcome: “Excel split the rows at each semicolon. Now write_rows quotes every field.”"
)


def ask(home: Home, prompt: str, event: str = "UserPromptSubmit") -> list[str]:
    reply = home.answer("claude-code", event, "--no-keep", prompt=prompt)
    return json.loads(reply)["hookSpecificOutput"]["additionalContext"].splitlines()[1:] if reply else []


def store_outcome(home: Home) -> None:
    asked = {"asked": ["accounting cannot open the spreadsheet"]}
    home.store(OUTCOME, type="episode", key="session earlier", meta=asked, valid_from="2026-03-02T12:00:00")


def test_a_saved_session_is_pointed_to_with_its_date_and_title(home: Home) -> None:
    store_outcome(home)

    [line] = ask(home, "why does write_rows in the ledger export put quotes around fields?")

    assert line.endswith(' 2026-03-02, summary] "Quote semicolons in the ledger export"')
    assert "Excel split the rows at each semicolon. Now write_rows quotes every field." in home.open_pointers(line)
    assert ask(home, "write a haiku about autumn") == []


def test_an_episode_that_no_hook_saved_is_shown_with_its_date(home: Home) -> None:
    home.store("Now write_rows quotes every field of the ledger export.", type="episode", valid_from="2026-03-02T12:00")

    [line] = ask(home, "why does write_rows in the ledger export put quotes around fields?")

    assert line.endswith('"On 2026-03-02: Now write_rows quotes every field of the ledger export."')


def test_a_fact_that_fits_takes_the_place_of_outcomes(home: Home) -> None:
    store_outcome(home)
    home.store("The ledger export quotes all fields")

    [line] = ask(home, "why does write_rows in the ledger export put quotes around fields?")

    assert line.endswith('"The ledger export quotes all fields"')


def test_status_is_offered_only_if_nothing_else_fits(home: Home) -> None:
    home.store("Currently working on the staging server")
    assert "Currently working" in ask(home, "restart the staging server")[0]

    home.store(OLD)
    [line] = ask(home, "is the staging server up?")
    assert OLD in line


def test_a_later_fact_is_attached_even_if_the_session_has_it(home: Home) -> None:
    with home.open() as memory:
        older = memory.store(OLD)
        memory.store(NEW)
        memory.search("staging")
    assert [line.split('"')[1] for line in ask(home, "", "SessionStart")] == [NEW, OLD]
    assert ask(home, "which port does the staging server use?") == []

    with home.open() as memory:
        memory.revise(older.id, tags=["network"])
        memory.search("staging")
    first, second = ask(home, "restart the staging server on its port")

    assert f'later, possibly related to {older.id[-8:]}] "{NEW}"' in second
    assert OLD in first


def test_a_prompt_about_a_period_gets_its_facts_first(home: Home) -> None:
    for month, text in ((1, "Stripe took a week"), (2, "Adyen declined small cards"), (3, "Mollie was cheapest")):
        home.store(f"Checkout trial: {text}", valid_from=f"2024-0{month}-10", thread=f"notes {month}", seq=1)

    assert "Adyen" in ask(home, "which checkout trial did we run in February 2024?")[0]


def test_first_prompt_after_a_full_briefing_needs_one_rare_word(home: Home) -> None:
    prompt = "draft the paragraph about refunds for our public handbook"
    with home.open() as memory:
        memory.store("Refunds need 36 hours of notice")
        memory.store_batch([{"content": " ".join(f"w{n}{letter}" for letter in "abcdefgh")} for n in range(130)])
    assert ask(home, prompt) == []

    assert "Refunds" not in "".join(ask(home, "", "SessionStart"))

    assert "Refunds need" in ask(home, prompt)[0]


def test_a_private_fact_and_a_shared_one_are_shown_together(home: Home) -> None:
    with home.open() as memory:
        memory.store(OLD)
        memory.store(NEW, private=True)
        briefing = memory.recall(query="8443")
        assert [fact.content for fact in briefing.facts] == [OLD, NEW]
        assert {fact.content for fact in memory.hook_facts("what listens on 8443?").facts} == {OLD, NEW}

    assert {line.split('"')[1] for line in ask(home, "what listens on 8443?")} == {OLD, NEW}


def test_repeats_of_an_older_release_fold_nothing(home: Home) -> None:
    texts = {"Delete merged branches with git branch -d", "Delete merged branches with git branch -D"}
    with home.open() as memory:
        ids = [memory.store(text).id for text in sorted(texts)]
        path = memory.status().path
    with closing(apsw.Connection(path)) as tx:
        tx.execute("DELETE FROM fact_link; DELETE FROM link_progress")
        tx.executemany("INSERT INTO fact_repeat VALUES (?1, ?2, ?1)", [(one, ids[0]) for one in ids])

    assert texts == {line.split('"')[1] for line in ask(home, "how do we delete merged branches?")}
    assert texts == {line.split('"')[1] for line in ask(home, "", "SessionStart")}
