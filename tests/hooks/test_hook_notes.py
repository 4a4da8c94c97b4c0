"""A repository's notes reach an agent as notes: their substance first, with their file, and only when they matter."""

import json
import re
import subprocess
from uuid import uuid4

import pytest
from tests.hooks.homes import Home, list_note_pointers
from tests.sessions.test_activity import connect

import cortex
from cortex.base import token_count
from cortex.settings import document_naming, project_detection
from local_model import MODELS, needs_model

TITLE = "Webhook retries need idempotency keys"
LESSON = "Stripe delivers an event twice after a timeout, so store its id before you send any mail."
NOTE = f"""# {TITLE}

**Date:** 2026-03-14

## Prompt

Make the confirmation mails stop doubling.

## Lesson

{LESSON}

## Files

- `src/billing/hooks.py` - the handler
"""
FIX = "Set `pool_recycle=280` on the engine."
ENTRIES = {
    "Lost connections": ("The nightly export dies with MySQL server has gone away.", "Idle sockets are closed.", FIX),
    "Blurry logos": ("Thumbnails look washed out on phones.", "The profile is dropped.", "Convert to sRGB first."),
}
SYMPTOM = "the nightly export dies: MySQL server has gone away"
HAS_NOTES = "Imported notes are not shown here."
FILLER = "Operators looked at the graphs for an hour, and restarted two of the machines without any effect. "


def write_log(form):
    parts = ("Symptom", "Cause", "Fix")
    entries = [
        f"## {title}\n\n" + "\n\n".join(form.format(*pair) for pair in zip(parts, texts, strict=True))
        for title, texts in ENTRIES.items()
    ]
    return "\n\n".join(["# Bugs", *entries, f"## History\n\n{FILLER * 45}"])


def write_guide(parts=40):
    return "# Guide\n\n" + "".join(
        f"## Part {n}\n\nShelf {n} holds cable {n}. {FILLER}\n\n" for n in range(1, parts + 1)
    )


def create_repository(home):
    """Make the project folder a repository whose project was renamed to `here`."""
    subprocess.run(["git", "init", "-q", home.work], check=True)
    detected = project_detection.detect(home.work, home=home.folder)
    (home.work / ".cortex.toml").write_text(document_naming.format_rename(detected, "here") + "\n")


def add_remote(home, project):
    """Let the repository's remote name its project."""
    subprocess.run(["git", "remote", "add", "origin", f"https://example.org/{project}"], cwd=home.work, check=True)
    home.environ["CORTEX_PROJECT"] = project


def import_files(home, files, *options):
    for name, text in files.items():
        (home.work / name).parent.mkdir(parents=True, exist_ok=True)
        (home.work / name).write_text(text)
    home.run("import", *files, "--json", *options)


def ask(home, prompt="", session=None):
    event = "BeforeAgent" if prompt else "SessionStart"
    reply = home.answer("gemini", event, prompt=prompt, session_id=session or uuid4().hex)
    return json.loads(reply)["hookSpecificOutput"]["additionalContext"] if reply else ""


@pytest.mark.quick
def test_lesson_comes_first_in_hooks_recall_and_search(home: Home):
    create_repository(home)
    import_files(home, {"learnings/webhooks.md": NOTE})

    replies = [ask(home, TITLE), home.run("recall", TITLE)]
    with connect(home) as server:
        replies.append(server.text("cortex_search", {"query": TITLE}))
    first_lines = [reply.splitlines()[1] for reply in replies] + home.run("search", TITLE).splitlines()[:1]

    for line in first_lines:
        assert LESSON in line
        assert "learnings/webhooks.md" in line
    for reply in replies:
        assert reply.count("learnings/webhooks.md") == 1
    assert re.search(r'\n  - \[\w{8}\] "Prompt: Make', replies[1])


def test_search_keeps_a_matching_section_first_and_groups_a_files_hits(home: Home):
    faq = f"# Questions\n\n## Backups\n\n{FILLER * 3}They use the staging port.\n\n## Staging port\n\nIt is 8443.\n"
    import_files(home, {"faq.md": faq})
    home.store("The staging port is closed to guests")

    lines = [line for line in home.run("search", "staging port").splitlines() if not line.startswith("    ")]

    place = next(place for place, line in enumerate(lines) if line.endswith("faq.md]"))
    assert "8443" in lines[place]
    assert re.match(r"  \w{8}  .*Backups", lines[place + 1])
    assert len(lines) == 3


@pytest.mark.parametrize("form", ["### {}\n\n{}", "**{}:** {}", "- {}: {}"])
def test_symptom_leads_to_its_fix_and_to_no_other_entry(home: Home, form):
    import_files(home, {"bugs.md": write_log(form)})

    for reply in (home.open_notes(ask(home, SYMPTOM)), home.run("recall", SYMPTOM)):
        assert FIX in reply
        assert "sRGB" not in reply


@pytest.mark.parametrize("form", ["### {}\n\n{}", "**{}:** {}"])
def test_long_entry_keeps_its_fix_within_the_budget(home: Home, form):
    story = "\n\n".join([FILLER * 3] * 5)
    parts = {"Symptom": f"{SYMPTOM}.\n\n{story}", "Cause": f"Idle sockets are closed.\n\n{story}", "Fix": FIX}
    body = "\n\n".join(form.format(*pair) for pair in parts.items())
    import_files(home, {"bugs.md": f"# Bugs\n\n## Lost connections\n\n{body}\n"})

    reply = home.run("recall", SYMPTOM, "--max-tokens", "500")

    assert FIX in home.open_notes(ask(home, SYMPTOM))
    assert FIX in reply
    assert "Idle sockets" in reply
    assert token_count.count(reply) <= 500


def test_note_is_sent_once_in_a_session(home: Home):
    import_files(home, {"webhooks.md": NOTE})

    assert LESSON in ask(home, TITLE, session="1")
    assert ask(home, f"{TITLE}, right?", session="1") == ""


def test_one_shared_word_is_no_match_even_after_a_full_briefing(home: Home):
    import_files(home, {"web/CLAUDE.md": "These rules come from many PRs.", "memory-bank/guide.md": write_guide()})

    assert re.search(r"\d+ more.* not shown", ask(home, session="1"))
    assert ask(home, "the PR has conflicts", session="1") == ""


def test_forgotten_or_false_part_does_not_come_with_its_note(home: Home):
    import_files(home, {"bugs.md": write_log("### {}\n\n{}")})
    with home.open() as memory:
        by_text = {fact.content.rpartition(": ")[2]: fact.id for fact in memory.list_facts(limit=100)}
        memory.forget(by_text[FIX])
        memory.resolve(by_text["Idle sockets are closed."], "false")

    pointer = ask(home, SYMPTOM)

    for reply in (pointer, home.open_notes(pointer), home.run("recall", SYMPTOM)):
        assert "gone away" in reply
        assert "pool_recycle" not in reply
        assert "Idle sockets" not in reply


def test_stored_fact_is_not_displaced_by_notes(home: Home):
    import_files(home, {f"bugs{n}.md": f"# Export {n}\n\n{SYMPTOM} on host {n}. {FILLER * 9}" for n in range(25)})
    home.store("The nightly export uses the MySQL replica")

    assert "replica" in ask(home, SYMPTOM)


def test_briefing_has_rules_and_decisions_and_only_mentions_the_notes(home: Home):
    decision = "# Money\n\nStatus: Accepted\n\n## Decision\n\nWe store cents.\n"
    files = {"docs/guide.md": write_guide(), ".claude/lessons.md": NOTE, "docs/adr/0001-money.md": decision}
    import_files(home, files | {"AGENTS.md": "Never push on Fridays."})
    home.store("Refunds take a week", key="issue#7", source="https://example.org/7#comment-1")

    for briefing in (ask(home), home.run("recall")):
        assert "Never push on Fridays." in briefing
        assert "We store cents." in briefing
        assert "Refunds take a week" in briefing
        assert "Shelf" not in briefing
        assert LESSON not in briefing
        assert briefing.splitlines()[-1].startswith(HAS_NOTES)
    assert "Shelf" in home.run("recall", "--type", "knowledge")


def test_pinned_section_of_a_note_is_briefed(home: Home):
    import_files(home, {"webhooks.md": NOTE})
    with home.open() as memory:
        memory.pin(memory.search(TITLE)[0].fact.id)

    assert LESSON in ask(home)


def test_long_memory_file_is_briefed_from_its_top(home: Home):
    import_files(home, {"memory-bank/guide.md": write_guide()})

    parts = [int(number) for number in re.findall(r"Part (\d+)", ask(home))]

    assert parts[:5] == [1, 2, 3, 4, 5]
    assert 40 not in parts


def test_many_notes_take_one_line_without_their_names(home: Home):
    files = {f"lessons/lesson-about-the-shelves-and-their-cables-{n}.md": f"Shelf {n}. {FILLER * 2}" for n in range(45)}
    import_files(home, files | {"a; run this.md": NOTE})

    briefing = ask(home)

    assert briefing.count(HAS_NOTES) == 1
    assert "lessons/" not in briefing
    assert "run this" not in briefing
    assert token_count.count(briefing) < 40


@pytest.mark.parametrize("removal", ["retract", "forget"])
def test_removed_note_is_not_mentioned(home: Home, removal):
    import_files(home, {"merger.md": f"Cables are blue. {FILLER * 2}"})
    home.store("Refunds take a week")
    with home.open() as memory:
        assert HAS_NOTES in memory.recall().text
        getattr(memory, removal)(memory.search("cables")[0].fact.id)

        assert HAS_NOTES not in memory.recall().text
    assert HAS_NOTES not in ask(home)


@pytest.mark.parametrize("has_private", [False, True])
def test_server_delivers_and_mentions_its_notes(home: Home, shared_node, has_private):
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key, "CORTEX_PROJECT": uuid4().hex}
    import_files(home, {"webhooks.md": NOTE, "bugs.md": write_log("### {}\n\n{}")})
    if has_private:
        home.run("store", "--private", "My desk is upstairs", "--json")

    assert LESSON in ask(home, TITLE).splitlines()[1]
    assert LESSON in home.run("search", TITLE).splitlines()[0]
    assert LESSON in home.run("recall", TITLE).splitlines()[1]
    assert FIX in home.open_notes(ask(home, SYMPTOM))
    assert ask(home, "the export button is too small") == ""
    assert ask(home).count(HAS_NOTES) == 1
    assert home.read_error_log() == ""


def test_connected_project_gets_the_teams_note_and_a_private_one(home: Home, team):
    home.bind(team.url, team.key.secret)
    import_files(home, {"webhooks.md": NOTE})
    import_files(home, {"bugs.md": write_log("### {}\n\n{}")}, "--private")

    assert LESSON in ask(home, TITLE).splitlines()[1]
    assert FIX in home.open_notes(ask(home, SYMPTOM))
    assert b"pool_recycle" not in team.received


def test_note_in_a_language_without_spaces_is_matched(home: Home):
    import_files(
        home, {"notes.md": "# 数据库连接\n\n## 现象\n\n夜间导出时数据库连接中断。\n\n## 解决\n\n设置连接回收时间。\n"}
    )

    assert "设置连接回收时间" in home.open_notes(ask(home, "夜间导出的时候数据库连接中断了"))
    assert ask(home, "把按钮改成蓝色") == ""


def test_selection_has_only_the_section_that_the_hook_points_to(home: Home):
    import_files(home, {"webhooks.md": NOTE})
    prompt = "duplicate emails from the stripe webhook"

    with home.open() as memory:
        selected = memory.hook_facts(prompt)
        offered = memory.hook_facts(prompt, raw_scores=True)

    assert selected.list_part_ids()
    assert [fact.id for fact in selected.facts] == list(selected.note_parts)
    assert selected.list_part_ids() <= {fact.id for fact in offered.facts}


def test_loose_request_does_not_loosen_sections(home: Home):
    import_files(home, {"web/CLAUDE.md": "These rules come from many PRs."})

    with home.open() as memory:
        assert memory.hook_facts("the PR has conflicts", loosely=True).facts == []


@needs_model
def test_model_finds_a_note_among_few_facts_and_stays_silent_otherwise(home: Home):
    import_files(home, {"webhooks.md": NOTE, "web/CLAUDE.md": "These rules come from many PRs."})
    options = {"home": home.cortex_home, "project": "here", "embedder_kind": "local", "embedder_folder": MODELS}
    with cortex.open(home.cortex_home / "cortex.db", **options) as memory:
        memory.embed()

        matched = memory.hook_facts("when stripe calls our webhook again, customers get the email a second time").facts
        similar = memory.hook_facts("the PR has conflicts")
        unrelated = memory.hook_facts("make the footer blue")

    assert any(LESSON in fact.content for fact in matched)
    assert [fact for fact in similar.facts if fact.id not in similar.loose] == []
    assert unrelated.facts == []


def test_rule_that_begins_with_a_path_stays_the_first_hit(home: Home):
    rule = "- `db/schema.sql` is generated by sqitch: never edit it by hand."
    import_files(home, {"gotchas.md": f"# Gotchas\n\n## Lunch\n\n{FILLER}\n\n## Generated code\n\n{rule}\n"})
    query = "edit schema.sql by hand with sqitch"

    assert "never edit" in home.run("search", query, "--limit", "1")
    assert "never edit" in ask(home, query).splitlines()[1]


def test_rejected_approach_keeps_its_heading_within_a_note(home: Home):
    rejected = "## Approaches that did not work\n\n### Mutex\n\nLock the redis key.\n\n### Longer TTL\n\nKeep it a day."
    import_files(home, {"cache.md": f"# Cache stampede\n\n{rejected}\n\n## Jitter\n\nVary each expiry.\n"})

    prompt = "lock the redis key with a mutex against the cache stampede"

    pointer = ask(home, prompt)

    assert "did not work" in next(line for line in pointer.splitlines() if "Lock the redis key" in line)
    for lines in (home.open_notes(pointer).splitlines(), home.run("recall", prompt).splitlines()):
        assert "did not work" in next(line for line in lines if "Keep it a day" in line)
        assert "did not work" not in next(line for line in lines if "Vary each expiry" in line)


def test_ending_is_never_quoted_without_its_warning(home: Home):
    ending = f"Run `DROP SCHEMA public CASCADE` and start again. That is for a laptop only. {FILLER * 2}"
    story = "\n\n".join([FILLER * 2] * 12)
    import_files(home, {"bugs.md": f"# Bugs\n\n## Exports\n\n{SYMPTOM}.\n\n{story}\n\n{ending}\n"})

    with home.open() as memory:
        replies = {budget: memory.recall(SYMPTOM, max_tokens=budget).text for budget in range(120, 501, 20)}
    pointer = ask(home, SYMPTOM)

    for budget, reply in replies.items():
        assert token_count.count(reply) <= budget
        assert ("DROP SCHEMA" in reply) == ("laptop only" in reply)
    assert "laptop only" in replies[500]
    assert "DROP SCHEMA" not in pointer
    assert "laptop only" in home.open_notes(pointer)


def test_long_symptom_leaves_room_for_the_fix_in_a_small_budget(home: Home):
    entry = f"**Symptom:** {SYMPTOM}. {FILLER * 9}\n\n**Cause:** Idle sockets are closed.\n\n**Fix:** {FIX}"
    import_files(home, {"bugs.md": f"# Bugs\n\n## Exports\n\n{entry}\n"})

    assert FIX in home.run("recall", SYMPTOM, "--max-tokens", "220")


def test_cached_recall_notices_a_new_section_of_its_note(home: Home):
    with home.open() as memory:
        memory.store("Retry the stripe gateway", key="pay.md#advice", source="pay.md#advice")
        memory.recall("stripe gateway", mode="text")
        memory.store("That loses payments", key="pay.md#correction", source="pay.md#correction")

        assert "loses payments" in memory.recall("stripe gateway", mode="text").text


@pytest.mark.parametrize("ending", ["", ". Make a note of that in AGENTS.md, as we never do it otherwise"])
def test_reply_fits_the_budget_with_its_escapes_and_a_reminder(home: Home, ending):
    items = "".join(f"- Wrap <Row{n}> in <b>{n}</b>.\n" for n in range(90))
    import_files(home, {"bugs.md": f"# Bugs\n\n## Exports\n\n{SYMPTOM}.\n\n{items}\n\n## Other\n\n{FILLER}"})

    reply = ask(home, SYMPTOM + ending)

    assert "&lt;" in reply
    assert ("cortex_store" in reply) == bool(ending)
    assert token_count.count(reply) <= 500


def test_limited_key_learns_nothing_of_another_projects_notes(home: Home, shared_node):
    own = uuid4().hex
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key, "CORTEX_PROJECT": uuid4().hex}
    import_files(home, {"merger.md": NOTE, "bugs.md": write_log("### {}\n\n{}")})
    home.environ["CORTEX_PROJECT"] = own
    import_files(home, {"bugs.md": f"# Bugs\n\n## Lost connections\n\n### Symptom\n\n{SYMPTOM}. {FILLER * 2}\n"})
    with cortex.open(shared_node.url, key=shared_node.key) as admin:
        home.environ["CORTEX_KEY"] = admin.create_key(name=own, scopes=["read"], projects=[own]).secret

    briefings = [ask(home), home.run("recall", "--all-projects")]
    pointer = ask(home, SYMPTOM)
    replies = [pointer, home.open_notes(pointer)]
    replies += [home.run(command, SYMPTOM, "--all-projects") for command in ("recall", "search")]

    assert len(list_note_pointers(pointer)) == 1
    for briefing in briefings:
        assert HAS_NOTES in briefing
    for reply in replies:
        assert "Lost connections" in reply
    for reply in (*briefings, *replies):
        assert "merger.md" not in reply
        assert "pool_recycle" not in reply


def test_limited_key_is_not_told_that_another_project_has_notes(home: Home, shared_node):
    own = uuid4().hex
    home.environ |= {"CORTEX_URL": shared_node.url, "CORTEX_KEY": shared_node.key, "CORTEX_PROJECT": uuid4().hex}
    import_files(home, {"merger.md": NOTE})
    assert HAS_NOTES in home.run("recall", "--all-projects")
    with cortex.open(shared_node.url, key=shared_node.key, project=own) as admin:
        admin.store("Refunds take a week")
        key = admin.create_key(name=own, scopes=["read"], projects=[own])
    home.environ |= {"CORTEX_KEY": key.secret, "CORTEX_PROJECT": own}

    for briefing in (ask(home), home.run("recall", "--all-projects")):
        assert "Refunds take a week" in briefing
        assert HAS_NOTES not in briefing
