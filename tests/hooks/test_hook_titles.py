"""An episode has its title and its reasons in the agent's words, and none of the user's."""

import pytest
from tests.sessions.agent_sessions import AgentSession
from tests.sessions.kept_chats import list_holders

PLAN = """Implement the following plan:

# Stream the ledger export

## Context

Exports over 2 GB run out of memory, because **all rows** are read first.

```python
rows = list(cursor)
```

## Steps

1. Add a generator
"""
REASON = "Exports over 2 GB run out of memory, because all rows are read first."


def save(home, *prompts):
    session = AgentSession(home, "first")
    for prompt in prompts:
        session.ask(prompt)
        session.edit("export.py")
        session.answer("The writer now takes one row at a time.")
    session.end()
    (episode,) = home.episodes()
    return episode


def test_episode_has_no_words_of_the_user(home):
    episode = save(home, PLAN)

    assert episode.content.split("\n")[:2] == ["The writer now takes one row at a time.", "Session in Claude Code"]
    assert list_holders(home, "2 GB") == []


def test_agents_plan_cause_and_open_steps_are_kept(home):
    session = AgentSession(home, "first")
    session.ask("@specs/export.md")
    session.call("ExitPlanMode", plan=PLAN.partition("\n\n")[2])
    session.say("The root cause is the call of fetchall. Let me fix it.")
    session.plan(Add_a_generator="completed", Update_the_docs="pending")
    session.edit("export.py")
    session.answer("Shall I go on with the docs?")

    assert home.episodes()[0].content.split("\n") == [
        "Stream the ledger export.",
        "Session in Claude Code",
        f"Plan: “Stream the ledger export. {REASON} Add a generator”",
        "Cause: “The root cause is the call of fetchall.”",
        "Files written: export.py",
        "Outcome: “Shall I go on with the docs?”",
        "Unfinished: “Update the docs”",
    ]


def test_each_turn_lists_its_files_and_the_commit_that_followed(home):
    (home.work / ".git").mkdir()
    (home.work / "api").mkdir()
    session = AgentSession(home, "first", folder=home.work / "api")
    session.ask("Stream the ledger export")
    session.edit("export.py")
    session.answer("The writer now takes one row at a time.")
    session.ask("commit")
    session.call("Bash", "[main 1a2b3c4] Stream", command="git commit -am Stream")
    session.answer("Committed.")
    session.ask("Quote semicolons in the export")
    session.edit("quoting.py")
    session.answer("Semicolons are quoted.")
    session.end()

    changes = home.episodes()[0].meta["changes"]

    assert [(one["files"], one["turn"], one.get("commit")) for one in changes] == [
        (["api/export.py"], 0, "1a2b3c4"),
        (["api/quoting.py"], 1, None),
    ]


def test_sharing_an_old_episode_removes_its_prompt_text(home):
    content = f"Stream the ledger export\nSession in Codex\nProblem: “{REASON}”\nOutcome: “It takes one row at a time.”"
    with home.open() as memory:
        episode = memory.store(content, type="episode", key="session old", private=True)

    home.run("revise", episode.id, f"Checked by Ana\n{episode.content}")
    home.run("private", "share", episode.id)

    (shared,) = home.episodes()
    assert shared.id != episode.id
    assert "ledger" not in f"{shared.content} {shared.meta}"
    assert "2 GB" not in shared.content


@pytest.mark.parametrize("command", [("private", "share"), ("forget", "--yes")])
@pytest.mark.parametrize("setup", ["connection", "client"])
def test_task_of_a_private_episode_never_reaches_the_server(home, team, setup, command):
    if setup == "connection":
        home.bind(team.url, team.key.secret)
    else:
        home.environ |= {"CORTEX_URL": team.url, "CORTEX_KEY": team.key.secret}
    session = AgentSession(home, "first")
    session.write("user", PLAN)
    session.edit("export.py")
    session.answer("The writer now takes one row at a time.")
    (episode,) = home.private_facts()

    home.run(*command, episode.id)
    session.edit("writer.py")
    session.end()

    assert b"one row at a time" in team.received or "forget" in command
    assert b"ledger export" not in team.received
    assert b"2 GB" not in team.received
