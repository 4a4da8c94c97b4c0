"""The file of questions for the `notes` suite, and the test of whether a text contains an answer."""

import json
import re
from pathlib import Path

import msgspec
from msgspec import Struct

from cortex.base import quoting, surrogates
from cortex.base.system import files
from cortex.bench import input_fields
from cortex.documents.formats import decoding
from cortex.errors import Invalid

QUESTIONS_MAX = 1_000
FILE_BYTES_MAX = 16 << 20
_ANSWER_LINES_MAX = 5

_FORMAT_HINT = 'write a JSON list or JSON Lines of objects such as {"prompt": "…", "file": "…", "answer": "…"}'


class NoteQuestion(Struct, frozen=True, forbid_unknown_fields=True):
    """A prompt sent from `folder`. It needs a note if it has an answer, and any one of several answers counts."""

    prompt: str
    folder: str | None = None
    file: str | None = None
    answer: str | list[str] | None = None
    comment: object = None

    def list_answers(self) -> list[str]:
        return [self.answer] if isinstance(self.answer, str) else self.answer or []

    def is_answered_by(self, text: str) -> bool:
        return any(_simplify(answer) in _simplify(text) for answer in self.list_answers())

    def locate_answers(self, text: str) -> list[int]:
        """Return the numbers of the lines on which an answer begins. It may go on over the next few."""
        lines = text.split("\n")

        def has_answer(start: int, end: int) -> bool:
            return self.is_answered_by("\n".join(lines[start:end]))

        ends = ((at, at + _ANSWER_LINES_MAX) for at in range(len(lines)))
        return [at + 1 for at, end in ends if has_answer(at, end) and not has_answer(at + 1, end)]


class QuestionFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The questions, and the commit whose notes they ask about."""

    questions: list[NoteQuestion]
    commit: str | None = None


def read_questions(path: Path) -> QuestionFile:
    """Read an object with `questions`, a list, or JSON Lines. Raises Invalid if the file is none of these."""
    try:
        match _parse_json_values(_read_text(path)):
            case [dict(document)] if "questions" in document or input_fields.find_misspelling(document, ["questions"]):
                parsed = input_fields.convert(document, QuestionFile, "the file")
            case [list(items)] | items:
                parsed = input_fields.convert({"questions": items}, QuestionFile, "the file")
    except (ValueError, RecursionError, msgspec.ValidationError) as error:
        raise Invalid(f"invalid questions in {path}: {error}", _FORMAT_HINT) from error
    if not parsed.questions:
        raise Invalid(f"{path} has no questions", _FORMAT_HINT)
    if len(parsed.questions) > QUESTIONS_MAX:
        raise Invalid(f"{path} has more than {QUESTIONS_MAX:,} questions", "split the file, and add up the counts")
    return parsed


def check_questions(questions: list[NoteQuestion], clone: Path) -> None:
    """Raise Invalid for the first question that cannot be scored fairly in the checked-out clone."""
    for number, question in enumerate(questions, 1):
        if fault := _find_text_fault(question) or _find_path_fault(question, clone):
            raise Invalid(
                f"invalid question {number} ({quoting.quote(question.prompt, 60)}): {fault}",
                "correct or remove it; paths are relative to the repository's root, and only committed files count",
            )


def _find_text_fault(question: NoteQuestion) -> str | None:
    if not question.prompt.strip():
        return "the prompt is empty"
    if question.answer == [] or not all(map(_simplify, question.list_answers())):
        return "the answer is empty"
    if question.is_answered_by(question.prompt):
        return "the answer is in the prompt"
    return None


def _find_path_fault(question: NoteQuestion, clone: Path) -> str | None:
    for kind, name, exists in (("folder", question.folder, Path.is_dir), ("file", question.file, Path.is_file)):
        try:
            if name and not (exists(clone / name) and (clone / name).resolve().is_relative_to(clone)):
                return f"the {kind} {name!r} is not in the repository"
        except OSError as error:
            return f"cannot open the {kind} {name!r} ({error.strerror})"
    if question.file:
        note = _simplify(_read_text(clone / question.file, errors="replace"))
        for answer in question.list_answers():
            if _simplify(answer) not in note:
                return f"the answer {answer!r} is not in {question.file}"
    return None


def _read_text(path: Path, errors: str = "strict") -> str:
    try:
        with path.open("rb") as file:
            data = files.read_up_to(file, FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}", "check the path") from error
    if len(data) > FILE_BYTES_MAX:
        raise Invalid(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB", "use a smaller file")
    return data.decode(decoding.find_unicode_codec(data) or decoding.UTF8, errors).removeprefix("\ufeff")


def _parse_json_values(text: str) -> list[object]:
    """Parse consecutive JSON values. An error gives its line in the complete text."""
    text = surrogates.replace_lone_surrogates(text)
    values: list[object] = []
    end = 0
    while len(values) <= QUESTIONS_MAX and (start := re.compile(r"\S").search(text, end)):
        value, end = json.JSONDecoder().raw_decode(text, start.start())
        values.append(value)
    return values


def _simplify(text: str) -> str:
    """Remove what may differ between a note and its quotation: case, Markdown emphasis, escapes and line breaks."""
    unescaped = re.sub(r"\\[nt]", " ", text.lower()).replace("&lt;", "<")
    return " ".join(re.sub(r"[`*\\]", "", unescaped).split())
