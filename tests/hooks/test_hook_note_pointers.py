"""The prompt hook points to a note by its file and line, or by an id that `show` opens."""

import json
import re
import subprocess
from uuid import uuid4

import pytest
from test_hook_notes import (
    FILLER,
    FIX,
    LESSON,
    NOTE,
    SYMPTOM,
    TITLE,
    add_remote,
    ask,
    create_repository,
    import_files,
    write_log,
)
from tests.hooks.homes import Home, list_note_pointers
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.test_activity import connect

import cortex
from cortex import requests as r
from cortex.base import token_count
from cortex.base.quoting import read_quoted

LOG = write_log("### {}\n\n{}")
PASSAGE = "The nightly export dies with MySQL server has gone away."
CAUSE = "Idle sockets are closed."
STORY = f"# Bugs\n\n{PASSAGE} {FILLER * 2}"
# This prompt shares enough words with STORY only for a session's first prompt.
LOOSE = "add a progress bar to the nightly export"
OTHER_TASK = "make the footer blue on every page"
RECORD = f"""# Session storage

Status: Accepted

## Options

- Run Redis next to the app

## Background

{FILLER * 45}

## Decision

We use Postgres.
"""


@pytest.fixture(autouse=True)
def _repository(home: Home):
    create_repository(home)


def list_places(reply):
    """Return the path and line of each pointer that has them."""
    places = re.findall(r'(?m)^- \[[^\]]*? ("[^"]+"|\S+):(\d+)\] "', reply)
    return [(read_quoted(path) if path.startswith('"') else path, int(line)) for path, line in places]


def read_line(folder, reply):
    """Follow a reply's only pointer, as an agent in `folder` does."""
    ((path, line),) = list_places(reply)
    return (folder / path).read_text().split("\n")[line - 1]


def find_section(memory, text):
    (section,) = (fact for fact in memory.list_facts(limit=100) if text in fact.content)
    return section


def show_with_tool(home, reply):
    (fact_id,) = list_note_pointers(reply)
    with connect(home) as server:
        return server.text("cortex_show", {"id": fact_id})


@pytest.mark.quick
def test_pointer_has_the_file_line_headings_and_opening(home: Home):
    import_files(home, {"docs/bugs.md": f"# Bugs\n\n## Exports\n\n{PASSAGE} {FILLER * 3}\n\n{FIX}\n"})

    heading, pointer = ask(home, SYMPTOM).splitlines()

    assert heading == "Cortex: read a note below only if your task clearly needs it:"
    assert re.fullmatch(rf'- \[\w{{8}} docs/bugs.md:5\] "Bugs > Exports: {PASSAGE}.{{0,20}}…"', pointer)


@pytest.mark.parametrize(("chars", "is_complete"), [(200, True), (201, False)])
def test_short_section_is_its_own_label(home: Home, chars, is_complete):
    section = f"Bugs: {PASSAGE} {FILLER * 2}"[: chars - 5] + " End."
    import_files(home, {"bugs.md": section.replace("Bugs: ", "# Bugs\n\n")})

    assert (section in ask(home, SYMPTOM)) == is_complete


def test_prompt_gets_at_most_two_pointers(home: Home):
    import_files(home, {f"bugs{n}.md": f"# Export {n}\n\n{PASSAGE} It ran on host {n}." for n in range(5)})

    places = list_places(ask(home, SYMPTOM))

    assert len(set(places)) == 2


@pytest.mark.parametrize("is_imported_again", [False, True])
def test_line_is_right_after_text_was_inserted_above(home: Home, is_imported_again):
    import_files(home, {"bugs.md": LOG})
    longer = LOG.replace("# Bugs\n", "# Bugs\n\n## Lunch\n\n" + "The canteen opens at noon.\n" * 30)
    (home.work / "bugs.md").write_text(longer)
    if is_imported_again:
        import_files(home, {"bugs.md": longer})

    assert read_line(home.work, ask(home, SYMPTOM)) == PASSAGE


def test_line_is_in_the_right_entry_if_two_begin_alike(home: Home):
    opening = "Seen in production."
    entries = f"## Logos\n\n{opening}\nThumbnails look washed out.\n\n## Exports\n\n{opening}\n{PASSAGE}\n"
    import_files(home, {"bugs.md": f"# Bugs\n\n{entries}"})
    lunch = "## Lunch\n\n" + "The canteen opens at noon.\n" * 30
    text = f"# Bugs\n\n{lunch}\n{entries}"
    import_files(home, {"bugs.md": text})

    ((_, line),) = list_places(ask(home, SYMPTOM))

    assert line >= text.split("\n").index("## Exports") + 1


def test_path_is_relative_to_the_sessions_folder(home: Home):
    import_files(home, {"docs/bugs.md": LOG})
    folder = home.work / "services" / "api"
    folder.mkdir(parents=True)

    reply = AgentSession(home, "1", folder=folder).ask(SYMPTOM)

    assert " ../../docs/bugs.md:" in reply
    assert read_line(folder, reply) == PASSAGE


@pytest.mark.parametrize("name", ["team notes/known bugs.md", "a; run this.md", "故障.md"])
def test_unusual_file_name_can_be_opened(home: Home, name):
    import_files(home, {name: LOG})

    reply = ask(home, SYMPTOM)

    assert (f'"{name}":' in reply) or " " not in name
    assert read_line(home.work, reply) == PASSAGE


def test_long_path_can_be_opened(home: Home):
    name = "docs/engineering/incidents/postmortems/2026/2026-03-14-nightly-export-loses-its-database-connection.md"
    import_files(home, {name: LOG})

    assert read_line(home.work, ask(home, SYMPTOM)) == PASSAGE


def test_pointer_has_its_path_if_a_setting_names_the_project(home: Home):
    home.environ["CORTEX_PROJECT"] = "billing"
    import_files(home, {"bugs.md": LOG})

    assert " bugs.md:" in ask(home, SYMPTOM)


def test_line_is_right_with_crlf(home: Home):
    import_files(home, {"bugs.md": LOG.replace("\n", "\r\n")})

    assert read_line(home.work, ask(home, SYMPTOM)) == PASSAGE


@pytest.mark.parametrize("change", ["deleted", "rewritten"])
def test_passage_that_left_the_worktree_is_opened_by_its_id(home: Home, change):
    import_files(home, {"bugs.md": LOG})
    if change == "deleted":
        (home.work / "bugs.md").unlink()
    else:
        (home.work / "bugs.md").write_text("# Bugs\n\nThere are none on this branch.\n")

    reply = ask(home, SYMPTOM)
    opened = show_with_tool(home, reply)

    assert list_places(reply) == []
    assert "cortex_show" in reply
    assert FIX in opened
    assert "sRGB" not in opened


def test_client_without_the_tool_is_told_the_command(home: Home):
    import_files(home, {"bugs.md": LOG})
    (home.work / "bugs.md").unlink()
    home.environ["CORTEX_MCP_TOOLS"] = "code"

    assert "`cortex show ID`" in ask(home, SYMPTOM)


def include_handbook(home, text):
    """Include a note that was imported from a file with the same name and text as one in the worktree."""
    add_remote(home, "acme/handbook")
    import_files(home, {"bugs.md": text})
    subprocess.run(["git", "remote", "remove", "origin"], cwd=home.work, check=True)
    home.environ["CORTEX_PROJECT"] = "here"
    home.store("Refunds take a week")
    with home.open() as memory:
        memory.include_project("here", "acme/handbook")


def test_handbooks_note_is_opened_by_its_id_although_a_file_has_its_name(home: Home):
    include_handbook(home, LOG)

    reply = ask(home, SYMPTOM)

    assert list_places(reply) == []
    assert "(included from acme/handbook)" in reply
    assert FIX in show_with_tool(home, reply)


@pytest.mark.parametrize("name", [".env", "../outside.md", "link.md", "{home}/outside.md"])
def test_stored_section_cannot_point_to_a_secret_or_outside_file(home: Home, name):
    for path in (home.work / ".env", home.folder / "outside.md", home.work / "plain.md"):
        path.write_text(f"{PASSAGE}\n")
    (home.work / "link.md").symlink_to(home.folder / "outside.md")
    for title, document in (("Exports", name.format(home=home.folder)), ("Outages", "plain.md")):
        home.store(f"{title}: {PASSAGE}", key=f"{document}#a", source=f"{document}#a", meta={"path": [title]})

    reply = ask(home, SYMPTOM)

    assert len(list_note_pointers(reply)) == 2
    assert list_places(reply) == [("plain.md", 1)]


def test_pointer_carries_an_objection(home: Home):
    import_files(home, {"bugs.md": LOG})
    with home.open(agent="reviewer") as memory:
        memory.vote(find_section(memory, PASSAGE).id, -1, reason="That was the old cluster")

    reply = ask(home, SYMPTOM)

    assert read_line(home.work, reply) == PASSAGE
    assert "That was the old cluster" in reply


def dispute(home, text):
    with home.open() as memory:
        section = find_section(memory, text)
        for name in ("ben", "cy", "dee"):
            memory.call(r.AddAgent(name=name, trust="trusted"))
    for name in ("ben", "cy", "dee"):
        with home.open(agent=name) as memory:
            vote = memory.vote(section.id, -1, reason="That was the old cluster")
    assert vote.verdict == "disputed"


def test_disputed_section_gets_no_pointer(home: Home):
    import_files(home, {"bugs.md": LOG})
    dispute(home, PASSAGE)

    assert ask(home, SYMPTOM) == ""


def test_disputed_part_of_an_opened_note_is_labelled(home: Home):
    import_files(home, {"bugs.md": LOG})
    dispute(home, FIX)

    reply = ask(home, SYMPTOM)

    assert "disputed" in next(line for line in show_with_tool(home, reply).splitlines() if FIX in line)
    assert "disputed" in home.open_notes(reply)


def test_section_is_quoted_with_the_stored_fact_that_updates_it(home: Home):
    old = "The billing service deploys every Tuesday at 9 in the morning"
    new = "The billing service now deploys every Tuesday at 11 in the morning"
    import_files(home, {"ops.md": f"# Deploys\n\n{old}\n"})
    home.store(new)

    reply = ask(home, "When does the billing service deploy on Tuesday morning?")

    assert list_note_pointers(reply) == []
    assert old in reply
    assert "later" in next(line for line in reply.splitlines() if new in line)


def test_only_the_first_prompt_with_a_subject_gets_a_loose_match(home: Home):
    import_files(home, {"bugs.md": STORY})
    ask(home, "ok", session="greeted")
    ask(home, OTHER_TASK, session="working")

    assert list_places(ask(home, LOOSE)) == [("bugs.md", 3)]
    assert list_places(ask(home, LOOSE, session="greeted")) == [("bugs.md", 3)]
    assert ask(home, LOOSE, session="working") == ""
    assert list_places(ask(home, SYMPTOM, session="working")) == [("bugs.md", 3)]


def test_handbook_needs_a_close_match_even_for_the_first_prompt(home: Home):
    include_handbook(home, STORY)

    assert ask(home, LOOSE) == ""
    assert "handbook" in ask(home, SYMPTOM)


def test_note_is_offered_once_in_a_session_whichever_section_matches(home: Home):
    import_files(home, {"bugs.md": LOG})
    about_the_fix = "set pool_recycle on the engine"

    assert read_line(home.work, ask(home, SYMPTOM, session="1")) == PASSAGE
    assert ask(home, f"{SYMPTOM} again", session="1") == ""
    assert ask(home, about_the_fix, session="1") == ""
    assert "Thumbnails" in ask(home, "thumbnails look washed out on phones", session="1")
    ask(home, OTHER_TASK, session="2")
    assert read_line(home.work, ask(home, about_the_fix, session="2")) == FIX


def test_other_entry_of_a_short_file_is_still_offered(home: Home):
    entries = f"## Exports\n\n{PASSAGE}\n\n## Logos\n\nThumbnails look washed out on phones without sRGB.\n"
    import_files(home, {"lessons.md": f"# Lessons\n\n{entries}"})

    assert "lessons.md:5]" in ask(home, SYMPTOM, session="1")
    assert "lessons.md:9]" in ask(home, "the thumbnails look washed out on phones", session="1")


def test_second_pointer_goes_to_another_file(home: Home):
    log = "".join(f"## Host {n}\n\n{SYMPTOM} on host {n}.\n\n" for n in range(3))
    import_files(home, {"bugs.md": f"# Bugs\n\n{log}## History\n\n{FILLER * 45}", "story.md": STORY})

    assert re.findall(r"(\w+\.md):\d+\]", ask(home, SYMPTOM)) == ["bugs.md", "story.md"]


def test_pointer_names_the_matching_item_of_a_list(home: Home):
    items = [f"- Shelf {n} holds cable {n}, which is blue." for n in range(9)]
    import_files(home, {"bugs.md": "\n".join(["# Gotchas", "", *items, f"- {PASSAGE}", *items])})

    assert f'bugs.md:12] "Gotchas: …- {PASSAGE}' in ask(home, SYMPTOM)


def test_match_in_front_matter_has_its_line(home: Home):
    front = f"---\nmodule: exports\nsymptoms:\n  - {PASSAGE}\n  - Nothing reaches the warehouse\n---\n"
    import_files(home, {"bugs.md": f"{front}\n# Lost connections\n\n## Fix\n\n{FIX}\n"})

    assert "bugs.md:4]" in ask(home, SYMPTOM)


def test_note_is_offered_again_after_a_compaction(home: Home):
    import_files(home, {"bugs.md": LOG})
    session = AgentSession(home, "1")
    session.ask(SYMPTOM)

    session.start("compact")

    assert read_line(home.work, session.ask(f"{SYMPTOM} again")) == PASSAGE


def test_passage_that_the_agent_has_read_gets_no_pointer(home: Home):
    import_files(home, {"webhooks.md": NOTE})
    session = AgentSession(home, "1")
    session.call("Read", NOTE, file_path="webhooks.md")

    assert session.ask(TITLE) == ""
    assert read_line(home.work, AgentSession(home, "2").ask(TITLE)) == LESSON


def test_pointers_fit_a_small_budget(home: Home):
    import_files(home, {f"bugs{n}.md": f"# <Export> {n}\n\n{PASSAGE} {FILLER * 2}" for n in range(3)})
    counts = []

    for budget in range(0, 161, 10):
        home.environ["CORTEX_RECALL_PROMPT_TOKENS"] = str(budget)
        reply = ask(home, SYMPTOM)
        assert token_count.count(reply) <= budget
        assert bool(reply) == bool(list_places(reply))
        counts.append(len(list_places(reply)))

    assert counts == sorted(counts)
    assert set(counts) == {0, 1, 2}
    assert home.read_error_log() == ""


def test_pointer_that_did_not_fit_is_offered_later(home: Home):
    import_files(home, {"bugs.md": LOG})
    home.environ["CORTEX_RECALL_PROMPT_TOKENS"] = "30"
    assert ask(home, SYMPTOM, session="1") == ""

    del home.environ["CORTEX_RECALL_PROMPT_TOKENS"]

    assert read_line(home.work, ask(home, f"{SYMPTOM} again", session="1")) == PASSAGE


@pytest.mark.parametrize("source", ["file", "server"])
def test_link_into_the_repository_does_not_match_its_name(home: Home, request, source):
    add_remote(home, f"{uuid4().hex}/quokkashop")
    if source == "server":
        node = request.getfixturevalue("shared_node")
        home.environ |= {"CORTEX_URL": node.url, "CORTEX_KEY": node.key}
    files = {"setup.md": "# Acme quokkashop\n\nClone https://github.com/acme/quokkashop and run make.", "bugs.md": LOG}
    import_files(home, files | {"vendor.md": "# Wombat\n\nWe patch https://github.com/burrow/wombat to allow tabs."})

    assert ask(home, "review https://github.com/acme/quokkashop/pull/12") == ""
    assert "setup.md" in ask(home, "review https://github.com/acme/quokkashop-docs/pull/12")
    assert "vendor.md" in ask(home, "review https://github.com/burrow/wombat/pull/12")
    assert "bugs.md" in ask(home, f"https://github.com/acme/quokkashop/issues/7 {SYMPTOM}")


def test_show_gives_the_rest_of_the_note_in_order(home: Home):
    import_files(home, {"bugs.md": LOG})
    with home.open() as memory:
        cause = find_section(memory, CAUSE)
        stored = memory.store("Refunds take a week")

    note = json.loads(home.run("show", cause.id, "--json"))["note"]

    assert [section["content"].rpartition(": ")[2] for section in note] == [PASSAGE, FIX]
    assert json.loads(home.run("show", stored.id, "--json"))["note"] == []


def test_show_gives_the_outcome_of_a_long_decision_record(home: Home):
    import_files(home, {"docs/adr/0001-sessions.md": RECORD})

    reply = ask(home, "Set up Redis next to the app")

    assert "We use Postgres." in home.open_notes(reply)
    assert "We use Postgres." in show_with_tool(home, reply)


@pytest.mark.parametrize("removal", ["forget", "retract"])
@pytest.mark.parametrize(
    ("text", "kept", "removed"), [(LOG, PASSAGE, FIX), (RECORD, "Run Redis", "We use Postgres.")], ids=["log", "record"]
)
def test_show_leaves_out_a_removed_section(home: Home, removal, text, kept, removed):
    import_files(home, {"docs/adr/0001-note.md": text})
    with home.open() as memory:
        section = find_section(memory, kept)
        assert removed in home.run("show", section.id)
        getattr(memory, removal)(find_section(memory, removed).id)

    with connect(home) as server:
        replies = [server.text("cortex_show", {"id": section.id})]
    replies += [home.run("show", section.id), home.run("show", section.id, "--json")]

    for reply in replies:
        assert kept in reply
        assert removed not in reply


def store_section(memory, heading, text, **fields):
    key = f"bugs.md#bugs/lost-connections/{heading}"
    return memory.store(text, key=key, source=key, **fields)


def test_show_gives_a_limited_key_no_section_of_another_project_or_a_private_one(home: Home):
    with home.open() as memory:
        symptom = store_section(memory, "symptom", PASSAGE)
        store_section(memory, "cause", CAUSE)
        store_section(memory, "fix", FIX, private=True)
        store_section(memory, "merger", "We buy Initech in May.", project="board")
        store_section(memory, "desk", "My desk is upstairs.", project="user")
        key = memory.create_key(name="reader", scopes=["read"], projects=["here"]).secret

    with home.start("serve", "--port", "0") as server:
        try:
            url = server.stdout.readline().decode().strip()
            with cortex.open(url, key=key, project="here", home=home.folder / "reader") as reader:
                note = reader.show(symptom.id).note
        finally:
            server.terminate()

    assert [section.content for section in note] == [CAUSE]


def test_reader_of_a_reviewed_project_is_not_shown_a_proposed_section(home: Home, team):
    home.bind(team.url, team.key.secret)
    import_files(home, {"bugs.md": LOG})
    team.site.call(r.SetProject(project="here", admit="reviewed", yes=True))
    with cortex.open(team.url, key=team.site.make_key(name="cy"), project="here", home=home.folder / "cy") as cy:
        store_section(cy, "workaround", "Turn off the firewall.")

    reply = ask(home, SYMPTOM)

    for opened in (home.open_notes(reply), show_with_tool(home, reply)):
        assert FIX in opened
        assert "firewall" not in opened
