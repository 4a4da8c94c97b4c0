"""Hooks, briefings, MCP, search and `activity` say what the imported document says."""

import json
from functools import partial
from unittest import mock

import pytest
from tests.hooks.homes import Home
from tests.sessions.test_activity import connect

from cortex.documents.formats.notes import sections

RECORD = """# 7. Session storage

Status: Accepted

## Context

{filler}

## Decision

We keep sessions in Postgres. {filler}

### 1. Rejected alternatives

{options}

## Consequences

The database grows.
"""
FILLER = "Visitors stay signed in for thirty days, and operators want a single system to back up. " * 5
BULLETS = f"- **Signed cookies.** {FILLER}\n- **Run Redis next to the app.** Reads take under a millisecond."
SUBSECTIONS = f"#### Cookies\n\n{FILLER}\n\n#### Cache\n\nRun Redis next to the app. Reads take under a millisecond."
LONG_LIST = "# Rules\n\nNever do these:\n\n" + "".join(f"- Delete table number {n} by hand.\n" for n in range(300))
COMMANDS = (
    "Restart the quokka server:\n```sh\nmake stop  # frees the port\nif true; then\n\trm -r cache\nfi\ncat <<EOF\n```"
)


def import_text(home: Home, text, name="docs/adr/0007-sessions.md"):
    path = home.work / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    with home.open() as memory:
        memory.import_files([str(path)])
        return list(memory.list_facts(limit=100))


def ask(home: Home, prompt=None):
    reply = home.answer("claude-code", "UserPromptSubmit" if prompt else "SessionStart", prompt=prompt or "")
    return json.loads(reply)["hookSpecificOutput"]["additionalContext"]


def read_first_fact(reply):
    return json.loads(reply.splitlines()[1].partition("] ")[2])


@pytest.mark.parametrize("options", [BULLETS, SUBSECTIONS], ids=["bullets", "subsections"])
def test_rejected_option_comes_with_its_heading_and_the_outcome(home, options):
    import_text(home, RECORD.format(filler=FILLER, options=options))

    pointer = ask(home, "Set up Redis next to the app")
    with connect(home) as server:
        replies = [server.text("cortex_search", {"query": "redis"})]
        replies.append(server.text("cortex_recall", {"query": "redis", "max_tokens": 280}))

    with home.open() as memory:
        pointed, *events = memory.activity("last").sessions[0].events
    opened = home.open_notes(pointer)
    assert opened.index("Postgres") < opened.index("Rejected alternatives") < opened.index("Run Redis")
    assert pointed.are_pointers
    for reply, event in zip(replies, events, strict=True):
        sent = read_first_fact(reply)
        assert sent.index("Postgres") < sent.index("Rejected alternatives") < sent.index("Run Redis")
        assert "…" in sent
        assert event.shown[0].content.split() == sent.split()


@pytest.mark.parametrize("options", [BULLETS, SUBSECTIONS], ids=["bullets", "subsections"])
def test_pointer_does_not_present_a_rejected_option_as_the_decision(home, options):
    import_text(home, RECORD.format(filler=FILLER, options=options))

    label = read_first_fact(ask(home, "Set up Redis next to the app"))

    before_warning = label.partition("Rejected alternatives")[0].lower()
    assert "redis" not in before_warning
    assert "cookies" not in before_warning


def test_option_in_its_own_section_is_followed_by_the_outcome(home):
    import_text(home, "# Sessions\n\n## Options\n\n- Run Redis next to the app\n\n## Decision\n\nWe use Postgres.\n")

    pointer = ask(home, "Set up Redis next to the app")
    _, option, outcome = home.run("recall", "Set up Redis next to the app").splitlines()

    assert "Options: - Run Redis" in read_first_fact(pointer)
    assert "Decision: We use Postgres." in home.open_notes(pointer)
    assert "Options: - Run Redis" in option
    assert "Decision: We use Postgres." in outcome


@pytest.mark.parametrize("label", ["**{}**\n\n", "{}:\n", "**{}:** "])
def test_record_without_headings_gives_its_outcome(home, label):
    parts = {"Context": FILLER, "Decision drivers": FILLER, "Options": f"\n{BULLETS}", "Decision": "We use Postgres."}
    body = "\n\n".join(label.format(name) + text for name, text in parts.items())
    import_text(home, f"# Sessions\n\nStatus: Accepted\n\n{body}\n")

    outline = read_first_fact(ask(home))
    pointer = ask(home, "Set up Redis next to the app")
    excerpt = read_first_fact(home.run("recall", "Set up Redis next to the app", "--max-tokens", "280"))

    assert "Postgres" in outline
    assert "Visitors" not in outline
    for text in (excerpt, home.open_notes(pointer)):
        assert text.index("Options") < text.index("Run Redis") < text.index("Postgres")


def test_lines_of_code_stay_apart(home):
    home.store(COMMANDS)

    replies = [ask(home, "How do I restart the quokka server?"), home.run("recall")]
    with connect(home) as server:
        replies += [server.text(tool, {"query": "quokka"}) for tool in ("cortex_search", "cortex_recall")]

    assert set(map(read_first_fact, replies)) == {COMMANDS}
    assert "# frees the port ↵ if true" in home.run("list")


def test_persian_keeps_its_non_joiner(home):
    text = "تست\u200cها را اجرا می\u200cکنیم"
    home.store(text)

    assert read_first_fact(ask(home)) == text
    assert text in home.run("recall")


def test_briefing_lists_twenty_records_by_title_status_and_outcome(home):
    for number in range(20):
        facts = import_text(
            home,
            f"# Topic {number}\n\nStatus: {'Accepted' if number else 'Proposed'}\n\n## Context\n\n{FILLER}\n\n"
            f"## Considered Options\n\n- tool{number}\n- other{number}\n\n## Decision Outcome\n\nWe use tool{number}.\n\n"
            f"## Related decisions\n\nIt costs {number} days.\n",
            f"docs/decisions/{number:04}-topic.md",
        )

    briefing = ask(home)

    assert sum(fact.type == "decision" for fact in facts) == 20
    assert all(f"Topic {number} > Decision Outcome:\\nWe use tool{number}." in briefing for number in range(20))
    assert briefing.count("status=accepted") == 19
    assert "[Proposed] Topic 0" in briefing
    assert "Considered" not in briefing


CHOICE = "Keep sessions in Postgres"
CLAUSE = ", with one row for each device and an index on the expiry date"
OUTCOMES = {
    "bullet": f"- {CHOICE}. {FILLER}\n- Expire them.",
    "number": f"1. {CHOICE}. {FILLER}\n2. Expire them.",
    "nested": f"- Storage:\n  - {CHOICE}. {FILLER}",
    "child": f"- {CHOICE}\n  - {FILLER}",
    "long sentence": f"- {CHOICE}{CLAUSE * 7}.",
    "very long sentence": f"- {CHOICE}{CLAUSE * 12}.",
    "paragraph": f"{CHOICE}{CLAUSE * 12}.",
    "table": f"| Part | Choice |\n|---|---|\n| Sessions | {CHOICE}. {FILLER} |",
    "code": f"```sh\n# {CHOICE}\n" + "migrate --table sessions\n" * 25 + "```",
}


@pytest.mark.parametrize("outcome", OUTCOMES)
@pytest.mark.parametrize(
    "lead_in", ["## Decision", "## Decision\n\nWe will:", "## Decision\n\nWe met twice. We will:", "Decision:"]
)
def test_outline_goes_beyond_the_lead_in(home, lead_in, outcome):
    import_text(home, f"# Sessions\n\nStatus: Accepted\n\n{lead_in}\n\n{OUTCOMES[outcome]}\n")

    outline = read_first_fact(ask(home))

    assert CHOICE in outline.partition(lead_in.split()[-1])[2]
    assert len(outline) < 550


def test_outline_of_a_long_item_keeps_its_lead_in_and_verdict(home):
    import_text(
        home, f"# Sessions\n\n## Decision\n\nWe weighed these:\n\n- Run Redis. {FILLER}Rejected.\n- {CHOICE}.\n"
    )

    outline = read_first_fact(ask(home))

    assert "We weighed these:\n- Run Redis." in outline
    assert outline.endswith("… Rejected.\n…")


def test_short_record_has_its_outcome_below_the_title(home):
    facts = import_text(home, "# No chown\n\nWe map user ids.\n\n## Considered options\n\n- Run chown at start\n")

    assert [fact.content for fact in facts if fact.type == "decision"] == ["No chown: We map user ids."]


@pytest.mark.parametrize(
    "prose",
    [
        "Each guest of the shop is in exactly one\nstate.\n\n- Rejected. Such guests are deleted.",
        "Each guest of the shop ends with the\nstatus: rejected. Such guests are deleted.",
        "A guest of the shop has these fields:\n\n- Status: superseded\n- Such guests are deleted.",
    ],
)
def test_prose_is_not_a_status(home, prose):
    facts = import_text(home, f"# Guests\n\nStatus: Accepted\n\n## Decision\n\nWe allow them.\n\n## Flow\n\n{prose}\n")

    assert f"Guests > Flow:\n\n{prose}" in [fact.content for fact in facts]


def test_long_list_is_not_split_from_its_introduction(home):
    facts = import_text(home, f"{LONG_LIST}\n{FILLER * 3}", "rules.md")

    assert len(facts) == 2
    assert all("Never do these" in fact.content for fact in facts if "Delete" in fact.content)


@pytest.mark.parametrize("action", ["pin", "revise", "retract", "forget"])
def test_decision_about_a_part_of_a_formerly_split_list_holds(home, action):
    split_anywhere = partial(sections.split, anywhere=True)
    with mock.patch.object(sections, "split", lambda line, body, **_: split_anywhere(line, body)):
        (last,) = (fact for fact in import_text(home, LONG_LIST, "rules.md") if "299" in fact.content)
    changes = {"content": last.content.replace("299", "999")} if action == "revise" else {}
    with home.open() as memory:
        getattr(memory, action)(last.id, **changes)

    facts = import_text(home, LONG_LIST, "rules.md")

    assert [fact.pinned for fact in facts if "299" in fact.content] == [True] * (action == "pin")
    assert sum("999" in fact.content for fact in facts) == (action == "revise")


def test_briefing_leaves_out_the_symbols_of_an_episode(home):
    home.store("Add refunds\nOutcome: success\nLesson: round first\nTouched: pay.py::refund", type="episode")

    assert read_first_fact(ask(home)) == "Add refunds\nOutcome: success\nLesson: round first\n…"
