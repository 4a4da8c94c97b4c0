"""The JSONL format: lines of `{"query": ..., "relevant": ...}`, and optionally of `{"id": ..., "text": ...}`.

`relevant` is a string or a list of strings. If the file has `text` lines, they are the documents, and `relevant` gives
their ids or their exact text. Otherwise the documents are all the `relevant` strings in the file. `content` is accepted
for `text`, so that a Cortex export works as input. Other keys are ignored, unless they look misspelt.
"""

from collections.abc import Iterable
from typing import Any

from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, is_readable, quote_name, to_text

FORM = "JSONL"


def read(source: str, objects: Iterable[tuple[str, Any]]) -> Collection:
    """Build a collection from `objects`, which are (location, parsed line) pairs."""
    intake = Intake(source)
    questions: list[tuple[str, str, list[str]]] = []
    ids: dict[str, str] = {}
    for where, value in objects:
        intake.check_spelling(where, value, "query", "relevant", "id", "text")
        if isinstance(value, dict) and "query" in value:
            questions.append((where, *_parse_question(intake, where, value)))
        elif isinstance(value, dict) and ("text" in value or "content" in value):
            _add_document(intake, where, value, ids)
        else:
            raise intake.make_error(where, 'expected {"query", "relevant"} or {"id", "text"}')
    has_documents = bool(intake.documents)
    for number, (where, query, relevant) in enumerate(questions, 1):
        scores = {_resolve_document(intake, where, name, ids, has_documents=has_documents): 1.0 for name in relevant}
        intake.add_question(where, Question(str(number), query, scores))
    return intake.build_collection(FORM)


def _parse_question(intake: Intake, where: str, value: dict[str, Any]) -> tuple[str, list[str]]:
    query = value["query"]
    relevant = value.get("relevant")
    names = relevant if isinstance(relevant, list) else [relevant]
    texts = [text for text in map(to_text, names) if text is not None]
    if not isinstance(query, str) or not is_readable(query):
        raise intake.make_error(where, "`query` must be a non-empty string")
    if len(texts) != len(names):
        raise intake.make_error(where, "`relevant` must be a string or a list of strings")
    return query, texts


def _add_document(intake: Intake, where: str, value: dict[str, Any], ids: dict[str, str]) -> None:
    text = value.get("text", value.get("content"))
    document_id = to_text(value.get("id")) if "id" in value else where
    if not isinstance(text, str) or not document_id:
        raise intake.make_error(where, "`text` and `id` must be strings")
    intake.add(where, Document(document_id, text))
    ids.setdefault(text, document_id)


def _resolve_document(intake: Intake, where: str, name: str, ids: dict[str, str], *, has_documents: bool) -> str:
    """Return the id of the document whose id or text is `name`. If the file lists no documents, create one."""
    if ("data", name) in intake.documents and has_documents:
        return name
    if name in ids:
        return ids[name]
    if has_documents:
        raise intake.make_error(
            where, f"`relevant` refers to {quote_name(name)}, which matches no id or text in the file"
        )
    document_id = f"text {len(ids) + 1}"
    intake.add(where, Document(document_id, name))
    ids[name] = document_id
    return document_id
