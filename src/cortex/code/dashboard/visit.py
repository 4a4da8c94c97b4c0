"""What all pages of a workspace share: a request that is bound to one tree, and the highlighting of source."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import takewhile

from msgspec import Struct
from msgspec.structs import replace
from starlette.responses import RedirectResponse, Response

from cortex.code.jobs import TreeJob, WorkspaceJob
from cortex.code.syntax.detection import detect_language
from cortex.dispatch.catalog import BY_NAME
from cortex.errors import Invalid
from cortex.server.dashboard import rendering
from cortex.server.dashboard.request import PageRequest

# The pieces of one line, each with its CSS class or "".
type ColouredLine = list[tuple[str, str]]

# Longer text is not highlighted, because the markup would make the page many megabytes.
_COLOURED_CHARS_MAX = 200_000

_KEYWORDS = """False None True and as assert async await break case catch class const continue def defer do elif else
enum except export extends false finally fn for from fun func function if impl implements import in interface is lambda
let mut namespace new nil not null or override package pass private protected pub public raise return static struct
switch throw trait true try use using var void while with yield"""
_HASH_COMMENT = r"#[^\n]*"
_SLASH_COMMENT = r"//[^\n]*|/\*.*?(?:\*/|\Z)"
# Every string pattern also matches without its closing quote, so that no text is scanned twice.
_DOUBLE_QUOTED = r'""".*?(?:"""|\Z)|"(?:\\.|[^"\\\n])*+"?'
_SINGLE_QUOTED = r"'''.*?(?:'''|\Z)|'(?:\\.|[^'\\\n])*+'?|`[^`]*+`?"
_CHARACTER = r"'\\?.'"


@dataclass(frozen=True)
class WorkspaceVisit:
    """A page request for a workspace. `tree` is None for the main tree."""

    request: PageRequest
    workspace: str
    tree: str | None

    async def run_job[R: Struct](self, job: WorkspaceJob[R]) -> R:
        tree = {"tree": self.tree} if isinstance(job, TreeJob) else {}
        return await self.request.call(replace(job, workspace=self.workspace, **tree))

    def may(self, operation: str) -> bool:
        return self.request.may(BY_NAME[operation])

    def read_text(self, name: str) -> str:
        """Return a query parameter, or "". It is not stripped, because paths may end in spaces."""
        return self.request.query.get(name, "")

    def read_number(self, name: str) -> int | None:
        text = self.read_text(name)
        try:
            return int(text) if text else None
        except ValueError:
            raise Invalid(f"{name} is not a whole number", "use the links on the page") from None

    def link(self, *page: str, **query: object) -> str:
        """Return the URL of a page of this workspace, in the same tree unless `query` names another."""
        return rendering.build_link("code", self.workspace, *page, **{"tree": self.tree, **query})

    def redirect(self, *page: str, **query: object) -> Response:
        return RedirectResponse(self.link(*page, **query), 303)

    def render(self, template: str, http_status: int = 200, **values: object) -> Response:
        return rendering.render_page(f"code/{template}.html", http_status, request=self.request, visit=self, **values)


def _compile_tokens(comment: str, string: str) -> re.Pattern[str]:
    keyword = rf"(?<![\w.])(?:{'|'.join(_KEYWORDS.split())})\b"
    return re.compile(f"(?P<comment>{comment})|(?P<string>{_DOUBLE_QUOTED}|{string})|(?P<keyword>{keyword})", re.DOTALL)


_TOKENS = {
    **dict.fromkeys(("python", "ruby"), _compile_tokens(_HASH_COMMENT, _SINGLE_QUOTED)),
    **dict.fromkeys(("javascript", "typescript", "tsx", "go", "php"), _compile_tokens(_SLASH_COMMENT, _SINGLE_QUOTED)),
    **dict.fromkeys(("c", "cpp", "csharp", "java", "kotlin", "rust"), _compile_tokens(_SLASH_COMMENT, _CHARACTER)),
}


def colour_source(text: str, path: str) -> list[ColouredLine]:
    lines: list[ColouredLine] = [[]]
    for kind, piece in _split_tokens(text.replace("\r\n", "\n").removesuffix("\n"), detect_language(path) or ""):
        head, *rest = piece.split("\n")
        lines[-1].append((kind, head))
        lines += [[(kind, part)] for part in rest]
    return lines


def split_change(base: str, text: str) -> tuple[str, str, str]:
    """Split `text` into three parts, of which the middle one contains every word that differs from `base`."""
    old, new = (re.findall(r"\w+|\W", one) for one in (base, text))
    start = _count_common_start(old, new)
    end = len(new) - _count_common_start(old[start:][::-1], new[start:][::-1])
    return "".join(new[:start]), "".join(new[start:end]), "".join(new[end:])


def _count_common_start(one: list[str], other: list[str]) -> int:
    return sum(takewhile(bool, (a == b for a, b in zip(one, other, strict=False))))


def _split_tokens(text: str, language: str) -> Iterator[tuple[str, str]]:
    end = 0
    if language in _TOKENS and len(text) <= _COLOURED_CHARS_MAX:
        for token in _TOKENS[language].finditer(text):
            yield "", text[end : token.start()]
            yield token.lastgroup or "", token[0]
            end = token.end()
    yield "", text[end:]
