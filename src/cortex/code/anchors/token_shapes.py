"""Tokenizers for languages whose syntax trees are unreliable: C and C++ (macros), SQL (dialects) and Markdown."""

import re
import textwrap
from collections.abc import Callable, Iterator

_C_TOKEN = re.compile(
    r"""
      (?P<skipped> //(?:\\\n|.)* | /\*(?s:.*?)(?:\*/|\Z) | \\\n )
    | (?:u8|[uUL])?R"(?P<mark>[^\s()\\]{0,16})\((?s:.*?)(?:\)(?P=mark)"|\Z)
    | (?:u8|[uUL])?"(?:\\(?s:.)|[^"\\\n])*"? | '(?:\\.|[^'\\\n])*'?
    | \d[\w.]*(?:'\w+)* | \w+ | \+\+ | -- | && | \|\| | -> | :: | << | [-+*/%&|^<=!]= | \n | \S
    """,
    re.VERBOSE,
)
_SQL_TOKEN = re.compile(
    r"""
      (?P<skipped> --.* | /\*(?![!+])(?s:.*?)(?:\*/|\Z) )
    | \b(?:AS|DO)\s*(?P<quote>\$\w*\$)(?P<body>(?s:.*?))(?:(?P=quote)|\Z)
    | (?P<mark>\$\w*\$)(?s:.*?)(?:(?P=mark)|\Z)
    | '(?:\\'(?=\w)|\\\\|''|[^'])*'? | "[^"]*"? | `[^`]*`? | \[[^\]\n]*\]
    | (?P<word>\w+) | \S
    """,
    re.VERBOSE | re.IGNORECASE,
)
_MARKDOWN_TOKEN = re.compile(
    r"""
      (?P<code> ^[ \t]*(?P<fence>`{3,}|~{3,})(?s:.*?)(?:^[ \t]*(?P=fence)|\Z) | \A---\n(?s:.*?)^---$
              | (?<=\n\n)(?:(?:[ ]{4}|\t)(?![ \t]*(?:[-*+]|\d+\.)[ ]).*\n?)+ )
    | (?P<skipped> <!--(?s:.*?)(?:-->|\Z) )
    | (?P<bullet> ^[ \t]*[-*+](?=[ ]) )
    | (?P<rule> -{3,} | (?<=[|:])-+(?=[|:]) | (?<=\|[ ])-+(?=[ ]\|) )
    | (?P<span> `[^`\n]+(?:\n[^`\n]+)?` ) | [^\W_]+(?:_+[^\W_]+)* | \S
    """,
    re.VERBOSE | re.MULTILINE,
)


def list_c_tokens(text: str) -> list[str]:
    """Tokenize C or C++. Whitespace matters only at the end of a directive and between a macro's name and `(`."""
    tokens: list[str] = []
    in_directive = False
    for match in _C_TOKEN.finditer(f"{text}\n"):
        word = match[0]
        if match["skipped"] or (word == "\n" and not in_directive):
            continue
        in_directive = word == "#" or (in_directive and word != "\n")
        if tokens[-2:] == ["#", "define"] and text.startswith("(", match.end()):
            word += "()"
        if word == "}" and tokens[-1:] == [","]:
            tokens.pop()
        if word.startswith('"') and tokens and tokens[-1].startswith('"'):  # formatters split long literals
            word = tokens.pop()[:-1] + word[1:]
        tokens.append(word)
    return tokens


def list_sql_tokens(text: str) -> list[str]:
    """Tokenize SQL, lowercasing unquoted words. The quoted body of a routine is tokenized as code."""

    def read(text: str) -> Iterator[str]:
        for match in _SQL_TOKEN.finditer(text):
            if match["quote"]:
                yield from ("as", *read(match["body"])) if has_sql_bodies else ("as", match["body"])
            elif not match["skipped"]:
                yield match[0].lower() if match["word"] else match[0]

    has_sql_bodies = not re.search(r"(?i)\bLANGUAGE\s+'?pl(?!pgsql)", text)
    return list(read(text))


def list_markdown_tokens(text: str) -> list[str]:
    """Tokenize Markdown, ignoring line breaks and the style of bullets, emphasis and tables. Code is unchanged."""
    tokens = []
    indents = [-1]
    for match in _MARKDOWN_TOKEN.finditer(text):
        if match["code"]:
            tokens.append(textwrap.dedent(match[0]).rstrip())
        elif match["span"]:
            tokens.append(re.sub(r"\n\s*", " ", match[0]))
        elif match["bullet"]:
            indents = [*(indent for indent in indents if indent < len(match[0])), len(match[0])]
            tokens.append(f"bullet {len(indents)}")
        elif not match["skipped"]:
            tokens.append("---" if match["rule"] else "*" if match[0] == "_" else match[0])
    return tokens


TOKEN_READERS: dict[str, Callable[[str], list[str]]] = {
    "c": list_c_tokens,
    "cpp": list_c_tokens,
    "sql": list_sql_tokens,
    "markdown": list_markdown_tokens,
}
