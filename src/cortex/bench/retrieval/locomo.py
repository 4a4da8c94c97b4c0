"""The LoCoMo JSON format: multi-session conversations, and questions labelled with the turns that answer them.

A sample has `conversation` (lists of turns under `session_1`, `session_2`, ...) and `qa`. A turn has `speaker`, `text`,
`dia_id` and sometimes a picture caption. Evidence in real files is sometimes malformed, such as `D8:6; D9:17` in one
string, `D:11:26` or `D30:05`. Anything that identifies a turn is used, and the rest is ignored.
"""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

from cortex.base import times
from cortex.bench.retrieval.collection import Collection, Document, Intake, Question, to_text
from cortex.memory.search.calendar_words import MONTH_NUMBERS

FORM = "LoCoMo"
# The category of questions that have no answer in the conversation.
_ADVERSARIAL = 5

_SESSION = re.compile(r"session_([0-9]{1,6})")
_TURN = re.compile(r"[Dd]:?([0-9]{1,9}):([0-9]{1,9})")
_DAY = re.compile(r"([0-9]{1,2}) (\w{3,10}),? ([12][0-9]{3})")
_PARTS = re.compile(r"[\s;,]+")


def is_sample(value: Any) -> bool:
    return isinstance(value, dict) and isinstance(value.get("conversation"), dict)


def name_part(number: int) -> str:
    return f"conversation-{number}"


def read(source: str, samples: list[Any]) -> Collection:
    intake = Intake(source)
    for number, sample in enumerate(samples, 1):
        where = f"sample {number}"
        if not is_sample(sample):
            raise intake.make_error(where, "expected an object with `conversation` and `qa`")
        part = name_part(number)
        _add_turns(intake, where, part, sample["conversation"])
        _add_questions(intake, where, part, sample)
    return intake.build_collection(FORM)


def _add_turns(intake: Intake, where: str, part: str, conversation: dict[str, Any]) -> None:
    for number, name in _list_sessions(conversation):
        turns = conversation[name]
        if not isinstance(turns, list):
            raise intake.make_error(f"{where}, {name}", "expected a list of turns")
        date = _read_date(conversation.get(f"{name}_date_time"))
        for seq, turn in enumerate(turns):
            place = f"{where}, {name}, turn {seq + 1}"
            if not isinstance(turn, dict):
                raise intake.make_error(place, "expected an object")
            intake.check_spelling(place, turn, "speaker", "dia_id", "text", "blip_caption")
            text = _format_turn(turn)
            if text is None:
                intake.leave_out("documents without text")
                continue
            dia_id = to_text(turn.get("dia_id"))
            turn_id = _normalize_turn_id(dia_id) if dia_id else f"D{number}:{seq + 1}"
            if (part, turn_id) in intake.documents:
                turn_id = f"{turn_id} ({place})"  # Evidence refers to the first turn with this id.
            intake.add(place, Document(turn_id, text, part, thread=name, seq=seq, date=date))


def _read_date(value: Any) -> str | None:
    """Parse a session's day from text like `6:40 pm on 3 February, 2026`.

    Return None for a future date, because search would hide those turns.
    """
    match = _DAY.search(value) if isinstance(value, str) else None
    if match is None:
        return None
    try:
        day = datetime(int(match[3]), MONTH_NUMBERS[match[2].lower()], int(match[1]), tzinfo=UTC)
    except KeyError, ValueError:
        return None
    return times.to_stored(day) if day < datetime.now(UTC) else None


def _list_sessions(conversation: dict[str, Any]) -> list[tuple[int, str]]:
    numbered = ((match[1], name) for name in conversation if (match := _SESSION.fullmatch(name)))
    return sorted((int(number), name) for number, name in numbered)


def _format_turn(turn: dict[str, Any]) -> str | None:
    text = turn.get("text")
    caption = turn.get("blip_caption")
    words = [text.strip()] if isinstance(text, str) and text.strip() else []
    if isinstance(caption, str) and caption.strip():
        words.append(f"[picture: {caption.strip()}]")
    speaker = to_text(turn.get("speaker"))
    return ": ".join([*([speaker] if speaker else []), " ".join(words)]) if words else None


def _add_questions(intake: Intake, where: str, part: str, sample: dict[str, Any]) -> None:
    intake.check_spelling(where, sample, "qa")
    entries = sample.get("qa", [])
    if not isinstance(entries, list):
        raise intake.make_error(f"{where}, qa", "expected a list of questions")
    for number, entry in enumerate(entries, 1):
        place = f"{where}, question {number}"
        intake.check_spelling(place, entry, "question", "answer", "evidence", "category")
        text = to_text(entry.get("question")) if isinstance(entry, dict) else None
        if text is None:
            raise intake.make_error(place, "expected an object with `question`")
        category = _parse_category(entry.get("category"))
        if category == _ADVERSARIAL:
            intake.leave_out(f"questions of category {_ADVERSARIAL}")
            continue
        turns = {name: 1.0 for name in _parse_evidence(entry.get("evidence")) if (part, name) in intake.documents}
        answer = to_text(entry.get("answer")) or ""
        intake.add_question(place, Question(f"{part}/{number}", text, turns, part, category, answer=answer))


def _parse_category(value: Any) -> int | None:
    text = to_text(value)
    return int(text) if text is not None and text.isascii() and text.isdigit() and len(text) < 10 else None


def _parse_evidence(value: Any) -> Iterator[str]:
    for item in value if isinstance(value, list) else [value]:
        text = to_text(item)
        if text is None:
            continue
        yield text
        matches = _TURN.findall(text)
        yield from (f"D{int(session)}:{int(turn)}" for session, turn in matches)
        if not matches:
            yield from filter(None, _PARTS.split(text))


def _normalize_turn_id(name: str) -> str:
    """Remove leading zeros from a turn id, to match the normalized evidence."""
    match = _TURN.fullmatch(name.strip())
    return f"D{int(match[1])}:{int(match[2])}" if match else name.strip()
