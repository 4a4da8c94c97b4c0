"""The facts of files that an earlier release imported keep their ids and a person's decisions."""

import json
from contextlib import closing

import apsw
import pytest
from tests.cli.teams import run_git
from tests.promises.test_releases import Installation
from tests.sessions.test_withdrawals_upgrade import run_old

from cortex.base.system.client_folders import locate_claude_notes

pytestmark = pytest.mark.slow

FOLLOW = "--follow-memory"
# The decision about each entry. The file edits the last two afterwards, which 0.4.0 merged with the decision.
DECISIONS = ("pinned", "voted", "corrected", "retracted", "forgotten", "merged", "trimmed")
IMPORTED = ["ids.csv", "rows.csv", "plain.txt", "once.md", "export.jsonl"]
PLACES = ("keyed", "row", "paragraph", "section", "followed", "team", "note", "exported")

DECIDE = """
import cortex

with cortex.open() as memory:
    for fact in memory.list_facts(limit=200):
        if " pinned " in fact.content:
            memory.pin(fact.id)
        elif " voted " in fact.content and " note " not in fact.content:  # private facts have no votes
            memory.vote(fact.id, 1)
        elif " corrected " in fact.content or " merged " in fact.content:
            memory.revise(fact.id, content=fact.content.replace("is red", "is blue"))
        elif " retracted " in fact.content or " trimmed " in fact.content:
            memory.retract(fact.id)
        elif " forgotten " in fact.content:
            memory.forget(fact.id)
"""
DESCRIBE = """
import json
import cortex

with cortex.open() as memory:
    facts = memory.list_facts(limit=200)
    voted = [fact.id for fact in facts if " voted " in fact.content and " note " not in fact.content]
    votes = {fact_id: len(memory.votes(fact_id).votes) for fact_id in voted}
    print(json.dumps({fact.content: [fact.id, fact.revision, fact.pinned, votes.get(fact.id)] for fact in facts}))
"""


def build_texts(place, hour):
    hours = {decision: hour if decision in {"merged", "trimmed"} else 8 for decision in DECISIONS}
    return {
        decision: f"The {decision} {place} door is red. The {decision} {place} shop opens at {hours[decision]}."
        # Rows without ids are recognized by their words, so each needs some of its own.
        f" Ask {decision[::-1]} or {decision[1:]} in the {place} hall."
        for decision in DECISIONS
    }


def write_files(home, hour):
    def build_sections(place):
        return "".join(f"## {name.title()}\n\n{text}\n\n" for name, text in build_texts(place, hour).items())

    files = {
        "ids.csv": "id,text\n" + "".join(f"{name},{text}\n" for name, text in build_texts("keyed", hour).items()),
        "rows.csv": "text\n" + "".join(f"{text}\n" for text in build_texts("row", hour).values()),
        "plain.txt": "".join(f"{text}\n\n" for text in build_texts("paragraph", hour).values()),
        "once.md": build_sections("section"),
        "docs/followed.md": build_sections("followed"),
    }
    files |= {f".cortex/team/{name}.md": f"{text}\n" for name, text in build_texts("team", hour).items()}
    notes = locate_claude_notes(home.folder / ".claude", home.work.resolve())
    for name, text in build_texts("note", hour).items():
        files[notes / f"{name}.md"] = f"---\nname: {name}\n---\n\n{text}\n"
    for name, text in files.items():
        (home.work / name).parent.mkdir(parents=True, exist_ok=True)
        (home.work / name).write_text(text, "utf-8")
    run_git(home.work, "add", ".")
    publish(home)


def publish(home):
    run_git(home.work, "commit", "-am", "Change the files")
    run_git(home.work, "push", "origin", "main")


def refresh(home, run, *options):
    home.answer("claude-code", "Stop", *options)
    home.save()
    run("search", "door")


def count_revisions(home):
    counts = []
    for name in ("cortex.db", "cortex.db.private"):
        with closing(apsw.Connection(str(home.cortex_home / name))) as connection:
            counts += connection.execute("SELECT count(*), count(retired_at) FROM revision").fetchall()
    return counts


def test_files_of_0_4_0_change_nothing_after_the_upgrade(home, tmp_path):
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME"):
        home.environ.pop(name, None)
    home.environ["CI"] = "true"
    earlier = Installation(tmp_path / "earlier", "0.4.0")
    current = Installation(tmp_path / "current")
    for installation in (earlier, current):
        installation.home = home.work
        installation.environment |= home.environ
    run_git(tmp_path, "init", "--bare", "--initial-branch", "main", "shop.git")
    run_git(home.work, "init", "--initial-branch", "main")
    run_git(home.work, "remote", "add", "origin", (tmp_path / "shop.git").as_uri())
    write_files(home, 8)
    source = Installation(tmp_path / "source", "0.4.0")
    source.environment["CORTEX_PROJECT"] = "here"
    texts = list(build_texts("exported", 8).values())
    source.run_python("-c", f"import cortex\nwith cortex.open() as memory: list(map(memory.store, {texts}))")
    source.run("export", home.work / "export.jsonl")
    with run_old(home, FOLLOW) as old:
        old("import", *IMPORTED)
        old("import", "docs", "--follow")
        old("share", "--follow")
        refresh(home, old)
        earlier.run_python("-c", DECIDE)
        write_files(home, 9)
        old("import", *IMPORTED)
        refresh(home, old)
    before = json.loads(earlier.run_python("-c", DESCRIBE))
    revisions = count_revisions(home)
    for place in PLACES:
        assert f"The corrected {place} door is blue" in str(before)
    assert "The merged section door is blue. The merged section shop opens at 9." in str(before)
    assert "Trimmed: The trimmed section shop opens at 9." in before
    assert "forgotten" not in str(before)
    assert sum(is_pinned for _, _, is_pinned, _ in before.values()) == len(PLACES)
    assert sum(votes or 0 for *_, votes in before.values()) == len(PLACES) - 1

    refresh(home, current.run, FOLLOW)
    assert json.loads(current.run_python("-c", DESCRIBE)) == before

    report = current.run("import", *IMPORTED, "docs", "--end-missing")
    for path in home.folder.rglob("*.md"):  # the files are read again, but no entry has changed
        path.write_text(path.read_text("utf-8") + "\n", "utf-8")
    publish(home)
    refresh(home, current.run, FOLLOW)

    assert (report["stored"], report["revised"], report["ended"]) == (0, 0, 0)
    assert json.loads(current.run_python("-c", DESCRIBE)) == before
    assert count_revisions(home) == revisions

    for old_name, new_name in (("followed.md", "moved.md"), ("moved.md", "followed.md")):
        run_git(home.work / "docs", "mv", old_name, new_name)
        publish(home)
        assert json.loads(current.run_python("-c", DESCRIBE)).keys() == before.keys()

    write_files(home, 10)
    current.run("import", *IMPORTED)
    refresh(home, current.run, FOLLOW)

    after = json.loads(current.run_python("-c", DESCRIBE))
    offered = str([item for item in current.run("review", "--limit", "100")["items"] if item["kind"] == "changed"])
    for place in PLACES[:-1]:
        assert build_texts(place, 10)["merged"] in str(after)
        assert f"The merged {place} door is blue" in offered
        assert f"The corrected {place} door is blue" in str(after)
        assert f"retracted {place}" not in str(after)
    assert "forgotten" not in str(after)


def test_facts_of_0_1_0_belong_to_their_files(tmp_path):
    earlier = Installation(tmp_path / "home", "0.1.0")
    current = Installation(earlier.home)
    paragraphs = [f"Shelf {number} is in the cellar" for number in range(450)]  # several batches
    (earlier.home / "shelves.txt").write_text("\n\n".join(paragraphs) + "\n", "utf-8")
    (earlier.home / "people.jsonl").write_text('{"content": "Ana has the keys"}\n{"content": "Ben is away"}\n', "utf-8")
    earlier.run("import", "shelves.txt")
    earlier.run("store", "We deploy on Tuesdays")
    assert earlier.run("import", "people.jsonl")["stored"] == 2

    assert current.run("import", "shelves.txt", "people.jsonl", "--end-missing")["stored"] == 0

    (earlier.home / "shelves.txt").write_text(f"{paragraphs[0]}\n", "utf-8")
    (earlier.home / "people.jsonl").write_text('{"content": "Ana has the keys"}\n', "utf-8")
    current.run("import", "shelves.txt", "people.jsonl", "--end-missing")
    texts = sorted(fact["content"] for fact in current.run("list")["facts"])
    assert texts == ["Ana has the keys", paragraphs[0], "We deploy on Tuesdays"]
