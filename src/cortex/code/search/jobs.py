"""Requests, jobs and results for search. Clients import this module, so it must not import anything slow."""

import re
from typing import Annotated, ClassVar, Literal

from msgspec import Meta, Struct

from cortex.base.result import Result
from cortex.code.answers.questions import CodeQuestion, UnitName
from cortex.code.answers.results import CodeAnswer, UnitLocation
from cortex.code.jobs import TreeJob
from cortex.code.syntax.detection import LANGUAGES, detect_language
from cortex.code.trees.model import TreeInfo
from cortex.errors import Invalid

QUERY_CHARS_MAX = 4_096
RESULTS_DEFAULT = 10
FILES_DEFAULT = 5
RESULTS_MAX = 10_000

SearchMode = Literal["auto", "fused", "words", "meaning", "pattern", "tree-sitter", "similar"]
SYNTAX_MODES = ("pattern", "tree-sitter")

_Text = Annotated[str, Meta(min_length=1, max_length=QUERY_CHARS_MAX)]
_LANGUAGE_ALIASES = {"c#": "csharp", "golang": "go"}
# A placeholder must be one letter, or be next to an operator or bracket. So "where is $HOME read" is not a pattern.
_LOOKS_LIKE_PATTERN = re.compile(
    r"\$\$\$|\$[A-Z_]\b|[(\[{=] ?\$[A-Z_][A-Z\d_]*\b|\$[A-Z_][A-Z\d_]*(?:[(\[):]|\.\w| ?[=!<>+*&|])"
)
_LOOKS_LIKE_TREE_QUERY = re.compile(r"\s*[(\[].*[\s)]@\w", re.DOTALL)


class CodeHit(UnitLocation, frozen=True, kw_only=True):
    """A symbol that a search found. For a pattern or a whole file, the lines and `code` are those of the match."""

    language: str
    score: float
    signature: str = ""
    summary: str = ""
    code: str | None = None
    captures: dict[str, str] = {}


class SimilarCommit(Result, frozen=True):
    """An earlier commit that changed a file, and whose subject resembles the query."""

    id: str
    subject: str


class FileHit(Result, frozen=True, kw_only=True):
    """A file that a search found, with its best line. `test` is a guess at the nearest test file."""

    path: str
    line: int
    score: float
    symbol: UnitLocation | None = None
    code: str = ""
    commit: SimilarCommit | None = None
    test: str | None = None


class VectorCoverage(Result, frozen=True):
    """The number of a tree's distinct symbol descriptions that have a vector."""

    model: str
    embedded: int
    total: int

    @property
    def pending(self) -> int:
        return self.total - self.embedded


class CodeHits(CodeAnswer, frozen=True, kw_only=True):
    """Search results, best first. `mode` is the mode that was used, and `vectors` is None if none were used."""

    mode: SearchMode
    results: list[CodeHit]
    # The best files. Searches for a pattern or for similar code have none.
    files: list[FileHit] = []
    vectors: VectorCoverage | None = None
    # Whether a pattern has matches beyond the limit.
    more: bool = False


class EmbeddedTree(Result, frozen=True, kw_only=True):
    """A tree and the state of its vectors."""

    tree: TreeInfo
    vectors: VectorCoverage


class FilteredSearch(CodeQuestion[CodeHits], frozen=True, kw_only=True):
    """The fields common to all searches."""

    language: Annotated[_Text, Meta(description="Only this language, such as python.")] | None = None
    kind: Annotated[_Text, Meta(description="Only these symbol kinds, such as function,method.")] | None = None
    path: Annotated[_Text, Meta(description="Only this file, folder or glob.")] | None = None
    limit: Annotated[int, Meta(description="Maximum number of results.", ge=1, le=RESULTS_MAX)] | None = None
    wait: Annotated[bool, Meta(description="Embed the whole tree first.")] = False

    @property
    def symbol_limit(self) -> int:
        return self.limit or RESULTS_DEFAULT

    @property
    def file_limit(self) -> int:
        return self.limit or FILES_DEFAULT

    def check(self) -> None:
        if self.language is not None and not find_languages(self.language):
            raise Invalid(f"unknown language {self.language[:100]!r}", f"choose from {', '.join(LANGUAGES)}")


class SearchCode(FilteredSearch, frozen=True, kw_only=True):
    """A search of any mode."""

    query: Annotated[_Text, Meta(description="A task, message, name or pattern: $X is one node, $$$ any number.")]
    mode: Annotated[SearchMode, Meta(description="Use 'similar' to find symbols like the one named.")] = "auto"

    def check(self) -> None:
        FilteredSearch.check(self)
        if self.query.isspace():
            raise Invalid("the query is blank", "pass words, a name or a pattern")

    def choose_mode(self) -> SearchMode:
        """Return the search mode, resolving `auto` from the query's syntax."""
        if self.mode != "auto":
            return self.mode
        if _LOOKS_LIKE_TREE_QUERY.match(self.query):
            return "tree-sitter"
        return "pattern" if _LOOKS_LIKE_PATTERN.search(self.query) else "fused"


class SearchSemantic(FilteredSearch, frozen=True, kw_only=True):
    """A combined full-text and semantic search."""

    query: Annotated[_Text, Meta(description="What the code does.")]


class FindSimilarCode(FilteredSearch, frozen=True, kw_only=True):
    """A search for symbols similar to a named one."""

    name: UnitName


class EmbedCode(TreeJob[EmbeddedTree], frozen=True, kw_only=True):
    """Embed every symbol in a tree that has no vector yet."""


class VectorSpace(Struct, frozen=True):
    """An embedding model and its dimension. Vectors are sent and stored as one signed byte per dimension."""

    model: str
    dimension: int

    @property
    def id(self) -> str:
        return f"{self.model}/{self.dimension}"


class TextBatch(CodeAnswer, frozen=True, kw_only=True):
    """The texts that have no vector yet, by key. `query_text` is the text to embed for a search's query."""

    vectors: VectorCoverage
    texts: dict[int, str]
    query_text: str | None = None


class ExchangeVectors(CodeQuestion[TextBatch], frozen=True, kw_only=True):
    """Store vectors, and get up to `limit` texts to embed next. With `search`, get only those most relevant to it."""

    space: VectorSpace
    vectors: dict[int, bytes] = {}
    limit: int = 0
    search: SearchCode | None = None


class RunCodeSearch(CodeQuestion[CodeHits], frozen=True, kw_only=True):
    """Run a search whose mode is already chosen. Without a `space`, no vectors are used."""

    deadline_factor: ClassVar[int] = 3

    search: SearchCode
    space: VectorSpace | None = None
    query_vector: bytes | None = None
    # True if the model splits the query into word fragments. The query's vector then only reorders full-text matches.
    needs_words: bool = False


def find_languages(name: str) -> set[str]:
    """Find the languages for a name or a file suffix. TypeScript includes TSX."""
    name = _LANGUAGE_ALIASES.get(name.lower(), name.lower())
    language = name if name in LANGUAGES else detect_language(f"file.{name}")
    if language is None:
        return set()
    return {language, "tsx"} if language == "typescript" else {language}
