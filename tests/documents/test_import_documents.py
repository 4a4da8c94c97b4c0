"""The parts of everyday documents that become facts, also if an earlier version has imported them differently."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from cortex.documents.formats.notes import markdown, sections
from cortex.documents.formats.records import record_roles, tables
from cortex.documents.imports.import_files import ImportFiles, ImportReport
from cortex.memory.ops.facts.graph import ListEntities
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact
from memory_harness import Memory

TOKEN = "9f3c1a7e5b2d" + "4086ac19e7f3b5d20c84"
LINK = f"https://news.example/read?token={TOKEN}&issue=4"
NOTION_ID = "a1" * 16
STORY = [
    "The harbor ferry will run every twenty minutes from May, the city council decided after a long debate on Tuesday.",
    "Two electric boats replace the diesel fleet, which has carried commuters across the bay for more than thirty years.",
    "Fares stay the same until the end of next year, when the council plans to review the number of passengers again.",
]
TEASER = "Nine puddings that everyone should try this winter"
NEWS = '<meta property="article:published_time" content="2025-01-07">'
LONG_LIST = "".join(
    f"- Release {number} changed how the ferry timetable is shown.\n\t- Detail {number} follows it.\n"
    for number in range(140)
)
DECISIONS = "Decision,Rationale\nTake the ferry to work,Bridges are often closed\nBuy green paint,It hides moss\n"


def build_page(head: str = NEWS) -> str:
    return (
        f"<html><head><title>New boats | Daily</title>{head}</head><body><article><h1>New boats</h1>"
        f'<div class="share-tools"><h2>Share this</h2></div><p>{"</p><p>".join(STORY)}</p></article>'
        f'<div class="sidebar"><p>{TEASER}</p><h2>Popular</h2><p>{TEASER}, part two</p></div></body></html><!-- cached -->'
    )


def import_text(memory: Memory, path: Path, text: str, **request: Any) -> ImportReport:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text, encoding="utf-8")
    memory.clock.advance(minutes=1)
    return memory.call(ImportFiles(paths=[str(path)], **request))


def list_current(memory: Memory, project: str | None = None) -> list[str]:
    return sorted(fact.content for fact in memory.call(ListFacts(limit=100, project=project)).facts)


@contextmanager
def earlier_readers() -> Iterator[None]:
    """Read files as version 0.1 did."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sections, "IMPORT_SECTION_CHARS", 1 << 30)
        patch.setattr(markdown, "has_only_attachments", lambda _: False)
        patch.setattr(record_roles, "read_explanations", lambda *_: {})
        patch.setattr(record_roles, "list_other_cells", lambda _: {})
        patch.setattr(tables, "_mark_totals", iter)
        patch.setattr("cortex.documents.formats.markup.web_articles.IMPORT_ARTICLE_ELEMENTS_MAX", 0)
        yield


def test_a_saved_article_loses_its_surroundings(memory: Memory, tmp_path: Path) -> None:
    report = import_text(memory, tmp_path / "p.html", build_page())

    assert list_current(memory) == ["\n\n".join(["New boats:", *STORY])]
    assert [one.reason for one in report.files[0].skips] == ["it is outside the article; --format html-full imports it"]


@pytest.mark.parametrize(
    ("head", "form"),
    [
        ("", "html-full"),
        (NEWS, "html-full"),
        (f'{NEWS}<meta name="generator" content="mkdocs-1.6">', None),
        (f'{NEWS}<link rel="canonical" href="https://docs.ferry.example/boats">', None),
        (f'{NEWS}<script type="application/ld+json">{{"@type": "QAPage"}}</script>', None),
    ],
)
def test_other_pages_are_read_in_full(memory: Memory, tmp_path: Path, head: str, form: str | None) -> None:
    import_text(memory, tmp_path / "p.html", build_page(head), format=form)

    assert f"New boats > Popular: {TEASER}, part two" in list_current(memory)


def test_an_article_keeps_its_code(memory: Memory, tmp_path: Path) -> None:
    import_text(
        memory, tmp_path / "p.html", build_page().replace("</article>", "<pre>if a:\n\n\n  b()</pre></article>")
    )

    assert list_current(memory)[0].endswith("```\nif a:\n\n\n  b()\n```")


def test_a_page_without_an_article_is_read_in_full(memory: Memory, tmp_path: Path) -> None:
    report = import_text(memory, tmp_path / "p.html", f"<html>{NEWS}<h1>Boats</h1><p>Soon.</p></html>")

    assert list_current(memory) == ["Boats: Soon."]
    assert "no article was found, so the whole page is imported" in report.files[0].notices


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("n.md", f"# News\n\nThe ferry: [{LINK}]({LINK}). It ends in {TOKEN}.\n"),
        ("n.md", f"# {LINK}\n\n## Boats\n\nThe ferry, [[{LINK}]].\n"),
        ("n.md", f"---\ntitle: {LINK}\nsource: {LINK}\ntags: [{TOKEN}]\n---\nThe ferry.\n"),
        ("n.md", f"The ferry: https://a.example/?X-Amz-Security-Token={TOKEN[::-1]}&X-Amz-Signature={TOKEN}\n"),
        ("n.org", f"* News\n:PROPERTIES:\n:URL: {LINK}\n:END:\nThe ferry.\n"),
        ("n.html", f'<h1>News</h1><p>The <a href="https://a.example/?a=1&amp;token={TOKEN}&amp;b=2">ferry</a>.</p>'),
        (f"News {NOTION_ID}.md", f"# News\n\nURL: {LINK}\n\nThe ferry.\n"),
        (f"News {NOTION_ID}.csv", f"Name,URL,State\nThe ferry,https://a.example/?token={TOKEN},Read\n"),
    ],
)
def test_a_secret_in_a_link_is_masked(memory: Memory, tmp_path: Path, name: str, text: str) -> None:
    report = import_text(memory, tmp_path / "notes" / name, text)
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and path.name != name)

    assert report.complete
    assert "secrets in links were replaced" in report.files[0].notices[0]
    assert b"ferry" in stored
    assert TOKEN[:12].encode() not in stored
    assert TOKEN[:12] not in str(report)


@pytest.mark.parametrize("secret", [f"api_key = {TOKEN[::-1]}", f"https://a.example/?token={TOKEN[::-1]}$x9Z"])
def test_other_secrets_are_still_refused(memory: Memory, tmp_path: Path, secret: str) -> None:
    report = import_text(memory, tmp_path / "n.md", f"# News\n\n{LINK}\n\n{secret}\n")

    assert report.lost == 1
    assert report.stored == 0


def test_masking_does_not_revive_a_forgotten_section(memory: Memory, tmp_path: Path) -> None:
    text = f"# News\n\nRead about the ferry at {LINK} today.\n"
    import_text(memory, tmp_path / "n.md", text, allow_secret=True)
    (fact,) = memory.call(ListFacts()).facts
    memory.call(ForgetFact(id=fact.id))
    import_text(memory, tmp_path / "n.md", text)

    assert LINK in fact.content
    assert list_current(memory) == []


def test_an_embedded_file_is_not_a_fact(memory: Memory, tmp_path: Path) -> None:
    text = "![[A.base]]\n# Maps\n![[B.base#C]]\n![](c.png)\n# Plan\n![[Ferry]]\n# We chose this route\n![[d.png]]\n"
    report = import_text(memory, tmp_path / "n.md", text)

    assert list_current(memory) == ["Plan: ![[Ferry]]", "We chose this route: ![[d.png]]"]
    assert report.complete


def test_a_long_page_is_split_between_its_top_blocks(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path / "Log.md", LONG_LIST, format="logseq")
    before = list_current(memory)
    import_text(memory, tmp_path / "Log.md", f"- Release 140 is new.\n{LONG_LIST}", format="logseq")

    assert max(map(len, before)) < 8_100
    assert all(text.startswith("Log:\n\n- Release") for text in before)
    assert "".join(before).count("Detail") == 140
    assert len(set(list_current(memory)) - set(before)) == 1


@pytest.mark.parametrize(
    ("rows", "stored"),
    [
        ("Paint,12\nBrush,3\nTotal,15", 2),
        ('Paint,12\nSubtotal,12\nBrush,3\nTOTAL:,"$1,500.00"\nPrices may change,', 3),
        ("Shell,12\nTotal,3\nEsso,4", 3),
        ("Esso,4\nShell,12\nTotal,3", 3),
        ("Shell,high\nTotal,\nEsso,low", 3),
        ("Paint,low\nBrush,low\nTotal,2", 2),
        ("Paint,12\nTotal,ask Ana", 2),
        ("Paint,12\nTotal rewrite,12", 2),
    ],
)
def test_rows_of_totals_are_skipped(memory: Memory, tmp_path: Path, rows: str, stored: int) -> None:
    report = import_text(memory, tmp_path / "t.csv", f"Name,Cost\n{rows}\n")

    assert stored == report.stored
    assert report.complete


def test_a_rationale_is_part_of_the_text(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path / "t.csv", DECISIONS)
    import_text(memory, tmp_path / "t.csv", DECISIONS, columns=["meta=Rationale"], project="plain")

    assert "Buy green paint\nRationale: It hides moss" in list_current(memory)
    assert "Buy green paint" in list_current(memory, "plain")


def test_a_license_is_imported_only_by_name(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path / "notes" / "LICENSE.txt", "Use it freely.\n", project="named")
    (tmp_path / "notes" / "Licence.md").write_text("Mine expires in May.\n", encoding="utf-8")
    memory.call(ImportFiles(paths=[str(tmp_path / "notes")]))

    assert list_current(memory) == ["Mine expires in May."]
    assert list_current(memory, "named") == ["Use it freely."]


def test_outer_headings_are_not_entities(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path / "n.md", "# Acme Handbook\n## Platform Team\n### Ana Lee\nShe runs our PostgreSQL.\n")

    assert {entity.name for entity in memory.call(ListEntities()).entities} == {"Ana Lee", "PostgreSQL"}


RECORD = (
    "---\nparent: Decisions\n---\n# Commuting\n\n## Context\n\nBridges are often closed. The tunnel floods in spring.\n\n"
    "## Decision\n\nTake the ferry to work.\n\n### Tickets\n\nThe office buys a yearly pass. It:\n\n1. Covers both lines.\n\n"
    "### Bicycles\n\nThey travel on the lower deck.\n\n## Consequences\n\nMeetings start later.\n"
)


@pytest.mark.parametrize("action", [ForgetFact, RetractFact])
@pytest.mark.parametrize("was_split", [False, True])
def test_no_part_of_a_removed_decision_returns(
    memory: Memory, tmp_path: Path, action: type[ForgetFact | RetractFact], was_split: bool
) -> None:
    path = tmp_path / "adr/0001-commuting.md"
    if was_split:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("cortex.documents.formats.notes.decision_parts.take_records", lambda *_: [])
            import_text(memory, path, RECORD)
    import_text(memory, path, RECORD)
    (fact,) = (fact for fact in memory.call(ListFacts()).facts if "ferry" in fact.content)
    memory.call(action(id=fact.id))
    kept = ["Commuting > Consequences: Meetings start later."]

    import_text(memory, path, RECORD)
    assert list_current(memory) == kept

    import_text(memory, path, RECORD.replace("lower deck.", "lower deck. Helmets are free."))
    (added,) = (text for text in list_current(memory) if text.startswith("Commuting > Decision"))
    if action is ForgetFact:
        assert added.partition(":")[2].strip() == "Helmets are free."
    else:
        assert "ferry" in added
        assert "Helmets" in added


def test_remnants_of_a_retracted_decision_end(memory: Memory, tmp_path: Path) -> None:
    path = tmp_path / "adr/0001-commuting.md"
    import_text(memory, path, RECORD)
    (fact,) = (fact for fact in memory.call(ListFacts()).facts if "ferry" in fact.content)
    memory.call(RetractFact(id=fact.id))
    kept = list_current(memory)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("cortex.documents.formats.notes.decision_parts.take_records", lambda *_: [])
        import_text(memory, path, RECORD)
    assert list_current(memory) != kept

    import_text(memory, path, RECORD)
    assert list_current(memory) == kept


EARLIER_FILES = {
    "article": ("p.html", build_page(), None),
    "section": ("n.md", f"# Log\n\n{LONG_LIST}", None),
    "logseq": ("Log.md", LONG_LIST.rstrip(), "logseq"),
    "rationale": ("t.csv", DECISIONS, None),
    "keyed": ("t.csv", "Id,Decision,Status,Why\n1,Take the ferry,done,Bridges close\n2,Buy paint,open,Moss\n", None),
    "embed": ("n.md", "![[ferry.base]]", "obsidian"),
    "total": ("t.csv", "Name,Cost\nThe ferry,12\nBrush,3\nTotal,15\n", None),
}


@pytest.mark.parametrize("kind", EARLIER_FILES)
def test_an_earlier_reading_is_replaced(memory: Memory, tmp_path: Path, kind: str) -> None:
    name, text, form = EARLIER_FILES[kind]
    with earlier_readers():
        import_text(memory, tmp_path / name, text, format=form)
    before = list_current(memory)
    report = import_text(memory, tmp_path / name, text, format=form)
    import_text(memory, tmp_path / name, text, format=form, project="fresh")

    assert report.complete
    assert before != list_current(memory)
    assert ([] if kind == "embed" else list_current(memory, "fresh")) == list_current(memory)


@pytest.mark.parametrize("action", ["forget", "retract", "revise"])
@pytest.mark.parametrize("kind", EARLIER_FILES)
def test_decisions_about_an_earlier_reading_hold(memory: Memory, tmp_path: Path, kind: str, action: str) -> None:
    name, text, form = EARLIER_FILES[kind]
    with earlier_readers():
        import_text(memory, tmp_path / name, text, format=form)
    (fact,) = (fact for fact in memory.call(ListFacts()).facts if "ferry" in fact.content)
    if action == "revise":
        memory.call(ReviseFact(id=fact.id, content=fact.content.replace("ferry", "barge")))
    else:
        memory.call(ForgetFact(id=fact.id) if action == "forget" else RetractFact(id=fact.id))

    for _ in range(2):
        assert import_text(memory, tmp_path / name, text, format=form).complete
        current = list_current(memory)
        assert not any("ferry" in one for one in current)
        assert (action == "revise") == sum("barge" in one for one in current)
        assert not any("Bridges" in one and "barge" not in one for one in current)


@pytest.mark.parametrize("action", [ForgetFact, RetractFact])
@pytest.mark.parametrize("kind", ["article", "section", "logseq", "rationale"])
def test_removing_one_part_changes_no_other(
    memory: Memory, tmp_path: Path, kind: str, action: type[ForgetFact | RetractFact]
) -> None:
    name, text, form = EARLIER_FILES[kind]
    with earlier_readers():
        import_text(memory, tmp_path / name, text, format=form)
    import_text(memory, tmp_path / name, text, format=form)
    first = min(memory.call(ListFacts()).facts, key=lambda fact: fact.content)
    memory.call(action(id=first.id))
    before = list_current(memory)
    import_text(memory, tmp_path / name, text, format=form)

    assert list_current(memory) == before


@pytest.mark.parametrize("kind", ["section", "logseq"])
def test_forgetting_a_part_names_the_earlier_whole(memory: Memory, tmp_path: Path, kind: str) -> None:
    name, text, form = EARLIER_FILES[kind]
    with earlier_readers():
        import_text(memory, tmp_path / name, text, format=form)
    (whole,) = memory.call(ListFacts()).facts
    import_text(memory, tmp_path / name, text, format=form)
    (last,) = (fact for fact in memory.call(ListFacts()).facts if "Detail 139" in fact.content)
    others = [one for one in list_current(memory) if one != last.content]
    forgotten = memory.call(ForgetFact(id=last.id))
    import_text(memory, tmp_path / name, text, format=form)

    assert others == list_current(memory)
    assert whole.id[-8:] in str(forgotten)


@pytest.mark.parametrize(
    "code", ["```sh\nmake\n``` (slow)", "```sh\nmake\n```sh", "- ```sh\n  make```", "```\na\n```.\n```\nb\n```"]
)
@pytest.mark.parametrize("rest", ["", "```\nls\n```\n"])
def test_a_badly_closed_fence_does_not_reveal_private_text(
    memory: Memory, tmp_path: Path, code: str, rest: str
) -> None:
    import_text(memory, tmp_path / "n.md", f"# Build\n\n{code}\n\n<private>\nMy salary is low.\n\n{rest}")
    (text,) = list_current(memory)

    assert "salary" not in text


def test_private_text_is_removed_before_a_section_is_split(memory: Memory, tmp_path: Path) -> None:
    import_text(memory, tmp_path / "n.md", f"# Log\n\nBoats.\n\n<private>\n\n{LONG_LIST * 2}\n</private>\n")

    assert list_current(memory) == ["Log: Boats."]


@pytest.mark.parametrize(
    "text",
    [
        f"https://a.example/?token={TOKEN}|{TOKEN[::-1]}",
        f"https://a.example/?token={TOKEN},{TOKEN[::-1]}",
        f"https://a.example/?token={TOKEN}&password={TOKEN[::-1]}",
        f"https://ana:{TOKEN[::-1]}@a.example/?token={TOKEN}",
        f"{LINK}\n\napi_key = {TOKEN}{TOKEN[::-1]}",
        f"{LINK}\n\napi_key = {TOKEN}.{TOKEN[::-1]}",
        f"{LINK}\n\napi_key = {TOKEN[::-1]}:{TOKEN}",
        "https://a.example/?AWSAccessKeyId=AKIA" + "Q7RM2XKD5TWB3HZN and kR8vT2mQ9xLp4ZwB7nYc" + "3HdF6sJg1VaE5uNt0XoW",
    ],
)
def test_masking_leaves_no_part_of_a_longer_secret(memory: Memory, tmp_path: Path, text: str) -> None:
    report = import_text(memory, tmp_path / "n.md", f"# News\n\n{text}\n")

    assert list_current(memory) == []
    assert report.lost == 1
