"""The data for retrieval benchmarks: documents, and questions labelled with their relevant documents."""

from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import Struct

from cortex.base import limits
from cortex.bench import input_fields
from cortex.errors import Invalid

BENCH_QUESTIONS_MAX = 100_000


class Document(Struct, frozen=True):
    """A text to retrieve. `part` is a separately searched group of documents, such as one conversation."""

    id: str
    text: str
    part: str = "data"
    thread: str | None = None
    seq: int | None = None
    date: str | None = None
    session: str | None = None


class Question(Struct, frozen=True):
    """A question and its relevant documents, each with a relevance score.

    `without` names a document to exclude from the hits because it is the question itself. `sessions` are the sessions
    that answer the question, if the data names them. `asked_at` is the current time during its search.
    """

    id: str
    text: str
    relevant: dict[str, float]
    part: str = "data"
    category: int | str | None = None
    without: str | None = None
    sessions: list[str] = []
    asked_at: str | None = None
    answer: str = ""


class Collection(Struct, frozen=True, kw_only=True):
    """One dataset of documents and questions. `left_out` counts the skipped items by reason."""

    name: str
    form: str
    documents: list[Document]
    questions: list[Question]
    left_out: dict[str, int] = {}


class Intake:
    """A collector that validates documents and questions while a dataset is read."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.documents: dict[tuple[str, str], Document] = {}
        self.questions: list[Question] = []
        self.left_out: dict[str, int] = {}

    def add(self, where: str, document: Document) -> None:
        """Add a document, skipping it if it has no text. Raises Invalid for a duplicate id."""
        if not is_readable(document.text):
            self.leave_out("documents without text")
            return
        size = len(document.text.encode())
        if size > limits.CONTENT_BYTES_MAX:
            raise self.make_error(where, f"the text is too long: {size} bytes (limit {limits.CONTENT_BYTES_MAX})")
        if len(self.documents) >= limits.BENCH_FACTS_MAX:
            raise self.make_error(where, f"too many texts (limit {limits.BENCH_FACTS_MAX})")
        if (document.part, document.id) in self.documents:
            raise self.make_error(where, f"duplicate id {quote_name(document.id)}")
        self.documents[document.part, document.id] = document

    def add_question(self, where: str, question: Question) -> None:
        """Add a question, dropping any relevant documents that do not exist. Skip the question if none remain."""
        if not is_readable(question.text):
            raise self.make_error(where, "the question has no text")
        if len(self.questions) >= BENCH_QUESTIONS_MAX:
            raise self.make_error(where, f"too many questions (limit {BENCH_QUESTIONS_MAX})")
        known = {name: worth for name, worth in question.relevant.items() if (question.part, name) in self.documents}
        if not known:
            self.leave_out("questions without evidence")
            return
        self.questions.append(msgspec.structs.replace(question, relevant=known))

    def leave_out(self, what: str) -> None:
        self.left_out[what] = self.left_out.get(what, 0) + 1

    def make_error(self, where: str, what: str) -> Invalid:
        return Invalid(f"{self.source}: {where}: {what}", "docs/reference/accuracy.md describes the supported formats")

    def check_spelling(self, where: str, value: object, *known: str) -> None:
        if fault := input_fields.find_misspelling(value, known):
            raise self.make_error(where, fault)

    def build_collection(self, form: str) -> Collection:
        """Return the collected data. Raises Invalid if it has no usable question."""
        if not self.questions:
            raise self.make_error("whole dataset", f"no question has a relevant document (read as {form})")
        documents, questions = self._merge_duplicates()
        return Collection(name=self.source, form=form, documents=documents, questions=questions, left_out=self.left_out)

    def _merge_duplicates(self) -> tuple[list[Document], list[Question]]:
        """Merge documents that differ only in id, as Cortex does when it stores them. The first id is used."""
        first: dict[Any, str] = {}
        names: dict[tuple[str, str], str] = {}
        for document in self.documents.values():
            same = (document.part, document.text, document.thread, document.seq)
            names[document.part, document.id] = first.setdefault(same, document.id)
        repeated = len(names) - len(first)
        if not repeated:
            return list(self.documents.values()), self.questions
        self.left_out["documents repeated"] = repeated
        unique = [one for one in self.documents.values() if names[one.part, one.id] == one.id]
        return unique, [self._remap_relevant(question, names) for question in self.questions]

    def _remap_relevant(self, question: Question, names: dict[tuple[str, str], str]) -> Question:
        relevant: dict[str, float] = {}
        for name, score in question.relevant.items():
            merged_id = names[question.part, name]
            relevant[merged_id] = max(score, relevant.get(merged_id, 0.0))
        return msgspec.structs.replace(question, relevant=relevant)


def is_readable(text: str) -> bool:
    return any(char.isprintable() and not char.isspace() for char in text)


def quote_name(text: str) -> str:
    return repr(text if len(text) <= 60 else f"{text[:59]}…")


def to_text(found: Any) -> str | None:
    """Return a string or number as text, otherwise None. Some files write ids as numbers."""
    if isinstance(found, str):
        return found
    return str(found) if isinstance(found, int | float) and not isinstance(found, bool) else None


def decode_json(data: bytes) -> Any:
    """Decode a JSON value. Raises ValueError with the reason."""
    try:
        return msgspec.json.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ValueError(f"invalid JSON ({error})") from None
    except RecursionError:
        raise ValueError("JSON nested too deeply") from None


def split_into_batches(documents: list[Document]) -> Iterator[list[Document]]:
    batch: list[Document] = []
    size = 0
    for document in documents:
        document_bytes = len(document.text.encode())
        if batch and (len(batch) >= limits.BATCH_FACTS_MAX or size + document_bytes > limits.BATCH_BYTES_MAX // 2):
            yield batch
            batch = []
            size = 0
        batch.append(document)
        size += document_bytes
    if batch:
        yield batch
