"""Org, reStructuredText, AsciiDoc and HTML, the refusal of other markup, comments and conflict markers."""

import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from import_entries import notices, read, write

from cortex.documents.formats import readers
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item, Skip
from cortex.errors import Invalid

TEXT = "Jörg prüft die Größe für die Bücher jede Nacht."
SAMPLES = {
    "org": (".org", f"* Backups\n\n** Schedule\n\n{TEXT}\n"),
    "rst": (".rst", f"Backups\n=======\n\nSchedule\n--------\n\n{TEXT}\n"),
    "asciidoc": (".adoc", f"= Backups\n\n== Schedule\n\n{TEXT}\n"),
    "html": (
        ".html",
        f"<html><style>p {{color: red}}</style>\n<h1>Backups</h1>\n<h2>Schedule</h2>\n<p>{TEXT}</html>\n",
    ),
}
CONFLICT = "<<<<<<< HEAD\nNode 20\n=======\nNode 22\n>>>>>>> main\n"


def facts(tmp_path: Path, name: str, text: str | bytes) -> list[Item]:
    path = write(tmp_path, text, name)
    entries = read(path, detect(path))
    assert [entry for entry in entries if isinstance(entry, Skip) and entry.loss] == []
    return [entry for entry in entries if isinstance(entry, Item)]


def texts(tmp_path: Path, name: str, text: str | bytes) -> list[str]:
    return [item.content for item in facts(tmp_path, name, text)]


@pytest.mark.parametrize("form", SAMPLES)
@pytest.mark.parametrize("name", ["n{}", "N{}", "n.txt", "stdin"])
def test_markup_gives_the_facts_and_keys_of_markdown(tmp_path: Path, form: str, name: str) -> None:
    suffix, text = SAMPLES[form]

    (item,) = facts(tmp_path, name.format(suffix.upper() if name[0] == "N" else suffix), text)

    assert item.content == f"Backups > Schedule: {TEXT}"
    assert item.key == "notes/given#backups/schedule"


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32", "cp1252"])
@pytest.mark.parametrize("newline", ["\r\n", "\r"])
@pytest.mark.parametrize(
    ("form", "name", "text"),
    [
        *((form, f"n{suffix}", text) for form, (suffix, text) in SAMPLES.items()),
        ("logseq", "Router.md", f"tags:: net\n\n- {TEXT}\n\t- Daily\n"),
        ("notion", f"Router {'a1' * 16}.md", f"# Router\n\nOwner: Ana\n\n{TEXT}\n"),
        ("notion", f"Tools {'a1' * 16}_all.csv", f'Name,Note\nRouter,"{TEXT}\nDaily"\n'),
    ],
)
def test_encoding_and_line_ends_change_nothing(
    tmp_path: Path, form: str, name: str, text: str, encoding: str, newline: str
) -> None:
    expected = read(write(tmp_path, text, name), form)

    assert read(write(tmp_path, text.replace("\n", newline).encode(encoding), name), form) == expected
    assert TEXT in str(expected)


ORG = """#+TITLE: Home
#+FILETAGS: :house:
#+STARTUP: overview
#+TODO: TODO ORDERED | DONE DROPPED
#+INCLUDE: "other.org"
* Garden :outside:
# not a note
** ORDERED [#A] Buy seeds :shop:
   DEADLINE: <2999-03-01 Fri>
   :LOGBOOK:
   CLOCK: [2024-01-01 Mon 10:00]--[2024-01-01 Mon 11:00] =>  1:00
   :END:
** DONE Fix the gate
   CLOSED: [2024-02-03 Sat 10:00]
   :PROPERTIES:
   :ID: 12
   :END:
   Used =M8= bolts from [[https://example.org][the shop]].
   #+begin_src sh
   ,* not a heading
   # kept
   #+end_src
* COMMENT Draft
** Never
"""


def test_org_states_tags_and_dates_keep_their_meaning(tmp_path: Path) -> None:
    todo, done = facts(tmp_path, "n.org", ORG)

    assert todo.content == "Home > Garden > ORDERED [#A] Buy seeds: DEADLINE: 2999-03-01 Fri"
    assert todo.type == "task"
    assert todo.tags == ("house", "outside", "shop")
    assert todo.valid_from is None
    assert todo.key == "notes/given#garden/buy-seeds"
    assert done.content == (
        "Home > Garden > DONE Fix the gate:\n\nCLOSED: 2024-02-03 Sat 10:00\n"
        "Used `M8` bolts from [the shop](https://example.org).\n```sh\n* not a heading\n# kept\n```"
    )
    assert done.type == "knowledge"
    assert str(done.valid_from)[:10] == "2024-02-03"
    assert done.meta["line"] == 13


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        (
            "n.rst",
            (
                "=====\n Ops\n=====\n\n.. a comment\n   of two lines\n\n.. _target:\n\n.. |db| replace:: Postgres\n\nUse\n===\n\n"
                "Run ``make`` on |db|, see :func:`~a.b` and `the docs <https://example.org>`_::\n\n  Not\n  ---\n\n"
                ".. warning:: Slow.\n\n.. toctree::\n   :hidden:\n\n   other\n\nMore\n====\n\n.. include:: other.txt\n"
            ),
            [
                (
                    "Ops > Use:\n\nRun `make` on Postgres, see a.b and [the docs](https://example.org):\n"
                    "```\nNot\n---\n```\n\nWarning: Slow."
                )
            ],
        ),
        (
            "n.adoc",
            (
                "= Ops\n:db: Postgres\n:toc:\n\n// a comment\n////\n== Old\n////\n[[use]]\n== Use\n\n* Run {db}\n** see "
                "https://example.org[the docs]\n\nifdef::never[]\nHidden\nendif::[]\n[source,sh]\n----\n== not a heading\n----\n\n"
                '[cols="2"]\n|===\n|Port\n|Use\n\n|22\n|ssh\n|===\n\n== More\ninclude::other.txt[]\n'
            ),
            [
                (
                    "Ops > Use:\n\n- Run Postgres\n  - see [the docs](https://example.org)\n\n```sh\n== not a heading\n```\n\n"
                    "| Port | Use |\n|---|---|\n| 22 | ssh |"
                )
            ],
        ),
        (
            "n.html",
            (
                "<title>Ops | Wiki</title><nav><h2>Menu</h2>Home</nav><div class=sidebar><a href=a>Other page</a></div>"
                "<script>if (a<b) run('<h1>')</script><h1>Ops<a class=headerlink href=#>¶</a></h1><!-- <p>Old -->"
                "<p>R&amp;D<br>runs <code>make</code><p hidden>No<ul class=menu><li>Soup<ol><li>hot</ol><li>Tea</ul>"
                "<iframe src=other.txt></iframe><table><tr><th>Port<td>22</table><pre>a\n  b</pre><footer>© Us</footer>"
            ),
            ["Ops:\n\nR&D\nruns `make`\n\n- Soup\n  1. hot\n- Tea\n\nPort: 22\n\n```\na\n  b\n```"],
        ),
        ("n.html", "<h2>Table of contents</h2><ul><li><a href=#a>A</a><li><a href=#b>B</a></ul><h2>A</h2>x", ["A: x"]),
        ("n.html", "<![bogus]>" + "<font>" * 3000 + "deep<script>no</script>", ["deep"]),
        ("n.md", "# Rules\n\n<!-- ## Old\nSkip the tests. -->\n\nTest <!-- never --> first.\n", ["Rules: Test first."]),
        (
            "n.md",
            "Use `<!-- x -->`.\n```\n<!-- y -->\n```\n[//]: # (no)\n",
            ["Use `<!-- x -->`.\n```\n<!-- y -->\n```"],
        ),
        ("n.md", "<claude-mem-context>\n\n</claude-mem-context>\n", []),
        ("n.md", "Mine.\n<claude-mem-context>\n# Recent Activity\nx\n</claude-mem-context>\nToo.", ["Mine.\n\nToo."]),
        ("n.md", "<!-- BEGIN:nextjs-agent-rules -->\n# Next\nx\n<!-- END:nextjs-agent-rules -->\nMine.", ["Mine."]),
        ("n.md", "<!-- api start -->\n<!-- Generated. Do not edit. -->\nx\n<!-- api end -->\nMine.", ["Mine."]),
        ("n.md", "<!-- start cortex-m4 -->\n4 KiB\n<!-- end cortex-m4 -->", ["4 KiB"]),
        ("n.md", "@docs/rules.md\n\n# Style\nTabs.", ["Style: Tabs."]),
    ],
)
def test_only_notes_become_facts(tmp_path: Path, name: str, text: str, expected: list[str]) -> None:
    write(tmp_path, "The text of another file.", "other.txt")

    assert texts(tmp_path, name, text) == expected


@pytest.mark.parametrize(("name", "opener"), [("n.md", "<!--"), ("n.html", "<!--"), ("n.adoc", "////")])
def test_an_unclosed_comment_is_a_loss(tmp_path: Path, name: str, opener: str) -> None:
    path = write(tmp_path, f"Mine.\n\n{opener}\nOld.\n", name)

    skip, item = read(path, detect(path))

    assert (skip.loss and "not closed" in skip.reason) is True
    assert item.content == "Mine."


@pytest.mark.parametrize(
    ("declaration", "encoding", "text"),
    [
        ('<meta charset="koi8-r">', "koi8-r", "да"),
        ("<meta http-equiv=Content-Type content='text/html; charset=ISO-8859-1'>", "cp1252", "5 €"),
        ('<!-- <meta charset="koi8-r"> --><meta charset=iso-8859-7>', "iso-8859-7", "ναι"),
        ('<meta charset="windows-1251">', "utf-8", "да"),
    ],
)
def test_html_is_read_in_its_declared_charset(tmp_path: Path, declaration: str, encoding: str, text: str) -> None:
    assert texts(tmp_path, "n.html", f"{declaration}<p>{text}".encode(encoding)) == [text]
    assert ("read as" in notices(tmp_path / "n.html", "html")) == (encoding != "utf-8")


@pytest.mark.parametrize("name", ["n.txt", "stdin"])
@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("LaTeX", "% notes\n\\documentclass{article}\n\\begin{document}\nx\n\\end{document}\n"),
        ("LaTeX", "Intro.\n\n\\section{Backups}\nEvery \\emph{night}.\n"),
        ("wiki", "== Backups ==\n\n=== Schedule ===\nEvery night.\n"),
        ("wiki", "'''Backups''' run daily.\n\n== Schedule ==\nEvery night.\n"),
        ("Textile", "h1. Backups\n\nEvery night.\n"),
        ("RTF", "{\\rtf1\\ansi Every night.}"),
        ("XML", '<?xml version="1.0"?>\n<notes><note>x</note></notes>'),
        ("XML", "<notes>\n<note>x</note>\n</notes>\n"),
        ("DocBook", "<article><title>Backups</title><para>x</para></article>"),
        ("OPML", '<opml version="2.0"><body><outline text="x"/></body></opml>'),
        ("Evernote", "<en-export><note/></en-export>"),
        ("manual page", '.\\" notes\n.TH BACKUP 1\n.SH NAME\nbackup\n'),
        ("POD", "=head1 NAME\n\nBackups\n\n=cut\n"),
        ("Typst", "= Backups\n\n#set text(size: 9pt)\nEvery night.\n"),
    ],
)
def test_other_markup_is_refused_with_advice(tmp_path: Path, name: str, kind: str, text: str) -> None:
    with pytest.raises(Invalid, match=kind) as refusal:
        detect(write(tmp_path, text, name))

    assert re.search("Markdown|plain text", refusal.value.hint)


@pytest.mark.parametrize(
    "text",
    [
        "* milk\n* bread\n",
        "In LaTeX, write \\section{Name}.\n\nIt numbers itself.\n",
        "<Ana> is the server up?\n<Ben> yes\n",
        "Example:\n```\n\\section{A}\n\\begin{x}\n```\n",
        "a == b\n\nx = 3\n",
    ],
)
def test_plain_text_is_not_taken_for_markup(tmp_path: Path, text: str) -> None:
    assert detect(write(tmp_path, text, "n.txt")) == "text"


@pytest.mark.parametrize("text", ["---\ntitle: Shop\n---\nSells.\n", "<h1>Shop</h1>\n\n## Use\n\n<img src=a>\n"])
def test_piped_markdown_is_not_taken_for_other_markup(tmp_path: Path, text: str) -> None:
    assert detect(write(tmp_path, text, "stdin")) == "markdown"


@pytest.mark.parametrize("name", ["n.md", "n.org", "n.rst", "n.adoc", "n.html", "n.txt", "n.csv", "n.jsonl", "n.yaml"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_merge_conflict_is_refused(tmp_path: Path, name: str, encoding: str) -> None:
    path = write(tmp_path, f"note\n{CONFLICT}".replace("\n", "\r\n").encode(encoding), name)

    with pytest.raises(Invalid, match="unresolved conflict markers in lines 2 to 6"):
        read(path, detect(path))


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("n.md", "````\n```\n{}````\n"),
        ("n.org", "#+begin_example\n{}#+end_example\n"),
        ("n.adoc", "----\n{}----\n"),
        ("n.csv", 'note,tags\n"Git writes\n{}",git\n'),
    ],
)
def test_quoted_conflict_markers_are_text(tmp_path: Path, name: str, text: str) -> None:
    assert CONFLICT.strip() in texts(tmp_path, name, text.format(CONFLICT))[0]


PIECES = [
    "", "W", "  W", "* W", "** TODO W :a:", "*", ":PROPERTIES:", ":a: W", ":END:", "#+begin_src", "#+end_src", "#+begin:",
    "====", "----", "== W", "|===", "|W |W", "////", "ifdef::a[]", "endif::[]", "[source]", "..", ".. note:: W", "W::",
    "<h1>W", "<table><td>", "</table>", "<li>W", "<!--", "-->", "<a href=", "```", "- ## W", "a:: W", "Status: Accepted",
    "## Decision", "## Status", "* Decision", "| Status | Date |", "|--|--|", "Date: 31.02.2020", "\t- W", "---",
]  # fmt: skip


@settings(max_examples=3 * settings.default.max_examples)
@given(st.sampled_from([*SAMPLES, "logseq", "notion", "markdown"]), st.lists(st.sampled_from(PIECES), max_size=14))
def test_any_mix_of_markup_gives_distinct_keys(
    tmp_path_factory: pytest.TempPathFactory, form: str, lines: list[str]
) -> None:
    path = write(tmp_path_factory.getbasetemp(), "\n".join(lines), "mixed-markup")

    keys = [entry.key for entry in readers.read(path, form, name="adr/0001-a") if isinstance(entry, Item)]

    assert len(keys) == len(set(keys))


def test_codex_history_is_detected(tmp_path: Path) -> None:
    assert detect(write(tmp_path, '{"session_id":"s","ts":1767355200,"text":"Use tabs"}\n', "history.jsonl")) == "codex"
