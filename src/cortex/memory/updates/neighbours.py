"""Search for the nearest facts in one database, by vectors if they are reliable and otherwise by words."""

import heapq
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.memory.embed import model_files
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.index import full_text, shared_words, small_projects
from cortex.memory.projects import projects
from cortex.memory.updates import status, texts, weights, wording
from cortex.memory.updates.reading import HEADER, MAYBE_STATUS, STATUS
from cortex.memory.updates.tables import LINKABLE
from cortex.memory.updates.texts import ComparedText
from cortex.memory.updates.weights import WORDS
from cortex.settings.project_detection import USER

if TYPE_CHECKING:
    from cortex.memory.index.vector_index import VectorIndex


CANDIDATES_MAX = 16

_ROWS_SCANNED_MAX = 1_000
_ROWS_COMPARED_MAX = 40
_WORDS_MAX = 8
_UNSPACED_WORDS_MAX = 40
_FACTS_PER_WORD = 60
# Also search this many rows after the text's own row, since they may have an earlier date.
ROWS_AHEAD = 500


class Neighbour(NamedTuple):
    """A nearby text, with its cosine or word overlap."""

    text: ComparedText
    likeness: float


class FileReader:
    """Reads and caches one database's texts for one round. `model` is the embedder's name, or WORDS."""

    def __init__(self, tx: Tx, file: int, model: str, open_index: Callable[[], VectorIndex]) -> None:
        self.tx = tx
        self._file = file
        self._model = model
        self._open_index = open_index
        self._texts: dict[int, ComparedText | None] = {}

    def read_subjects(self, row_ids: Sequence[int]) -> list[ComparedText]:
        """Read the texts to judge, with their vectors. Also set the trait that follows from each text alone."""
        subjects = self._read(row_ids)
        if self._model != WORDS:
            is_english = self._model == model_files.ENGLISH.version
            # To the English model any two texts of another language look alike.
            judged = [text for text in subjects if not (text.codes or (is_english and text.wording.is_foreign))]
            texts.attach_vectors(self.tx, judged, self._model)
        for text in subjects:
            text.trait = _choose_trait(text)
        return subjects

    def find_neighbours(self, subjects: Sequence[ComparedText]) -> dict[ComparedText, list[Neighbour]]:
        by_project: dict[str, list[ComparedText]] = defaultdict(list)
        for text in subjects:
            if text.trait != STATUS and text.is_linked_at_all:
                by_project[text.project].append(text)
        neighbours: dict[ComparedText, list[Neighbour]] = {}
        for name, group in by_project.items():
            scope = _choose_scope(self.tx, name)
            if scope != ():
                neighbours |= self._find_by_meaning([text for text in group if text.codes], scope)
                neighbours |= {text: self._find_by_words(text, scope) for text in group if not text.codes}
        return neighbours

    def _find_by_meaning(
        self, group: list[ComparedText], scope: tuple[int, ...] | None
    ) -> dict[ComparedText, list[Neighbour]]:
        if not group:
            return {}
        from cortex.memory.updates import by_meaning  # loads NumPy

        numbers = scope or [int(str(number)) for (number,) in self.tx.execute("SELECT id FROM project")]
        last = max(text.row_id + ROWS_AHEAD if text.file == self._file else 1 << 62 for text in group)
        near = by_meaning.VectorFinder(self.tx, self._model, numbers, last, self._open_index()).find(group)
        floor = weights.LINKS[self._model].floor
        self._read([row_id for rows in near for row_id, cosine in rows if cosine >= floor])
        return {
            text: [
                Neighbour(other, cosine) for row_id, cosine in dict(rows).items() if (other := self._texts.get(row_id))
            ]
            for text, rows in zip(group, near, strict=True)
        }

    def _find_by_words(self, text: ComparedText, scope: tuple[int, ...] | None) -> list[Neighbour]:
        rows = _find_candidates(self.tx, text, scope, is_own_file=text.file == self._file)
        return [Neighbour(other, wording.measure_overlap(text.wording, other.wording)) for other in self._read(rows)]

    def _read(self, row_ids: Sequence[int]) -> list[ComparedText]:
        if missing := {row_id for row_id in row_ids if row_id not in self._texts}:
            self._texts |= dict.fromkeys(missing) | texts.read_texts(self.tx, self._file, missing)
        return [text for row_id in dict.fromkeys(row_ids) if (text := self._texts[row_id])]


def _choose_scope(tx: Tx, name: str) -> tuple[int, ...] | None:
    """Return the projects (None: all) that a project is compared with. An application's users are kept apart."""
    if name != USER:
        return projects.find_numbers(tx, (name,) if is_user_project(name) else (name, USER), EVERYWHERE)
    # A fact in `user` is recalled in every ordinary project.
    rows: list[Any] = tx.execute("SELECT id, name FROM project").fetchall()
    ordinary = [number for number, other in rows if not is_user_project(other)]
    if len(ordinary) == len(rows):
        return None
    has_linkable = f"SELECT 1 FROM revision AS r WHERE r.project_id = ? AND {LINKABLE}"
    return tuple(number for number in ordinary if query_value(tx, has_linkable, (number,)))


def _choose_trait(text: ComparedText) -> int | None:
    if status.is_status(text.content, text.type, text.key, None):
        return STATUS
    if not text.is_lesson and status.may_be_status(text.content, text.type, text.key):
        return MAYBE_STATUS
    return HEADER if text.trait == HEADER else None


# Search for a fact's neighbours without a model. Each word is looked up in a bounded number of facts.


def _find_candidates(tx: Tx, text: ComparedText, projects: tuple[int, ...] | None, *, is_own_file: bool) -> list[int]:
    """Return the rows that share the most words with a text. Rare words count more."""
    if projects and is_user_project(text.project) and (few := _list_if_few(tx, projects)) is not None:
        return few
    terms, parts = full_text.list_terms(text.wording.text)
    # Long words are usually rarer.
    words = [*(word for word in terms if not word.isdigit() and word not in wording.FILLERS), *parts]
    words.sort(key=lambda word: (-len(word), word))
    last = text.row_id + ROWS_AHEAD if is_own_file else shared_words.LAST_ROW
    del words[_UNSPACED_WORDS_MAX if parts else _WORDS_MAX :]
    weights = shared_words.weigh_rows(tx, words, projects, rows_per_word=_FACTS_PER_WORD, last=last)
    return heapq.nlargest(CANDIDATES_MAX, weights, key=weights.__getitem__)


def _list_if_few(tx: Tx, projects: tuple[int, ...]) -> list[int] | None:
    """Return all linkable rows of a small project. The index has the words of every user, so it would be slower."""
    if not small_projects.has_few_rows(tx, projects, _ROWS_SCANNED_MAX):
        return None
    sql = f"SELECT r.id FROM {small_projects.REVISIONS} WHERE {LINKABLE} LIMIT {_ROWS_COMPARED_MAX + 1}"
    rows: list[Any] = tx.execute(sql, small_projects.bind_projects(projects)).fetchall()
    return [row_id for (row_id,) in rows] if len(rows) <= _ROWS_COMPARED_MAX else None
