"""A briefing has what binds: the rule files that its client does not read, and no unconfirmed lesson."""

import re
from uuid import uuid4

import pytest
from test_hook_lessons import CAUSE, turn
from test_hook_notes import FILLER, add_remote, ask, create_repository, import_files
from tests.hooks.homes import Home
from tests.server.dashboard.dashboard_client import Elements
from tests.sessions.agent_sessions import AgentSession, read_context
from tests.sessions.test_session_story_page import open_local

from cortex.base import limits, token_count
from cortex.sessions.kept.kept_sessions import quotes_prompt

RULE = "Never log card numbers."
INSTRUCTION = "read them before you start"
TOPICS = ["Overview", "Layout", "Building", "Styling", "Security", "Testing", "Reviews", "Releases", "Support"]
SHORT = {"Building": "Run make before each commit.", "Security": RULE, "Releases": "Tag a release on Mondays only."}
README = "# Shop\n\n## Key decisions\n\n- We store cents.\n- We deploy with containers.\n"


def write_rules(sections):
    return "# Shop rules\n\n" + "".join(f"## {heading}\n\n{text}\n\n" for heading, text in sections.items())


LONG_FILE = write_rules({topic: f"{topic} matters. {FILLER * 9}" for topic in TOPICS} | {"Security": RULE})
SHORT_FILE = write_rules(SHORT)


@pytest.fixture(autouse=True)
def _repository(home: Home):
    create_repository(home)


def brief(home, host="codex", event="SessionStart", **fields):
    return read_context(home.answer(host, event, session_id=uuid4().hex, **fields))


def brief_subagent(home, host="codex"):
    return brief(home, host, "SubagentStart", agent_id="helper")


def preview(home):
    with open_local(home) as browser:
        return Elements(re.findall(r"<pre.*?</pre>", browser.get("/").text, re.DOTALL)[0]).text


READERS = {"start": brief, "subagent": brief_subagent, "recall": lambda home: home.run("recall"), "preview": preview}


def check_named(briefing, name="CLAUDE.md"):
    (line,) = (line for line in briefing.splitlines() if INSTRUCTION in line)
    assert re.findall(r'"(\w+)"', line.partition(f" {name} (")[2]) == TOPICS
    assert "Operators" not in briefing


def check_complete(briefing):
    assert re.findall("|".join(SHORT.values()), briefing) == list(SHORT.values())
    assert INSTRUCTION not in briefing


@pytest.mark.parametrize("reader", READERS)
def test_long_file_is_named_with_its_headings(home: Home, reader):
    import_files(home, {"CLAUDE.md": LONG_FILE, "README.md": README})

    briefing = READERS[reader](home)

    check_named(briefing)
    assert RULE not in briefing


@pytest.mark.parametrize("reader", READERS)
def test_short_file_is_complete_and_in_order_among_many_facts(home: Home, reader):
    import_files(home, {"CLAUDE.md": SHORT_FILE})
    with home.open() as memory:
        for n in range(200):
            kind = ("preference", "decision", "error", "knowledge")[n % 4]
            memory.store(" ".join(f"item{n}part{part}" for part in range(5)), type=kind)

    briefing = READERS[reader](home)

    check_complete(briefing)
    assert "item" in briefing


def test_file_of_any_length_is_either_complete_or_named(home: Home):
    outcomes = set()

    for count in range(5, 66, 5):
        rules = {f"Area {n}": f"Shelf {n} must hold cable {n} and nothing else." for n in range(count)}
        import_files(home, {"CLAUDE.md": write_rules(rules)})
        briefing = brief(home)
        is_named = INSTRUCTION in briefing
        assert re.findall(r"Shelf \d+ must[\w ]+\.", briefing) == ([] if is_named else list(rules.values()))
        assert token_count.count(briefing) <= limits.HOOK_RECALL_TOKENS
        outcomes.add(is_named)

    assert outcomes == {False, True}


@pytest.mark.parametrize("reader", ["start", "subagent"])
@pytest.mark.parametrize("count", [12, 45])
def test_many_rule_files_leave_room_for_pins_and_none_is_shown_in_part(home: Home, reader, count):
    names = [f".cursor/rules/{n:03}-guidelines-for-shelves.mdc" for n in range(count)]
    front = "---\nalwaysApply: true\n---\n"
    texts = [write_rules({f"Area {m}": f"File{n} wants cable {m}. {FILLER}" for m in range(4)}) for n in range(count)]
    import_files(home, {name: front + text for name, text in zip(names, texts, strict=True)} | {"CLAUDE.md": LONG_FILE})
    with home.open() as memory:
        memory.pin(memory.store("Deploy from the release branch").id)

    briefing = READERS[reader](home)

    assert "Deploy from the release branch" in briefing
    assert "missing: CLAUDE.md" in briefing
    shown = [briefing.count(f"File{n} wants") for n in range(count)]
    assert set(shown) <= {0, 4}
    unnamed = int(next(iter(re.findall(r"and (\d+) more, such as", briefing)), 0))
    named = briefing.partition(INSTRUCTION)[2].partition(" more, such as")[0].count(".mdc")
    assert shown.count(4) + named + unnamed == count


def test_complete_file_keeps_a_section_of_dated_fields(home: Home):
    rules = "# Rules\n\n## Payments\n\nFrozen until: 2027-03-01\n\n### Refunds\n\nRefunds go through the ledger.\n"
    import_files(home, {"CLAUDE.md": rules})

    assert "Frozen until: 2027-03-01" in brief(home)


@pytest.mark.parametrize("name", [".env", "../elsewhere/CLAUDE.md"])
def test_stored_section_cannot_make_agents_read_a_secret_or_outside_file(home: Home, name):
    with home.open() as memory:
        memory.store(FILLER * 90, key=f"{name}#a", source=f"{name}#a", meta={"cortex.scope": [{}]})

    assert INSTRUCTION not in brief(home)


def test_path_of_a_named_file_starts_at_the_sessions_folder(home: Home):
    import_files(home, {"CLAUDE.md": LONG_FILE})
    (home.work / "web").mkdir()

    check_named(brief(home, cwd=str(home.work / "web")), "../CLAUDE.md")


def test_short_file_is_complete_next_to_a_long_one(home: Home):
    import_files(home, {"CLAUDE.md": LONG_FILE, ".cursorrules": "Use tabs in every file."})

    briefing = brief(home)

    check_named(briefing)
    assert "Use tabs in every file." in briefing


def test_rule_of_a_named_file_is_found_by_its_heading_or_a_prompt(home: Home):
    import_files(home, {"CLAUDE.md": LONG_FILE})
    session = AgentSession(home, "1", host="codex")
    session.start()

    assert RULE in home.run("recall", "Security")
    assert RULE in session.ask("log the card numbers")


@pytest.mark.parametrize("text", [LONG_FILE, SHORT_FILE], ids=["long", "short"])
def test_client_gets_nothing_of_its_own_file(home: Home, text):
    import_files(home, {"CLAUDE.md": text})
    home.store("Invoices go out on Tuesdays", type="decision")

    for briefing in (brief(home, "claude-code"), brief_subagent(home, "claude-code")):
        assert "Tuesdays" in briefing
        assert "CLAUDE.md" not in briefing
        assert "Security" not in briefing


@pytest.mark.parametrize("form", ["copy", "link"])
@pytest.mark.parametrize("text", [LONG_FILE, SHORT_FILE], ids=["long", "short"])
def test_client_gets_nothing_of_a_file_that_its_own_repeats(home: Home, form, text):
    import_files(home, {"CLAUDE.md": text})
    if form == "copy":
        (home.work / "AGENTS.md").write_text(text)
    else:
        (home.work / "AGENTS.md").symlink_to("CLAUDE.md")
    home.run("import", "AGENTS.md", "--json")
    home.store("Invoices go out on Tuesdays", type="decision")

    for briefing in (brief(home), brief_subagent(home)):
        assert "Tuesdays" in briefing
        assert ".md" not in briefing
        assert "Security" not in briefing


@pytest.mark.parametrize("text", [LONG_FILE, SHORT_FILE], ids=["long", "short"])
def test_file_that_a_rule_file_imports_binds_too(home: Home, text):
    (home.work / "CLAUDE.md").write_text("Follow @docs/rules.md in all work.\n")
    (home.work / "docs").mkdir()
    (home.work / "docs/rules.md").write_text(text)
    home.run("import", "--discover", "--yes", "--json")

    briefing = brief(home)

    if text == LONG_FILE:
        check_named(briefing, "docs/rules.md")
    else:
        check_complete(briefing)
    assert "Security" not in brief(home, "claude-code")


def test_pinned_section_of_a_named_file_is_quoted(home: Home):
    import_files(home, {"CLAUDE.md": LONG_FILE})
    with home.open() as memory:
        memory.pin(memory.search("card numbers")[0].fact.id)

    for briefing in (brief(home), brief_subagent(home), home.run("recall")):
        check_named(briefing)
        assert RULE in briefing


def test_rule_file_of_another_folder_is_not_named(home: Home):
    import_files(home, {"web/CLAUDE.md": LONG_FILE, "api/CLAUDE.md": SHORT_FILE})

    check_complete(brief(home, cwd=str(home.work / "api")))


def test_rule_file_binds_if_a_setting_names_the_project(home: Home):
    home.environ["CORTEX_PROJECT"] = "billing"
    import_files(home, {"CLAUDE.md": LONG_FILE})

    assert INSTRUCTION in brief(home)


def test_filter_gets_the_sections_of_a_long_file(home: Home):
    import_files(home, {"CLAUDE.md": LONG_FILE})

    briefing = home.run("recall", "--type", "knowledge")

    assert "Operators" in briefing
    assert INSTRUCTION not in briefing


@pytest.mark.parametrize("has_private", [False, True])
@pytest.mark.parametrize(
    ("text", "check"), [(LONG_FILE, check_named), (SHORT_FILE, check_complete)], ids=["long", "short"]
)
def test_server_briefs_rule_files(home: Home, shared_node, has_private, text, check):
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key}
    add_remote(home, f"acme/{uuid4().hex}")
    import_files(home, {"CLAUDE.md": text})
    if has_private:
        home.run("store", "--private", "--type", "decision", "My desk is upstairs", "--json")

    for briefing in (brief(home), brief_subagent(home), home.run("recall")):
        check(briefing)
        assert ("upstairs" in briefing) == has_private
    assert "Security" not in brief(home, "claude-code")
    assert home.read_error_log() == ""


def test_last_session_is_only_its_title_and_open_steps(home: Home):
    home.end_session(*turn("Darken the sidebar", "The sidebar follows the dark theme.", "Edit"), session="older")
    session = AgentSession(home, "last")
    session.ask("Fix the rounding of invoice totals")
    session.plan(round_once="completed", migrate_old_invoices="pending")
    session.edit("pay.py")
    session.answer("The totals are now rounded once. That happens after the tax was added.")
    session.end()

    for briefing in (brief(home), home.run("recall")):
        assert "Fix the rounding of invoice totals" in briefing
        assert "The totals are now rounded once." in briefing
        assert "migrate old invoices" in briefing
        assert "pay.py" not in briefing
        assert "after the tax" not in briefing
        assert "sidebar" not in briefing
    assert "sidebar" in home.run("recall", "--type", "episode")


def capture_lesson(home):
    home.end_session(*turn("Why does the build hang?", CAUSE))
    (lesson,) = home.private_facts()
    return lesson


def test_captured_lesson_is_found_but_not_briefed(home: Home):
    capture_lesson(home)

    for read in READERS.values():
        assert CAUSE not in read(home)
    assert CAUSE in home.run("search", "stale lock")
    assert not quotes_prompt(home.episodes()[0].content)
    assert CAUSE in home.run("recall", "--tag", "unconfirmed")
    assert CAUSE in ask(home, "is there a stale lock file in the cache folder?")


@pytest.mark.parametrize("action", ["accept", "edit", "pin", "verify"])
def test_confirmed_lesson_is_briefed(home: Home, action):
    lesson = capture_lesson(home)
    with home.open() as memory:
        if action == "accept":
            (item,) = memory.review(kinds=["unconfirmed"]).items
            memory.review_decide([item.id], "accept")
        elif action == "edit":
            memory.revise(lesson.id, content=f"{CAUSE} Delete it.")
        elif action == "pin":
            memory.pin(lesson.id)
        else:
            (shared,) = memory.share_private([lesson.id]).facts
            assert CAUSE not in memory.recall().text
            memory.resolve(shared.id, truth=True)

    assert CAUSE in brief(home)
    assert CAUSE in home.run("recall")
