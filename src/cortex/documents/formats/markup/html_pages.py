"""HTML pages, reduced to the headings and text of their main content. Nothing that a page links to is loaded."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from html.parser import HTMLParser
from pathlib import Path

from cortex.documents.formats.items import Entry, ReadOptions, Skip
from cortex.documents.formats.notes import front_matter
from cortex.documents.formats.notes.outline import NoteOutline, read_lines
from cortex.documents.formats.notes.sections import SectionDetails

# Deeper elements are treated as siblings. Old pages reach this by never closing their tags.
_DEPTH_MAX = 120
_HEADINGS = {f"h{level}": level for level in range(1, 7)}
_VOID = frozenset(
    {"area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track", "wbr"}
)
_BLOCKS = frozenset({
    *_HEADINGS, "address", "article", "aside", "blockquote", "caption", "center", "dd", "details", "div", "dl", "dt",
    "fieldset", "figcaption", "figure", "footer", "form", "header", "hr", "li", "main", "nav", "ol", "p", "pre",
    "section", "summary", "table", "td", "th", "tr", "ul",
})  # fmt: skip
_INVISIBLE = frozenset({
    "script", "style", "template", "noscript", "svg", "canvas", "iframe", "object", "audio", "video", "button",
    "select", "textarea", "dialog", "title", "annotation", "xml", "rp",
})  # fmt: skip
# For each start tag, the open elements that it ends and those beyond which it does not look.
_IMPLIED_ENDS = {
    "li": ({"li"}, {"ul", "ol", "table"}),
    **dict.fromkeys(("dt", "dd"), ({"dt", "dd"}, {"dl", "table"})),
    **dict.fromkeys(("td", "th"), ({"td", "th"}, {"table"})),
    "tr": ({"tr"}, {"table"}),
    "a": ({"a"}, set(_BLOCKS)),
}
_NAVIGATION_ROLES = frozenset({"navigation", "search", "contentinfo", "menu", "menubar", "doc-toc", "dialog"})
_NAVIGATION_NAME = re.compile(
    r"(?<![a-z])(?:nav|navbar|navigation|navheader|navfooter|menu|sidebar|breadcrumbs?|toc|table.of.contents"
    r"|pagination|headerlink|skip|related|editsection|header|footer|share|sharing|social)(?![a-z])"
)
_FURNITURE_NAME = re.compile(
    r"(?:^| )(?:(?:site-|page-)?footer|postamble|navheader|navfooter|navbar|cookie-(?:banner|consent|notice))(?: |$)"
)
# A block without a telling name is a menu only if links make up this share of its text.
_MENU_LINK_SHARE_MIN = 0.8
# The headings inside these elements do not apply to the text that follows them.
_SIDE_BOXES = frozenset({"aside", "figure"})
_OTHER_SITE = re.compile(r"(?:[a-z]++:)?//", re.IGNORECASE)
_HIDING_STYLE = re.compile(r"display: *none|visibility: *hidden", re.IGNORECASE)
_NAVIGATION_REASON = "navigation, or the page's footer"
_PROPERTIES = frozenset({"keywords", "date", "status"})


@dataclass(slots=True, eq=False)
class Element:
    """A node of a parsed page."""

    tag: str
    attributes: dict[str, str]
    line: int
    children: list[Element | str] = field(default_factory=list)
    # Set for an element that lies before the page's first heading, or outside its <main>.
    is_margin: bool = False
    # The indexes of a block's lines in the outline, once that is built.
    span: range = range(0)

    def get(self, name: str) -> str:
        return self.attributes.get(name, "")

    def has_class(self, name: str) -> bool:
        return name in self.get("class").split()

    @property
    def is_heading(self) -> bool:
        return self.tag in _HEADINGS

    @property
    def is_section(self) -> bool:
        """Whether it is a <section>, or the <div> that Docutils, Pandoc or Asciidoctor writes in place of one."""
        return self.tag == "section" or self.has_class("section") or self.get("class").startswith(("sect1", "sect2"))

    def walk(self) -> Iterator[Element]:
        waiting = [self]
        while waiting:
            element = waiting.pop()
            yield element
            waiting += (child for child in reversed(element.children) if isinstance(child, Element))

    def collect_text(self) -> str:
        if self.tag == "br":
            return "\n"
        return "".join(child if isinstance(child, str) else child.collect_text() for child in self.children)


def read_outline(path: Path, name: str, options: ReadOptions) -> NoteOutline:
    del name
    return read_page(path, options).build_outline()


def read_page(path: Path, options: ReadOptions) -> HtmlPage:
    lines = read_lines(path, options)
    front = front_matter.extract(lines)  # static site generators put it before the HTML
    return HtmlPage("\n".join(lines), front)


def is_navigation_skip(entry: Entry) -> bool:
    return isinstance(entry, Skip) and entry.reason == _NAVIGATION_REASON


class HtmlPage:
    """A page's source and its tree of elements."""

    def __init__(self, text: str, front: front_matter.FrontMatter | None = None) -> None:
        self._front = front or front_matter.FrontMatter([], [])
        self._outline = NoteOutline()
        # The parser takes quadratic time for tags that never end, and would return an unclosed comment as text.
        comment = text.find("<!--", text.rfind("-->") + 1)
        tag = re.compile(r"<[a-zA-Z/!?]").search(text, text.rfind(">") + 1)
        end = comment if comment >= 0 else tag.start() if tag else len(text)
        if end < len(text):
            reason = f"a {'comment' if comment >= 0 else 'tag'} is not closed"
            self._outline.skip(text.count("\n", 0, end) + 1, text.count("\n") + 1, reason, loss=True)
        self.text = text[:end]
        builder = _TreeBuilder()
        builder.feed(self.text)
        builder.close()
        self.root = builder.root

    def build_outline(self) -> NoteOutline:
        """Convert the page. Call this once, because it removes scripts and navigation from the tree."""
        outline = self._outline
        root = self.root
        title = next((" ".join(each.collect_text().split()) for each in root.walk() if each.tag == "title"), "")
        for meta in (each for each in root.walk() if each.tag == "meta" and each.get("name").lower() in _PROPERTIES):
            name = meta.get("name").lower()
            value = meta.get("content")
            outline.add_property(name, [*front_matter.split_list(value)] if name == "keywords" else value)
        outline.properties += self._front.properties
        _convert_formulas(root)
        _mark_margins(root)
        navigation_lines: list[int] = []
        _remove_furniture(root, navigation_lines, in_content=False)
        if navigation_lines:
            outline.remarks.append(Skip(_describe_places(navigation_lines), _NAVIGATION_REASON, loss=False))
        outline.remarks += self._front.remarks
        writer = _Writer(outline, has_navigation=bool(navigation_lines))
        writer.write_children(root)
        writer.end_line()
        # A page's <title> usually repeats its main heading, with the site's name added.
        tops = [section.path[0].text for section in outline.sections if len(section.path) == 1]
        outline.title = max((top for top in tops if top.casefold() in title.casefold()), key=len, default=title)
        return outline.finish()


def _describe_places(lines: list[int]) -> str:
    first, *others = sorted(set(lines))
    return f"line {first} and {len(others)} more" if others else f"line {first}"


class _TreeBuilder(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.root = Element("", {}, 1)
        self._open = [self.root]

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag in _IMPLIED_ENDS:
            self._end_element(*_IMPLIED_ENDS[tag])
        if tag in _BLOCKS:
            self._end_element({"p"}, {"table", "li", "button", "object", "template"})
        if tag in _HEADINGS or tag == "p":
            self._end_element(set(_HEADINGS), set(_BLOCKS))
        if len(self._open) > _DEPTH_MAX and self._open[-1].tag not in _INVISIBLE:
            self._open.pop()
        element = Element(tag, {name: value or "" for name, value in attrs}, self.getpos()[0])
        self._open[-1].children.append(element)
        if tag not in _VOID and len(self._open) <= _DEPTH_MAX:
            self._open.append(element)

    def handle_endtag(self, tag: str) -> None:
        self._end_element(set(_HEADINGS) if tag in _HEADINGS else {tag}, set())

    def handle_data(self, data: str) -> None:
        self._open[-1].children.append(data)

    def parse_marked_section(self, i: int, report: bool = True) -> int:
        """Skip `<![…>` as browsers do. The base class raises AssertionError for a keyword that it does not know."""
        end = self.rawdata.find(">", i)
        return end + 1 if end >= 0 else -1

    def _end_element(self, tags: set[str], boundaries: set[str]) -> None:
        for depth in range(len(self._open) - 1, 0, -1):
            if self._open[depth].tag in tags:
                del self._open[depth:]
                return
            if self._open[depth].tag in boundaries:
                return


def _convert_formulas(parent: Element) -> None:
    """Replace formulas with their TeX source. Pages often hide the source and show a picture instead."""
    for index, child in enumerate(parent.children):
        if isinstance(child, str):
            continue
        inner = [each for each in child.children if isinstance(each, Element) or each.strip()]
        formula = inner[0] if child.tag == "span" and len(inner) == 1 else child
        if isinstance(formula, Element) and (source := " ".join(_find_tex(formula).split())):
            parent.children[index] = "${}$".format(re.sub(r"^\{\\displaystyle (.*)\}$", r"\1", source))
        else:
            _convert_formulas(child)


def _find_tex(element: Element) -> str:
    if element.tag == "script" and element.get("type").startswith("math/tex"):
        return element.collect_text()
    if element.tag != "math":
        return ""
    sources = (each.collect_text() for each in element.walk() if each.get("encoding") == "application/x-tex")
    return element.get("alttext") or next(sources, "")


def _mark_margins(root: Element) -> None:
    """Mark the elements in which a block of links is a menu. In the content, it may be a list that the author wrote."""
    elements = list(root.walk())
    content = [each for each in elements if each.tag == "main" or each.get("role") == "main"]
    start = min((each for each in elements if each.tag in _HEADINGS), key=lambda each: each.tag, default=None)
    inside = {inner for each in content for inner in each.walk()}
    has_main = any(each.tag == "p" for each in inside)
    margin = set(elements) - inside if has_main else set(elements[: elements.index(start)] if start else ())
    if not has_main:
        # Without that evidence, links to other sites may be the author's.
        margin -= {each for each in margin if each.tag == "a" and _OTHER_SITE.match(each.get("href"))}
    for element in reversed(elements):  # children come before their parents
        children = (each for each in element.children if isinstance(each, Element))
        element.is_margin = element in margin and all(each.is_margin for each in children)


def _remove_furniture(parent: Element, navigation_lines: list[int], *, in_content: bool) -> tuple[int, int]:
    """Remove invisible elements and navigation. Return the size of the remaining text, and of the part in links."""
    remaining: list[Element | str] = []
    size = linked = 0
    for child in parent.children:
        if isinstance(child, str):
            size += sum(map(str.isalnum, child))
        elif _is_invisible(child):
            continue
        else:
            is_content = in_content or child.tag in {"main", "article", "section"} or child.get("role") == "main"
            child_size, child_linked = _remove_furniture(child, navigation_lines, in_content=is_content)
            is_menu = child_linked >= _MENU_LINK_SHARE_MIN * child_size > 0 and _is_menu(child)
            if is_menu or _is_navigation(child, mostly_links=2 * child_linked >= child_size, in_content=in_content):
                if child_size:
                    navigation_lines.append(child.line)
                continue
            size = size + child_size
            linked = linked + child_linked
        remaining.append(child)
    parent.children = remaining
    return size, size if parent.tag == "a" and parent.get("href") else linked


def _is_invisible(element: Element) -> bool:
    if element.tag == "div" and element.get("id").startswith("S:"):
        return False  # React streams content in such hidden elements, and a script then moves it into place
    return (
        element.tag in _INVISIBLE
        or element.attributes.get("hidden", "until-found") != "until-found"
        or element.has_class("page-header-icon")  # the emoji above a Notion page's title
        or element.get("aria-hidden") == "true"
        or _HIDING_STYLE.search(element.get("style")) is not None
    )


def _is_menu(element: Element) -> bool:
    if not element.is_margin or element.tag not in _BLOCKS:
        return False
    return sum(each.tag == "a" for each in element.walk()) > 1 and all(each.tag != "h1" for each in element.walk())


def _is_navigation(element: Element, *, mostly_links: bool, in_content: bool) -> bool:
    # A section's id is made from its heading, which may be about cookies or menus.
    names = f"{element.get('class')} {'' if element.is_section else element.get('id')}".lower()
    if (
        element.tag == "nav"
        or element.get("role") in _NAVIGATION_ROLES
        or _is_contents(element, mostly_links=mostly_links)
    ):
        return True
    if element.tag in {"html", "body", "main", "article", "section", *_HEADINGS}:
        return False
    if not in_content and (element.tag == "footer" or _FURNITURE_NAME.search(names)):
        return True
    # A name alone is not enough: `menu` may be a restaurant's, and a header or its link may hold the title.
    if not mostly_links or not (element.tag in {"aside", "header"} or _NAVIGATION_NAME.search(names)):
        return False
    if element.tag == "a":
        return "skip" in names or "nav" in names or not any(map(str.isalnum, element.collect_text()))
    return not (in_content and any(each.tag in _HEADINGS for each in element.walk()))


def _is_contents(element: Element, *, mostly_links: bool) -> bool:
    """Check whether an element is a table of contents, its heading, or the sign that links to a heading."""
    if element.tag in {"p", *_HEADINGS}:
        return element.collect_text().strip().lower() in {"table of contents", "on this page"}
    if element.tag == "a":
        return element.get("href").startswith("#") and not any(map(str.isalnum, element.collect_text()))
    if element.tag not in {"ul", "ol", "dl"} or not mostly_links:
        return False
    targets = [each.get("href") for each in element.walk() if each.tag == "a"]
    return len(targets) > 1 and all(target.startswith("#") for target in targets)


class _Writer:
    """Writes elements into an outline, with lists, tables and code as Markdown has them."""

    def __init__(self, outline: NoteOutline, *, has_navigation: bool) -> None:
        self._outline = outline
        # On a site's page, a heading without text labels a menu or a box that a script fills. It states nothing.
        self._details = SectionDetails(has_include=has_navigation)
        self._words: list[str] = []
        self._line = 1
        self._list_depth = 0
        self._side_box_depth = 0
        self._bullet = ""

    def end_line(self) -> None:
        if text := " ".join("".join(self._words).split()):
            indent = "  " * max(0, self._list_depth - bool(self._bullet))
            self._outline.add_text(self._line, f"{indent}{self._bullet}{text}")
            self._bullet = ""
        self._words = []

    def write_children(self, parent: Element) -> None:
        number = 0
        for child in parent.children:
            if isinstance(child, str):
                self._words.append(child)
            elif child.tag == "li":
                number += 1
                start = parent.get("start")
                first = int(start) if re.fullmatch(r"[0-9]{1,6}", start) else 1
                self._write_item(child, f"{first + number - 1}. " if parent.tag == "ol" else "- ")
            else:
                self._write(child)

    def _end_block(self) -> None:
        self.end_line()
        if not self._list_depth:
            self._outline.add_text(self._line)

    def _write(self, element: Element) -> None:
        tag = element.tag
        if tag == "br":
            self.end_line()
        elif _is_checkbox(element) or not (tag in _BLOCKS or _has_blocks(element)):
            self._words.append(_format_inline(element))
        else:
            # Notion puts each list item into a list of its own.
            end = self.end_line if tag in {"ul", "ol", "dt", "dd"} else self._end_block
            end()
            self._line = element.line
            start = len(self._outline.lines)
            self._side_box_depth += tag in _SIDE_BOXES
            if tag in _HEADINGS and not self._side_box_depth and (title := element.collect_text().strip()):
                self._outline.add_heading(element.line, _HEADINGS[tag], title, details=self._details)
            elif tag == "pre":
                self._outline.add_code(element.line, element.collect_text().split("\n"))
            elif tag == "table" and not _is_layout_table(element):
                self._write_table(element)
            else:
                self.write_children(element)
            self._side_box_depth -= tag in _SIDE_BOXES
            end()
            element.span = range(start, len(self._outline.lines))

    def _write_item(self, item: Element, bullet: str) -> None:
        self.end_line()
        self._line = item.line
        self._bullet = bullet
        self._list_depth += 1
        self.write_children(item)
        self.end_line()
        self._list_depth -= 1
        self._bullet = ""

    def _write_table(self, table: Element) -> None:
        rows = [each for each in table.walk() if each.tag in {"tr", "caption"}]
        for row in rows:
            cells = [each for each in row.children if isinstance(each, Element) and each.tag in {"td", "th"}]
            texts = [" ".join(_format_inline(cell).split()).removesuffix(",") for cell in cells or [row]]
            tags = [cell.tag for cell in cells]
            is_header = set(tags) == {"th"}
            if tags == ["th", "td"]:
                self._outline.add_text(row.line, f"{texts[0].removesuffix(':')}: {texts[1]}" if texts[1] else "")
            elif len(texts) == 1 and not is_header:
                self._outline.add_text(row.line, texts[0])
            elif any(texts) and not (is_header and table.has_class("collection-content") and len(rows) == 1):
                self._outline.add_text(row.line, f"| {' | '.join(texts)} |")
                if is_header:
                    self._outline.add_text(row.line, "|---" * len(texts) + "|")


def _has_blocks(element: Element) -> bool:
    return any(each.tag in _BLOCKS or each.tag == "br" for each in element.walk())


def _is_layout_table(table: Element) -> bool:
    return any(each.tag in {"table", "pre", *_HEADINGS} for each in table.walk() if each is not table)


def _is_checkbox(element: Element) -> bool:
    return element.get("type") == "checkbox" or element.has_class("checkbox-on") or element.has_class("checkbox-off")


def _format_inline(element: Element) -> str:
    if _is_checkbox(element):
        return "[x] " if "checked" in element.attributes or element.has_class("checkbox-on") else "[ ] "
    text = "".join(child if isinstance(child, str) else _format_inline(child) for child in element.children)
    label = text.strip()
    target = element.get("href")
    if element.tag in _BLOCKS or element.tag == "br":
        return f" {text} "
    if not label:
        return text
    if element.has_class("selected-value"):  # one of several options in a Notion property
        return f"{label}, "
    if element.tag == "a" and target.startswith(("http://", "https://")) and target.rstrip("/") != label.rstrip("/"):
        return text.replace(label, f"[{label}]({target})", 1)
    mark = {"code": "`", "kbd": "`", "del": "~~", "s": "~~", "strike": "~~"}.get(element.tag, "")
    return f"^{text}" if element.tag == "sup" and label.isdigit() else text.replace(label, f"{mark}{label}{mark}", 1)
