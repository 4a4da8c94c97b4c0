"""Recognition of a text file's markup, by its name or else by its content. Unsupported markup is refused."""

import re
from pathlib import Path
from typing import NamedTuple

from cortex.base import fences
from cortex.errors import Invalid


class _Markup(NamedTuple):
    """A markup language and its signs.

    `opening` identifies it at the start of a file. Otherwise two of the `signs` must each match at the start of a line.
    """

    name: str
    suffixes: str
    opening: str
    signs: tuple[str, ...] = ()
    # Its name for `pandoc -f`, or the format that reads it.
    reader: str = ""


# A plain note may quote some markup. The lines with signs must therefore reach this share or this number.
_SIGN_SHARE_MIN = 0.04
_SIGN_LINES_MIN = 10
_LINE_CHARS_MAX = 400
# Tildes underline headings in reStructuredText and AsciiDoc, so only backticks count.
_FENCED = re.compile(rf"(?=```){fences.BLOCK}")
_PROLOG = r"(?:<\?xml[^>]*+>\s*+)?(?>(?:<!--(?s:.*?)-->\s*+){0,5})"
_HTML_BLOCK = r"(?:h[1-6]|p|div|ul|ol|table|article|section|main|style|meta|title)"
_UNDERLINE = r"(?:={3,}+|-{3,}+|~{3,}+|\*{3,}+|#{3,}+|\^{3,}+)"
_READ = (
    _Markup(
        "HTML",
        "",
        rf"(?i:{_PROLOG}<(?:!doctype (?:html|netscape)|html[\s>]|head>|body[\s>]|{_HTML_BLOCK}[\s>](?s:.*)>\s*+\Z))",
        reader="html",
    ),
    # AsciiDoc comes before Org, because its lists look like Org's headlines.
    _Markup(
        "AsciiDoc",
        "",
        r"(?:(?://|:!?[\w-]++!?:(?=\s)|\[[\[#]|(?:ifn?def|endif)::).*+\n\s*+){0,60}={1,3} \S.*+(?<!=)\n",
        (
            r"== \S.*+(?<!=)$",
            r"={3,5} \S.*+(?<!=)$",
            r":[\w-]++:(?: |$)",
            r"\[(?:source|NOTE|TIP|WARNING|cols)\b",
            r"\|===",
            r"(?:include|image)::",
        ),
        "asciidoc",
    ),
    _Markup(
        "Org",
        "",
        r"(?i:(?:# .*+\n\s*+){0,5}#\+(?:title|author|date|startup|filetags|options|todo):|:properties:\n)"
        r"|# *-\*-.{0,80}mode: org|\* (?:TODO|DONE) ",
        (r"\* \S", r"\*{2,6} [^*]++$", r"(?i: *#\+(?:begin_|\w+:))", r" *(?::PROPERTIES:|SCHEDULED: <|DEADLINE: <)"),
        "org",
    ),
    _Markup(
        "reStructuredText",
        "",
        rf"(?:\.\. .*+\n\s*+){{0,5}}(?:{_UNDERLINE}\n)? *+\w.{{0,100}}+\n{_UNDERLINE}\n|\.\. (?:[\w-]++::|_[\w -]++:)",
        (rf"{_UNDERLINE}$", r"\.\. (?:[\w:-]+::|_[\w -]++:)", r".*:(?:ref|doc|class|func|mod):`", r".*>`_"),
        "rst",
    ),
)
_REFUSED = (
    _Markup(
        "LaTeX",
        ".tex .latex .ltx",
        r"(?:%.*+\n\s*+){0,60}\\(?:documentclass|usepackage|begin\{|(?:chapter|(?:sub)*section|title)\*?\{)",
        (
            r"\\(?:chapter|(?:sub)*section)\*?\{",
            r" *\\begin\{",
            r" *\\end\{",
            r" *\\item\b",
            r".*\\(?:textbf|emph|cite)\{",
        ),
        "latex",
    ),
    _Markup(
        "Typst",
        ".typ",
        r'(?://.*+\n\s*+){0,30}#(?:set \w++\(|show[ :].*[:(]|import "|let \w++ ?[=(])',
        (r"={1,4} \S", r'#(?:set \w++\(|show[ :]|import "|let \w++ ?[=(]|(?:figure|table|image|align|link)\()'),
        "typst",
    ),
    _Markup(
        "wiki markup",
        ".wiki .mediawiki .wikitext .dokuwiki .creole",
        r"(={2,6}) ?[^=\s][^=\n]*+\1\n(?s:.*)(?:^==.*==$|'''|\[\[)",
        (
            r"(={2,6}) ?[^=\s][^=]*+\1$",
            r"={3,6} ?[^=\s][^=]*+={3,6}$",
            r".*'''\w[^']*+'''",
            r"\{\||\{\{[A-Z]|\[\[Category:",
            r".*<ref[ >]",
        ),
        "mediawiki",
    ),
    _Markup(
        "Textile or Jira markup",
        ".textile",
        r"h[1-6](?:\([^()]*+\))?\. \S",
        (r"h[12]\. \S", r"h[3-6]\. \S", r"(?:p|bq|bc)\. \S", r'.*"[^"]++":https?://', r"\|_\. |\{code[:}]"),
        "textile",
    ),
    _Markup(
        "a manual page",
        ".man .mdoc .roff .troff",
        r"""(?:[.']\\".*+\n\s*+){0,99}\.(?:TH|Dd|Dt) """,
        (r"\.S[Hh] \S", r"\.(?:TP|PP|Pp|IP|BR?|Nm)(?: |$)"),
        "man",
    ),
    _Markup(
        "Perl's POD", ".pod", r"=(?:pod$|head1 |encoding )", (r"=head[1-4] ", r"=(?:cut|pod|over|item|back)\b"), "pod"
    ),
    _Markup("Texinfo", ".texi .texinfo", r"\\input texinfo", (r"@node ", r"@(?:chapter|section|end) ")),
    _Markup("BBCode", ".bbcode", r"(?!)", (r".*\[b\].*\[/b\]", r".*\[(?:url|quote|color|size)=", r"\[/?list\]")),
    _Markup(
        "DocBook",
        ".dbk .docbook",
        rf"{_PROLOG}(?:<!DOCTYPE [^>]*DocBook|<(?:book|chapter|article)\b(?s:.*)<(?:sim)?para>)",
        (),
        "docbook",
    ),
    _Markup(
        "XML",
        ".xml .dita .fb2 .svg .xsl",
        rf"<\?xml(?!(?s:.{{0,500}})<html)|{_PROLOG}<(?!(?:html|head|body|{_HTML_BLOCK})\b)"
        r"([a-zA-Z][\w:.-]*+)[^<>]*+>\s*+<(?s:.*)</\1>\s*+\Z",
    ),
    _Markup("a web archive (MHTML)", ".mhtml .mht", r"(?!)"),
    _Markup("a markup that Cortex does not read", ".rdoc .norg .muse .t2t .sgml .gmi", r"(?!)"),
)


def identify(path: Path, head: str) -> str | None:
    """Return the format of a file that its name does not identify, or None if it shows no markup.

    Raises Invalid, with advice, for markup that is not read.
    """
    suffix = path.suffix.lower()
    text = "\n".join(line.rstrip() for line in _FENCED.sub("", head).strip().split("\n")) + "\n"
    lines = [line[:_LINE_CHARS_MAX] for line in text.split("\n") if line]
    markup = next((each for each in _REFUSED if suffix in each.suffixes.split()), None)
    # An opening counts more than signs elsewhere, except for an underlined title, which AsciiDoc has too.
    readable = sorted(_READ, key=lambda each: not _begins_as(each, text) or each.reader == "rst")
    markup = markup or next((each for each in (*_REFUSED, *readable) if _is_written_in(each, text, lines)), None)
    if markup is None or markup in _READ:
        return markup and markup.reader
    example = f", for example with `pandoc -f {markup.reader} -t gfm`" if markup.reader else ""
    raise Invalid(
        f"cannot import {str(path)!r}: it is {markup.name}",
        f"convert it to Markdown{example}, or pass --format text to store it as it is",
    )


def _begins_as(markup: _Markup, text: str) -> bool:
    return re.match(markup.opening, text, re.MULTILINE) is not None


def _is_written_in(markup: _Markup, text: str, lines: list[str]) -> bool:
    if _begins_as(markup, text):
        return True
    counts = [sum(1 for _ in filter(re.compile(sign).match, lines)) for sign in markup.signs]
    return sum(map(bool, counts)) >= 2 and sum(counts) >= min(_SIGN_LINES_MIN, _SIGN_SHARE_MIN * len(lines))
