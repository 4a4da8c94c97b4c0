"""Saved web pages, the HTML files of a source folder, and markup that has no suffix."""

from pathlib import Path

import pytest
from import_entries import read, write

from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Item
from cortex.errors import Invalid

MENU = '<div><ul><li><a href="/">Home</a><li><a href="/about">About us</a></ul></div>'
BODY = "<h1>Backups</h1><p>Every night.</p>"


def texts(tmp_path: Path, name: str, text: str) -> list[str]:
    path = write(tmp_path, text, name)
    return [entry.content for entry in read(path, detect(path)) if isinstance(entry, Item)]


@pytest.mark.parametrize(
    "page",
    [
        MENU + BODY,
        '<table><tr><td><a href="a.html">Up</a> | <a href="b.html">Next</a></table>' + BODY,
        f"<main>{BODY}</main><div><h3>More</h3>{MENU}</div>",
        f'{BODY}<div class="share-buttons"><a href="https://a.example/">Tweet</a></div>',
        f"{BODY}<h2>Contents</h2><nav>{MENU}</nav>",
        f"<title>Backups | Wiki</title><h4>Jump to</h4>{MENU}{BODY}",
    ],
)
def test_menus_and_their_headings_are_not_facts(tmp_path: Path, page: str) -> None:
    assert texts(tmp_path, "p.html", page) == ["Backups: Every night."]


@pytest.mark.parametrize(
    "page",
    [
        f"<h1>Links</h1>{MENU}",
        MENU,
        f"<main><h1>Links</h1>{MENU}</main>",
        '<h2>Links</h2><p><a href="https://a.example/">Home</a> <a href="https://b.example/">About us</a><h1>End</h1>',
        f'<div><p>Read <a href="/">Home</a> and <a href="/a">About us</a> before you start to work here.</div>{BODY}',
    ],
)
def test_links_in_the_content_stay(tmp_path: Path, page: str) -> None:
    assert "About us" in "".join(texts(tmp_path, "p.html", page))


@pytest.mark.parametrize(
    "formula",
    [
        '<span style="display: none"><math alttext="{\\displaystyle a^2}"><mi>a</mi></math></span><img alt="a">',
        '<math><mi>a</mi><mn>2</mn><annotation encoding="application/x-tex">a^2</annotation></math>',
        '<script type="math/tex; mode=display">a^2</script>',
    ],
)
def test_formulas_are_kept_as_tex(tmp_path: Path, formula: str) -> None:
    assert texts(tmp_path, "p.html", f"<h1>Area</h1><p>It is {formula}.") == ["Area: It is $a^2$."]


def test_text_after_a_side_box_stays_under_its_own_heading(tmp_path: Path) -> None:
    (text,) = texts(tmp_path, "p.html", f"{BODY}<aside><h2>Tip</h2><p>Drink tea.</aside><p>Keep seven.")

    assert text == "Backups:\n\nEvery night.\n\nTip\n\nDrink tea.\n\nKeep seven."


@pytest.mark.parametrize("start", ["", ":toc:\n", "[[top]]\n", "ifdef::x[:y: z]\n\n"])
@pytest.mark.parametrize("marks", ["=", "=="])
def test_asciidoc_is_recognized_without_a_suffix(tmp_path: Path, start: str, marks: str) -> None:
    assert texts(tmp_path, "README", f"{start}{marks} Backups\n\n* Disks\n** Nightly\n") == [
        "Backups:\n\n- Disks\n  - Nightly"
    ]


def test_an_asciidoc_author_line_is_not_a_fact(tmp_path: Path) -> None:
    text = "= Backups\nAna Lee <ana@example.org>\n\n== Strings\n\nUse `pass:[a#+]`.\n"

    assert texts(tmp_path, "n.adoc", text) == ["Backups > Strings: Use `a#+`."]


def test_sphinx_references_lose_their_lookup_marks(tmp_path: Path) -> None:
    text = "See :class:`.Request`, :file:`.env` and `the guide <g_>`_.\n\n.. _g: https://a.example/\n"

    assert texts(tmp_path, "n.rst", text) == ["See Request, .env and [the guide](https://a.example/)."]


@pytest.mark.parametrize("name", ["p.mhtml", "stdin"])
def test_a_web_archive_is_refused(tmp_path: Path, name: str) -> None:
    with pytest.raises(Invalid, match="web archive"):
        detect(write(tmp_path, "From: <Saved by Blink>\nMIME-Version: 1.0\n\n--b\n<p class=3D'a'>Hi\n", name))


def test_an_empty_heading_on_a_sites_page_is_not_a_fact(tmp_path: Path) -> None:
    page = f"{BODY}<h2>Most read</h2><div id='filled-by-script'></div>"

    assert texts(tmp_path, "p.html", f"<nav>{MENU}</nav>{page}") == ["Backups: Every night."]
    assert "Backups > Most read" in texts(tmp_path, "p.html", page)


NEWS = '<meta property="article:published_time" content="2025-01-07">'
STORY = "".join(f"<p>In week {n} we moved another service to the new cluster, and it went well.</p>" for n in range(12))
MOST_READ = "<div><h2>Most read</h2><p>Nine puddings that everyone should try this winter</p></div>"


@pytest.mark.parametrize("head", ["", NEWS])
@pytest.mark.parametrize(
    "section",
    [
        '<section id="{id}"><h2>{title}</h2>{text}</section>',
        '<section id="sec-{id}" class="level2"><h2 class="anchored">{title}</h2>{text}</section>',
        '<div class="section" id="{id}"><span id="a"></span><h2>{title}</h2>{text}</div>',
        '<div id="{id}"><h2>{title}</h2>{text}</div>',
        '<h2 id="{id}">{title}</h2>{text}',
    ],
)
def test_an_article_keeps_its_headed_sections(tmp_path: Path, head: str, section: str) -> None:
    titles = ("Shared storage", "Cookie settings", "Social login")
    bodies = {title: f"Nobody may change the {title.lower()} without a review." for title in titles}
    sections = "".join(
        section.format(id=title.lower().replace(" ", "-"), title=title, text=f"<p>{body}</p>")
        for title, body in bodies.items()
    )
    page = f"<html><head>{head}</head><body><article><h1>Move</h1>{STORY}{sections}</article>{MOST_READ}</body></html>"

    assert texts(tmp_path, "p.html", page)[1:] == [f"Move > {title}: {body}" for title, body in bodies.items()]


@pytest.mark.parametrize(
    "page",
    [
        f"<h1>Notes</h1><article>{STORY}</article>{MOST_READ}",
        f"<article><h1>Move</h1>{STORY}</article><article>{MOST_READ}</article>",
        f"<article>{BODY}</article>{MOST_READ}",
    ],
)
def test_an_article_element_that_is_only_a_part_hides_nothing(tmp_path: Path, page: str) -> None:
    assert "puddings" in "".join(texts(tmp_path, "p.html", page))
