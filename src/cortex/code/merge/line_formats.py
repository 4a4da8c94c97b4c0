"""Text formats that are lists of entries, such as Markdown, `requirements.txt` and Makefiles. Loads no grammar."""

import re
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

from cortex.base import fences
from cortex.code.merge.lock_files import match_name
from cortex.code.merge.tree.entries.expressions import fold_spelling, normalize
from cortex.code.merge.tree.entries.items import read_item, read_package
from cortex.code.merge.tree.entries.model import ListEntry, UrlPattern, warns_of_order
from cortex.code.merge.tree.entries.routes import list_prefix_routes
from cortex.code.merge.tree.entries.statements import read_statement
from cortex.code.merge.tree.entries.styles import read_style
from cortex.code.merge.versions import Three

# The role of a block that conflicts if both sides add it differently, instead of being merged part by part.
INDIVISIBLE = "indivisible"


class LineFormat(NamedTuple):
    """Rules for splitting a file into blocks and reading each block as an entry.

    The first of `blocks` that matches at the start of a line is a block; otherwise the line is. A group `body` is split
    in turn. A block with a group `section` has no end marker. `read` gets a block and the heads of those around it.
    """

    read: Callable[[str, tuple[str, ...]], ListEntry | None]
    blocks: tuple[str, ...] = ()
    comment: str = r"#"
    # A check of the merged file against its three versions, for what a single list of blocks does not show.
    is_sound: Callable[[Three[str], str], bool] = lambda _texts, _merged: True


_CONTINUED_LINE = r"(?=\S)(?:.*\\\n)+.*\n"
_INDENTED_BODY = r"(?P<body>(?:(?:(?P=indent)[ \t].*)?\n)*)"
_BRACKETS = rf"(?P<indent>[ \t]*)\S.*[{{(][ \t]*\n{_INDENTED_BODY}(?P=indent)[}})].*\n"
# The start of a section, with the comments that describe it.
_INI_HEADING = r"(?:[#;].*\n)*\["
_FENCE = rf"{fences.CLOSED_BLOCK}\n"
_UNDERLINED = r"\w.*\n(?:={3,}|-{3,}|~{3,}|\^{3,})\n"
_DOCUMENT_BLOCKS = (
    r"\A---\n(?:.*\n)*?---\n",
    rf"(?P<section>#{{1,6}}) .*\n(?P<body>(?:{_FENCE}|(?:(?!#{{1,6}} )|(?=(?P=section)#)).*\n)*)",
    rf"(?P<section>{_UNDERLINED})(?P<body>(?:{_FENCE}|(?!{_UNDERLINED}).*\n)*)",
    _FENCE,
    r"\|.*\n\|[-:| ]+\n(?P<body>(?:\|.*\n)*)",
    r"\.\. toctree::\n(?P<body>(?:\n* +\S.*\n)+)",
    r"\w.*:\n(?P<body>\n?(?:(?:[-*+] | +\S).*\n)+)",
    r"(?P<indent> *)[-*+] .*\n(?:(?P=indent) +(?![-*+] )\S.*\n)*(?P<body>(?:(?P=indent) +\S.*\n)*)",
)
_XML_BLOCKS = (
    r"[ \t]*<!--(?s:.*?)-->\n",
    rf"(?P<indent>[ \t]*)<(?P<tag>[\w.:-]+)[^<>]*(?<!/)>\n{_INDENTED_BODY}(?P=indent)</(?P=tag)>\n",
    r"[ \t]*<[^<>]*/>\n",
)
_NUMBERED_HEADING = re.compile(r"(?i)#* *\[?(?:(?:step|phase|part|version|release) *)?v?\d")
_LEADING_TERM = re.compile(r"(?:\[[ x]\] )?(?:`([^`]+)`|\[([^\]]+)\]\(|\*\*([^*]+)\*\*)")
_CHANGELOG_HEADING = re.compile(r"(?i)change|release|history|added|fix|\d\.\d")
_SETTING = re.compile(r"\s*(?:export\s+|ENV\s+|ARG\s+)?([\w.@/\[\]-]+)\s*(?:[:?]?=|:)\s*(.*)", re.DOTALL)
_GO_REQUIREMENT = re.compile(r"(?m)^(?:require |\t)(\S+) v[^=\n]*$")
_MAKE_TARGET = re.compile(r"(?m)^(\w[\w./ -]*):(?!=)")
_XML_KEY = re.compile(r"""<artifactId>(.*?)<|\b(?:Include|(?:android:)?name|id|key)=["'](.*?)["']|<module>(.*?)<""")
_XML_ENTRIES = re.compile(
    r"dependency|exclusion|module|(Package|Project)?Reference|PackageVersion|Content|None|EmbeddedResource|Using"
    r"|string|plurals|color|dimen|data|uses-permission|activity|service|bean"
)
_XML_GROUPS = re.compile(r"dependencies|properties|modules|PropertyGroup")


def _read_document_block(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    first, _, rest = text.strip().partition("\n")
    if level := re.match(r"#{1,6}(?= )", first) or (re.match(_UNDERLINED, text) and re.match(r".", rest)):
        name = "heading " + normalize(first.lower())
        if _NUMBERED_HEADING.match(first):  # Releases and steps have an order.
            return ListEntry(name, roles=frozenset({"numbered", INDIVISIBLE}), excludes=frozenset({"numbered"}))
        others = {"#" * depth for depth in range(1, 7)} | set("=-~^")
        return ListEntry(name, roles=frozenset({level[0]}), excludes=frozenset(others - {level[0]}))
    if first.startswith("|"):
        cells = [normalize(cell).strip("*") for cell in first.strip("|").split("|")]
        # In a table of endpoints, the method alone does not identify a row.
        key = cells[:2] if re.fullmatch(r"GET|POST|PUT|PATCH|DELETE|[\d-]{10}", cells[0]) else cells[:1]
        return None if rest else ListEntry("row " + " ".join(key))
    if link := re.match(r"\[([^\]]+)\]: ", first):
        return ListEntry("link " + link[1].lower())
    if heads[-1:] == (".. toctree::\n",):
        return ListEntry(first)
    heading = "".join(heads[-1:])
    is_item = re.match(r"[-*+] ", first) and not warns_of_order(heading) and "steps" not in heading.lower()
    return _read_list_item(first[2:], heads) if is_item else None


def _read_list_item(line: str, heads: tuple[str, ...]) -> ListEntry:
    # A list defines each term once, but a changelog may have several lines about one subject.
    term = None if _CHANGELOG_HEADING.search("".join(heads)) else _LEADING_TERM.match(line)
    # Two items that differ only in a number probably contradict each other, unless it is the number of an issue.
    claims = {re.sub(r"(?<![#\d\w])v?\d[\d.]*", "0", line.lower()), *filter(None, term.groups() if term else ())}
    return ListEntry("item " + normalize(line), frozenset(claims))


def _read_requirement(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    return read_package(text.strip())


def _read_ignore_pattern(text: str, _heads: tuple[str, ...]) -> ListEntry:
    """Read a pattern. The last match wins, so a negation clashes with every pattern that may match the same file."""
    pattern = text.strip()
    words = frozenset((word,) for word in re.findall(r"\w+", pattern.lower()))
    if pattern.startswith("!"):
        is_one_file = re.fullmatch(r"![\w./-]*\.\w+", pattern)
        return ListEntry(pattern, writes=words, excludes=frozenset({"glob"} if is_one_file else {"glob", "words"}))
    has_whole_words = words and not re.search(r"\w\*|\*\w|[?\[]", pattern)
    return ListEntry(pattern, reads=words, roles=frozenset({"words" if has_whole_words else "glob"}))


def _read_go_module(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    words = ("".join(heads).replace("(", " ") + text).split()
    is_entry = words[0] in {"require", "replace", "tool", "use"} and len(words) > 1
    return ListEntry(" ".join(words[:2])) if is_entry else None


def _has_unique_modules(texts: Three[str], merged: str) -> bool:
    ours, theirs, result = (Counter(_GO_REQUIREMENT.findall(text)) for text in (texts.ours, texts.theirs, merged))
    return result <= ours | theirs


def _keeps_default_goal(texts: Three[str], merged: str) -> bool:
    """Check that the first target, which is the one that plain `make` builds, is the one that both sides expect."""
    return texts.map(lambda text: _MAKE_TARGET.findall(text)[:1]).merge_trivially() == _MAKE_TARGET.findall(merged)[:1]


def _read_line(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    """Read a line of a list of people, or of files to package. An exclusion overrides the lines above it."""
    return None if re.match(r"\S*(exclude|prune)\b", text) else ListEntry(text)


def _read_attributes(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    suffix = re.match(r"\S*\.(\w+)\s", text)
    return suffix and ListEntry(suffix[1].lower())


def _read_setting(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    if section := re.search(r"(?m)^\[.*\]", text):
        # In .editorconfig, a later pattern overrides an earlier one.
        return ListEntry(
            section[0], roles=frozenset({"section"}), excludes=frozenset({"section"} if "*" in section[0] else ())
        )
    if heads and not re.match(_INI_HEADING, heads[-1]):  # A line of a value that is a list.
        return read_item(text.strip(), [head.strip("[]=: \n") for head in reversed(heads)], "ini")
    setting = _SETTING.match(text)
    if setting is None:
        return None
    key = setting[1]
    value = setting[2].strip()
    claims = {f"port {value}"} if re.search(r"(?i)(^|[._])port$", key) and value else set()
    claims.add("key " + fold_spelling(key))
    reads = frozenset((name,) for name in re.findall(r"[$%][{(]?([\w.]+)", value))
    return ListEntry("key " + key.lower(), frozenset(claims), writes=frozenset({(key,)}), reads=reads)


def _read_make_block(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    if text.startswith(".PHONY"):
        return ListEntry("")
    if heads:  # A line of a variable that lists source files.
        return ListEntry(text) if re.fullmatch(r"\s*[\w/-]+\.(c|cc|cpp|h|o|go) *\\\n", text) else None
    rule = re.match(r"([\w./ -]+):(?![:=])", text)
    if rule is None:
        return None if text[0].isspace() else _read_setting(text, ())
    reads = frozenset((name,) for name in re.findall(r"\$[({](\w+)", text.partition("\n")[0]))
    return ListEntry("target " + rule[1], frozenset(rule[1].split()), reads=reads)


def _read_owner(text: str, _heads: tuple[str, ...]) -> ListEntry:
    pattern = text.split(maxsplit=1)[0]
    return ListEntry(pattern, routes=list_prefix_routes(pattern) if "/" in pattern.rstrip("/") else (UrlPattern("*"),))


def _read_gradle_block(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    if text.startswith("dependencies {"):
        return ListEntry("dependencies")
    entry = read_statement(text, "groovy")
    return entry and entry._replace(roles=entry.roles | {INDIVISIBLE})


def _read_xml_element(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    tag = re.match(r"\s*<([\w.:-]+)", text)
    if tag is None:
        return None
    if _XML_GROUPS.fullmatch(tag[1]) or re.match(r"\s*<(properties|PropertyGroup)\b", "".join(heads[-1:])):
        reads = frozenset((name,) for name in re.findall(r"\$\((\w+)\)", text))
        return ListEntry(tag[1], writes=frozenset({(tag[1],)}), reads=reads)
    key = _XML_KEY.search(text) if _XML_ENTRIES.fullmatch(tag[1]) else None
    return key and ListEntry(f"{tag[1]} {key[key.lastindex or 0].lower()}", roles=frozenset({INDIVISIBLE}))


def _read_schema_member(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    """Read a type, field or method of Protocol Buffers, GraphQL, Prisma or Terraform."""
    first = text.strip().partition("\n")[0]
    if not heads:
        name = re.fullmatch(r"""(?:extend )?(\w+) ("[^{;]*"|\w+)[^{;]*[{;].*""", first)
        keyword = name[1] if name and name[2].startswith('"') else "type"
        return name and ListEntry(f"{keyword} {name[2]}", roles=frozenset({INDIVISIBLE}))
    member = re.match(r"(?:rpc |(?:[\w.<>, ]+ )(?=\w+ *= *\d+ *[;\[]))?(\w+)", first)
    if member is None or (first.endswith("{") and not first.startswith("rpc")) or heads[-1].rstrip().endswith("("):
        return None
    numbers = re.findall(r"= *(\d+) *[;\[]", first)
    return ListEntry("member " + member[1], frozenset(numbers), roles=frozenset({INDIVISIBLE}))


def _read_stylesheet_block(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    return read_style(text)


def _read_cmake_source(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    return ListEntry(text.strip()) if heads and re.fullmatch(r"\s*[\w/${}.-]+\.(c|cc|cpp|cxx|h|hpp)\n", text) else None


def _read_docker_line(text: str, heads: tuple[str, ...]) -> ListEntry | None:
    if heads:
        return read_package(text.strip(" \t\\\n")) if re.fullmatch(r"\s*\S+ *\\\n", text) else None
    return _read_setting(text, ()) if text.startswith(("ENV ", "ARG ")) and text.count("=") == 1 else None


def _read_sql_statement(text: str, _heads: tuple[str, ...]) -> ListEntry | None:
    created = re.match(r"create (?:unique )?(?:table|index|view|type) (?:if not exists )?(\w+)\s", text.lower())
    if created is None:
        return None
    reads = frozenset((word,) for word in re.findall(r"\w+", text.lower()))
    return ListEntry(created[1], writes=frozenset({(created[1],)}), reads=reads)


_FORMATS = {
    "*.md *.markdown *.mdx *.rst changelog changes news history changelog.txt changes.txt": LineFormat(
        _read_document_block, _DOCUMENT_BLOCKS, comment=r"(?!)"
    ),
    "*requirements*.txt *requirements*.in constraints*.txt requirements/*.txt requirements/*.in": LineFormat(
        _read_requirement, (_CONTINUED_LINE,)
    ),
    ".*ignore": LineFormat(_read_ignore_pattern),
    "go.mod go.work": LineFormat(_read_go_module, (_BRACKETS,), r"//", _has_unique_modules),
    ".env .env.* *.env env.example *.properties *.ini *.cfg .flake8 .coveragerc .editorconfig .npmrc": LineFormat(
        _read_setting,
        (
            rf"(?P<section>{_INI_HEADING}.*\]).*\n(?P<body>(?:(?!{_INI_HEADING}).*\n)*)",
            _CONTINUED_LINE,
            r'.*= *"[^"\n]*\n[^"]*".*\n',
            r"\S.*[=:] *\n(?P<body>(?:[ \t]+\S.*\n)+)",
            r"\S.*\n(?:[ \t]+\S.*\n)+",
        ),
        comment=rf"(?!{_INI_HEADING})[#;]",
    ),
    "makefile gnumakefile *.mk justfile": LineFormat(
        _read_make_block,
        (
            r"define (?s:.*?)\nendef\n",
            r"\w+ *[:+?]?=.*\\\n(?P<body>(?:.*\\\n)*).*\n",
            r"(?=\S)(?:.*\\\n)*.*\n(?:\n*[ \t].*\n)*",
        ),
        is_sound=_keeps_default_goal,
    ),
    "authors authors.txt contributors contributors.txt manifest.in": LineFormat(_read_line),
    ".gitattributes": LineFormat(_read_attributes),
    "codeowners": LineFormat(_read_owner),
    "*.gradle": LineFormat(_read_gradle_block, (_BRACKETS,), comment=r"//"),
    "*.xml *.csproj *.vbproj *.props *.resx": LineFormat(_read_xml_element, _XML_BLOCKS, comment=r"<!--.*-->$"),
    "*.proto *.graphql *.graphqls *.gql *.prisma *.tf": LineFormat(
        _read_schema_member, (r'[ \t]*"""(?s:.*?)"""\n', r".*<<-?(?P<end>\w+)\n(?s:.*?)(?P=end)\n", _BRACKETS), r"#|//"
    ),
    "*.scss *.less": LineFormat(_read_stylesheet_block, (r"(?:.*,\n)*" + _BRACKETS,), comment=r"//|/\*.*\*/$"),
    "cmakelists.txt": LineFormat(_read_cmake_source, (r"[ \t]*\w+\([^()\n]*\n(?P<body>[^()]*\n)[ \t]*\)\n",)),
    "dockerfile dockerfile.* *.dockerfile": LineFormat(
        _read_docker_line, (r"(?:.*\\\n)*?.*\b(?:install|apk add)\b.*\\\n(?P<body>(?:.*\\\n)*).*\n", _CONTINUED_LINE)
    ),
    "*.sql": LineFormat(_read_sql_statement, (r"[^;]*;.*\n",), comment=r"--"),
}


def find_line_format(path: str) -> LineFormat | None:
    parts = path.replace("\\", "/").lower().split("/")
    for patterns, line_format in _FORMATS.items():
        if any(match_name("/".join(parts[-1 - each.count("/") :]), each) for each in patterns.split()):
            return line_format
    return None
