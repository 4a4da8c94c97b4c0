"""Saved web pages. An article is reduced to its body, and any other page is read in full.

trafilatura only chooses among the lines that `html_pages` reads. Sentences and fact keys are therefore the same as
in the full page, and forgotten lines are recognized in either reading.
"""

import re
import unicodedata
import warnings
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from msgspec import structs

from cortex.documents.formats.items import Notice, ReadOptions, Skip
from cortex.documents.formats.markup import html_pages
from cortex.documents.formats.markup.html_pages import Element
from cortex.documents.formats.notes import sections
from cortex.documents.formats.notes.outline import NoteOutline
from cortex.documents.formats.notes.sections import Heading, NoteSection

# A page with more elements is read in full, because the extraction can take quadratic time.
IMPORT_ARTICLE_ELEMENTS_MAX = 20_000
# Less text than this is a notice or a teaser, which the library took for the article.
_ARTICLE_CHARS_MIN = 200
# Lines are looked up in pieces, because the library drops some inline elements.
_PIECE_CHARS = 24
# The strict mode drops more teasers. If it leaves less than this share, it has dropped a part of the article.
_STRICT_SHARE_MIN = 0.8
_SITE_SCRIPTS_MIN = 3
# A page with more sections may be a manual, unless it calls itself a news article or a blog post. Many manuals have the
# Open Graph type "article" too.
_UNTYPED_SECTIONS_MAX = 3
_OPEN_GRAPH_SECTIONS_MAX = 9
# A longer heading is a summary, which the sections below it need not repeat.
_OUTER_HEADING_CHARS_MAX = 60
# The library drops the headings of some layouts. This many in a row are the article's own.
_HEADING_SERIES_MIN = 3

_SURROUNDINGS = Skip("the rest of the page", "it is outside the article; --format html-full imports it", loss=False)
_DOCUMENTATION_TOOL = re.compile(
    r"doc|sphinx|doxygen|book|wiki|vitepress|vuepress|starlight|antora|mintlify|nextra|confluence|discourse"
)
_DOCUMENTATION_URL = re.compile(
    r"[/.](?:docs?|documentation|readthedocs|manual|handbook|reference|api|wiki|developers?|help|support|kb|learn)[/.]"
)
_DOCUMENTATION_TITLE = re.compile(
    r"(?:^|[|–—·-] )(?:\S+ ){0,3}(?:docs|documentation|manual|reference|wiki|confluence)(?:$| [|–—·-])"
)
_ARTICLE_URL = re.compile(r"/(?:blogs?|news|20\d\d/\d\d)/.")
_ARTICLE_SCHEMA = re.compile(r'(?:NewsArticle|BlogPosting)(?:"|$)')
_OTHER_SCHEMA = re.compile(r'(?:TechArticle|APIReference|QAPage|DiscussionForumPosting)(?:"|$)')
_ADDED_MARKUP = re.compile(r"\]\(https?://(?:[^\s()]|\([^\s()]{0,200}\)){1,2000}\)|^\s*+\d++\. ")
# Browsers save a page's scripts to a folder with such a name.
_SITE_SCRIPT = re.compile(r"^/|//|_files/")
# The classes that Docutils, Pandoc, Quarto and Asciidoctor give to a section.
_GENERATED_SECTION = re.compile(r"section$|(?:section )?level\d|sect\d")
_NOT_LETTER = re.compile(r"[\W_]+")


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    del name
    page = html_pages.read_page(path, options)
    sections_max = _limit_sections(list(page.root.walk()))
    outline = page.build_outline()
    if sections_max is None:
        return outline
    reduced = _reduce(outline, page.root, _extract_article(page.text), sections_max) if sections_max else None
    return reduced or _keep_article_element(outline, page.root)


def _reduce(page: NoteOutline, root: Element, article: str, sections_max: int) -> NoteOutline | None:
    """Return the page with only its article, or None if it has too many sections to be one."""
    paragraphs = Counter(filter(None, map(_simplify, article.split("\n"))))
    kept = _select_lines(page, paragraphs)
    own = _find_own_sections(page, root, kept)
    kept |= own
    paragraphs.update(_simplify(each.path[-1].text) for each in page.sections[1:] if each.line - 1 in own)
    filled = [section for section in page.sections if not kept.isdisjoint(range(section.start, section.end))]
    if len(filled) > sections_max:
        return None
    if _measure(page, kept) < max(_ARTICLE_CHARS_MIN, len(article) // 3):
        page.remarks.append(Notice("no article was found, so the whole page is imported"))
        return page
    outline = _keep_lines(page, kept)
    outline.title = _find_headline(page.title, filled)
    _hide_headings(outline, filled, paragraphs)
    return outline


def _find_own_sections(page: NoteOutline, root: Element, kept: set[int]) -> set[int]:
    """Return the lines of the article's headed sections. trafilatura drops those with ids such as "shared-storage"."""
    bodies = (each for each in root.walk() if each.tag in {"article", "main"} or each.get("role") == "main")
    size = _measure(page, kept)
    holders = [each for each in bodies if 2 * _measure(page, filter(kept.__contains__, each.span)) > size]
    ends = {section.line - 1: section.end for section in page.sections}
    prose = {index for index in kept - page.code if len(page.lines[index]) > _PIECE_CHARS}
    lines: set[int] = set()
    for parent in (holders[-1] if holders else root).walk():
        children = [each for each in parent.children if isinstance(each, Element) and each.span]
        for heading in (each for each in children if each.is_heading and each.span.start in ends):
            if _is_own_heading(heading, parent, in_article=bool(holders)):
                own = range(heading.span.start, min(ends[heading.span.start], parent.span.stop))
                # In a news story that the library has kept, the missing lines are captions and advertisements.
                lines.update(own if parent.is_section or prose.isdisjoint(own) else own[:1])
    return lines


def _is_own_heading(heading: Element, parent: Element, *, in_article: bool) -> bool:
    """Check whether a heading is the author's. A site's boxes are styled by a class, and are not link targets."""
    if heading.tag == "h1" and not parent.is_section:
        return False
    is_first = heading.span.start == parent.span.start
    if is_first and _GENERATED_SECTION.match(parent.get("class")) and (parent.get("id") or heading.get("id")):
        return True
    if not in_article:
        return False
    if parent.is_section and not parent.get("class") and parent.get("id") not in {"", "comments"}:
        return True
    anchors = {_simplify(each.get("id")).casefold() for each in ([heading, parent] if is_first else [heading])}
    return _simplify(heading.collect_text()).casefold() in anchors - {"", "comments"}


def _keep_article_element(page: NoteOutline, root: Element) -> NoteOutline:
    """Reduce a page to the <article> that has its main heading and most of its text, if it has no other one."""
    articles = [each for each in root.walk() if each.tag == "article" and each.span]
    if len(articles) != 1 or all(each.tag != "h1" for each in articles[0].walk()):
        return page
    kept = {*articles[0].span, *page.code}
    total = _measure(page, range(len(page.lines)))
    if not total / 2 < _measure(page, kept) < total:
        return page
    outline = _keep_lines(page, kept)
    outline.title = page.title
    return outline


def _measure(page: NoteOutline, indexes: Iterable[int]) -> int:
    return sum(len(page.lines[index]) for index in indexes)


def _limit_sections(elements: list[Element]) -> int | None:
    """Return the most sections that a page may have as an article, or None for documentation and discussions."""
    if len(elements) > IMPORT_ARTICLE_ELEMENTS_MAX:
        return None
    meta = {
        (each.get("property") or each.get("name")).lower(): each.get("content").lower()
        for each in elements
        if each.tag == "meta"
    }
    scripts = [each for each in elements if each.tag == "script"]
    schemas = [each.collect_text() for each in scripts if each.get("type") == "application/ld+json"]
    schemas += filter(None, (each.get("itemtype") for each in elements))
    urls = [meta.get("og:url", ""), *(each.get("href") for each in elements if each.get("rel") == "canonical")]
    if _is_documentation(elements, meta, urls) or any(map(_OTHER_SCHEMA.search, schemas)):
        return None
    if (
        "article:published_time" in meta
        or any(map(_ARTICLE_SCHEMA.search, schemas))
        or any(map(_ARTICLE_URL.search, urls))
    ):
        return IMPORT_ARTICLE_ELEMENTS_MAX
    if any(each.tag in {"pre", "code"} for each in elements):
        return 0
    if meta.get("og:type") == "article":
        return _OPEN_GRAPH_SECTIONS_MAX
    site_scripts = [each for each in scripts if _SITE_SCRIPT.search(each.get("src"))]
    if "og:title" in meta or len(site_scripts) >= _SITE_SCRIPTS_MIN:
        return _UNTYPED_SECTIONS_MAX
    return 0


def _is_documentation(elements: list[Element], meta: dict[str, str], urls: list[str]) -> bool:
    title = next((each.collect_text() for each in elements if each.tag == "title"), "")
    return bool(
        _DOCUMENTATION_TOOL.search(meta.get("generator", ""))
        or any(map(_DOCUMENTATION_URL.search, urls))
        or _DOCUMENTATION_TITLE.search(" ".join(title.lower().split()))
    )


def _extract_article(text: str) -> str:
    # trafilatura's downloader, which is never used, makes urllib3 warn about a missing package.
    warnings.filterwarnings("ignore", message="SOCKS support in urllib3")
    import trafilatura  # imported late: it loads slowly, and only articles need it

    source = text.encode(errors="replace").decode()
    balanced = trafilatura.extract(source, include_comments=False) or ""
    strict = trafilatura.extract(source, include_comments=False, favor_precision=True) or ""
    return strict if len(strict) >= _STRICT_SHARE_MIN * len(balanced) else balanced


def _simplify(text: str) -> str:
    return _NOT_LETTER.sub("", unicodedata.normalize("NFC", _ADDED_MARKUP.sub("", text)))


def _select_lines(page: NoteOutline, paragraphs: Counter[str]) -> set[int]:
    """Return the indexes of the lines that belong to the article. Code always does, as does a table inside it."""
    body = "".join(paragraphs)
    texts = list(map(_simplify, page.lines))
    found = _find_long_lines(texts, body, _simplify(page.title))
    if not found:
        return set()
    first = min(found.values())
    last = max(found.values())
    while first > 0 and (not texts[first - 1] or texts[first - 1] in paragraphs):
        first -= 1
    while last + 1 < len(texts) and (not texts[last + 1] or texts[last + 1] in paragraphs):
        last += 1
    kept = set(page.code)
    for index in range(first, last + 1):
        text = texts[index]
        is_short = 0 < len(text) < _PIECE_CHARS
        is_repeated = paragraphs[text] > 1
        if found.get(text) == index or is_repeated or page.lines[index].startswith("|") or (is_short and text in body):
            kept.add(index)
    return kept


def _find_long_lines(texts: list[str], body: str, title: str) -> dict[str, int]:
    """Map each text that is mostly in the article's body to its first index."""
    pieces = {body[at : at + _PIECE_CHARS] for at in range(len(body))}
    found: dict[str, int] = {}
    for index, text in enumerate(texts):
        own = [text[at : at + _PIECE_CHARS] for at in range(0, len(text) - _PIECE_CHARS + 1, _PIECE_CHARS)]
        if 2 * sum(piece in pieces for piece in own) > len(own) and text not in title:
            found.setdefault(text, index)
    return found


def _find_headline(title: str, filled: list[NoteSection]) -> str:
    """Return the article's main heading. It may differ from the page's title, which is written for search engines."""
    words = set(re.findall(r"\w+", title.casefold()))
    for top in (section.path[0] for section in filled if section.path):
        if top.level == 1 and len(words.intersection(re.findall(r"\w+", top.text.casefold()))) > 1:
            return top.text
    return title


def _hide_headings(article: NoteOutline, filled: list[NoteSection], paragraphs: Counter[str]) -> None:
    """Keep headings such as "Related stories" out of the text of the paragraphs that follow their boxes."""
    siblings: dict[tuple[Heading, ...], set[str]] = {}
    for path in (section.path for section in filled if section.path):
        siblings.setdefault(path[:-1], set()).add(path[-1].text)

    def is_shown(path: tuple[Heading, ...], depth: int) -> bool:
        text = path[depth].text
        if text == article.title:
            return all(outer.text != text for outer in path[:depth])
        if depth + 1 < len(path) and len(text) > _OUTER_HEADING_CHARS_MAX:
            return False
        series = siblings.get(path[:depth], set())
        return _simplify(text) in paragraphs or (text in series and len(series) >= _HEADING_SERIES_MIN)

    for index, section in enumerate(article.sections):
        path = tuple(structs.replace(each, is_shown=is_shown(section.path, at)) for at, each in enumerate(section.path))
        article.sections[index] = structs.replace(section, path=path)


def _keep_lines(page: NoteOutline, kept: set[int]) -> NoteOutline:
    """Copy an outline with only the `kept` lines. All sections remain, so that their fact keys do not change."""
    article = NoteOutline()
    article.properties = page.properties
    article.remarks = [each for each in page.remarks if not html_pages.is_navigation_skip(each)]
    article.remarks.append(_SURROUNDINGS)
    article.hidden = [sections.format_anchor(section.path) for section in page.sections]
    for section in page.sections:
        if section.path:
            heading = section.path[-1]
            details = structs.replace(section.details, has_include=True)
            article.add_heading(page.locate(section.line), heading.level, heading.text, details=details)
        for index in range(section.start, section.end):
            if index in page.code:
                article.add_code_line(page.numbers[index], page.lines[index])
            elif index in kept or not page.lines[index]:
                article.add_text(page.numbers[index], page.lines[index])
    return article.finish()
