"""The format of LongMemEval: each question comes with its own history of user/assistant sessions, its haystack.

The published files have up to several gigabytes, so they are read one question at a time.
"""

import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import times
from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, is_readable, quote_name, to_text
from cortex.documents.formats import files
from cortex.documents.formats.items import Skip
from cortex.documents.formats.records import json_records
from cortex.errors import Invalid

FORM = "LongMemEval"
_ABSTENTION = "_abs"

_OWN_KEY = re.compile(rb'"(?:haystack_(?:sessions|session_ids|dates)|answer_session_ids)"\s*:')
_DATE = re.compile(r"([12][0-9]{3})[/-]([0-9]{1,2})[/-]([0-9]{1,2})(?: \(\w+\))?(?:[ T]([0-9]{1,2}):([0-9]{2}).*)?")
# Ask a question at least this long after its last session, because search hides future-dated facts.
_ASKED_AFTER_SECONDS = 120
# A pooled history takes no more sessions once it has this many turns. That is twice a haystack of LongMemEval_S.
_POOLED_TURNS = 1_000


class _HaystackTurn(Struct):
    role: Annotated[str, Meta(min_length=1)]
    content: str
    has_answer: bool | None = None


class _Instance(Struct):
    question_id: str | int
    question: str
    haystack_sessions: list[list[_HaystackTurn]]
    haystack_session_ids: list[str | int]
    answer_session_ids: list[str | int]
    haystack_dates: list[str] | None = None
    question_date: str | None = None
    question_type: str | None = None
    answer: Any = None


def has_format(path: Path) -> bool:
    if not path.is_file():
        return False
    files.check_size(path)
    return _OWN_KEY.search(files.read_head(path)) is not None


def read_haystacks(path: Path) -> Iterator[Collection]:
    """Yield a collection for each question. A skipped question's collection is empty and records the reason.

    Raises Invalid with the location and cause on reaching malformed data.
    """
    for number, record in enumerate(json_records.read_values(path, "utf-8"), 1):
        intake = Intake(path.name)
        if isinstance(record, Skip):
            raise intake.make_error(record.where, record.reason.partition("; the rest")[0])
        _add_instance(intake, f"question {number}", record.value)
        yield Collection(
            name=path.name,
            form=FORM,
            documents=list(intake.documents.values()) if intake.questions else [],
            questions=intake.questions,
            left_out=intake.left_out,
        )


def pool_answer_sessions(path: Path) -> Collection:
    """Join the answer sessions of many questions into each part, so that the questions share the cost of embedding."""
    intake = Intake(path.name)
    parts: list[set[str]] = [set()]
    threads: dict[str | None, str] = {}
    for haystack in read_haystacks(path):
        for question in haystack.questions:
            turns = {turn.id: turn for turn in haystack.documents if turn.session in question.sessions}
            if len(parts[-1]) >= _POOLED_TURNS:
                parts.append(set())
            number = next((number for number, ids in enumerate(parts) if ids.issuperset(turns)), len(parts) - 1)
            part = f"user-{number + 1}"
            for turn in turns.values():
                if turn.id not in parts[number]:
                    thread = threads.setdefault(turn.session, f"session-{len(threads) + 1}")
                    intake.add(question.id, structs.replace(turn, part=part, thread=thread))
            parts[number].update(turns)
            intake.add_question(question.id, structs.replace(question, part=part))
    return intake.build_collection(FORM)


def _add_instance(intake: Intake, where: str, value: Any) -> None:
    intake.check_spelling(where, value, *_Instance.__struct_fields__)
    try:
        # Re-encoding detects text that was not valid UTF-8 in the file.
        instance = msgspec.json.decode(msgspec.json.encode(value), type=_Instance)
    except UnicodeEncodeError:
        raise intake.make_error(where, "a text is not valid UTF-8") from None
    except msgspec.ValidationError as error:
        raise intake.make_error(where, f"invalid {FORM} question: {error}") from None
    where = f"{where} ({quote_name(str(instance.question_id))})"
    if _ABSTENTION in str(instance.question_id):
        intake.leave_out("abstention questions")
        return
    if not is_readable(instance.question):
        raise intake.make_error(where, "`question` is empty")
    sessions = list(dict.fromkeys(map(str, instance.answer_session_ids)))
    if missing := set(sessions).difference(map(str, instance.haystack_session_ids)):
        raise intake.make_error(where, f"answer session {quote_name(min(missing))} is not in `haystack_session_ids`")
    if not sessions:
        intake.leave_out("questions without evidence")
        return
    evidence = _add_sessions(intake, where, instance)
    intake.questions.append(
        Question(
            str(instance.question_id),
            instance.question,
            dict.fromkeys(evidence, 1.0),
            category=instance.question_type,
            sessions=sessions,
            asked_at=_choose_time(intake, where, instance),
            answer=to_text(instance.answer) or "",
        )
    )


def _add_sessions(intake: Intake, where: str, instance: _Instance) -> list[str]:
    """Add every turn as a document, and return the ids of those with `has_answer`."""
    sessions = instance.haystack_sessions
    ids = instance.haystack_session_ids
    dates = instance.haystack_dates
    for key, values in (("haystack_session_ids", ids), ("haystack_dates", dates)):
        if values is not None and len(values) != len(sessions):
            raise intake.make_error(
                where, f"`{key}` has {len(values)} entries, but `haystack_sessions` has {len(sessions)}"
            )
    evidence = []
    for index, (session, turns) in enumerate(zip(map(str, ids), sessions, strict=True)):
        place = f"{where}, session {index + 1}"
        date = _read_date(intake, place, dates[index]) if dates else None
        for seq, turn in enumerate(turns):
            name = f"{session}_{seq + 1}"
            if ("data", name) in intake.documents:
                # Published haystacks repeat some sessions with a different date.
                name = f"{name} (session {index + 1})"
            text = f"{turn.role}: {turn.content.strip()}" if is_readable(turn.content) else ""
            # Do not name the thread after the session: the ids of the relevant sessions contain the word "answer".
            document = Document(name, text, thread=f"session-{index + 1}", seq=seq, date=date, session=session)
            intake.add(f"{place}, turn {seq + 1}", document)
            if turn.has_answer and text:
                evidence.append(name)
    return evidence


def _choose_time(intake: Intake, where: str, instance: _Instance) -> str | None:
    """Return the reference time for phrases like "last week": `question_date`, unless a session is later."""
    dates = [document.date for document in intake.documents.values() if document.date]
    asked_at = _read_date(intake, where, instance.question_date) if instance.question_date else None
    if not dates:
        return asked_at
    return max(asked_at or times.now(), times.add_seconds(max(dates), seconds=_ASKED_AFTER_SECONDS))


def _read_date(intake: Intake, where: str, text: str) -> str:
    """Read a date as local time, which is also how search reads the dates in a query."""
    error = intake.make_error(where, f"invalid date {quote_name(text)}, expected one like '2023/05/20 (Sat) 02:21'")
    match = _DATE.fullmatch(text.strip())
    if match is None:
        raise error
    year, month, day, hour, minute = (int(part or 0) for part in match.groups())
    try:
        return times.to_stored(datetime(year, month, day, hour, minute).astimezone())
    except ValueError, OverflowError, OSError, Invalid:
        raise error from None
