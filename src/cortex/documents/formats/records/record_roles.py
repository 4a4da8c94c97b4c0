"""The columns that qualify a record's text: whose record it is, its status, and the details that give it meaning."""

import re
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from cortex.base.sensitive import credentials
from cortex.documents.formats.records import columns

# Of a record that has a title and a description, at most this many other columns are added to the text.
IMPORT_DETAILS_MAX = 12

_NAMES = {
    # The person whom a record is about, best match first.
    "person": (
        "actorid userid username person personid speakername benutzer nutzer utilisateur usuario usuário пользователь "
        "用户"
    ),
    # The person who wrote it. Without a title, a record is this person's statement.
    "author": (
        "user author authorname authorid createdby creator reporter actor sender verfasser auteur autore "
        "autor автор 作者"  # codespell:ignore
    ),
    "label": (
        "status state issuestatus taskstatus stage listname resolution statereason zustand statut état etat estado "
        "stato статус состояние 状态 狀態 ステータス 状態 상태 "
        "project projectname projekt projet proyecto workspace namespace "  # codespell:ignore
        "customer customerid assignee assignedto owner"
    ),
    # The agent or run that a memory belongs to. It is used if the memory names no person.
    "scope": "agentid agent runid",
    "flag": (
        "closed isclosed done isdone completed iscompleted complete resolved isresolved fixed cancelled canceled "
        "checked finished duecomplete archived isarchived wontfix obsolete deprecated erledigt terminé hecho 完了 完成"
    ),
    "ended": "closedat completedat resolvedat canceledat cancelledat archivedat mergedat doneat",
    "description": "description desc details beschreibung descripción descrição descrizione",
    "remark": (
        "note notes notiz notizen nota notas notitie notatka заметка 笔记 メモ 메모 comment comments remark remarks "
        "bemerkung kommentar remarque commentaire 备注 備考"
    ),
}
_ROLES = {name: (role, rank) for role, names in _NAMES.items() for rank, name in enumerate(names.split())}
# The columns that explain a record's text.
_EXPLANATIONS = frozenset({
    "rationale", "reason", "reasons", "reasoning", "why", "justification", "motivation", "explanation", "context",
    "consequences", "alternatives", "alternativesconsidered", "tradeoffs", "rootcause", "workaround", "solution",
    "begründung", "grund", "motivo", "justificación", "обоснование", "причина", "理由", "原因", "이유",
})  # fmt: skip
# The keys under which a nested object, such as a Jira status or a GitHub user, has its name.
_NAME_KEYS = ("name", "login", "displayName", "username", "user_id", "title", "value", "status", "email", "id")
_LABELS = {"agentid": "agent", "runid": "run", "userid": "user", "statereason": "reason", "listname": "list"}
_TRUE = frozenset({"true", "yes", "y", "1", "x", "✓", "✔", "ja", "wahr", "oui", "vrai", "sí", "si", "да", "是"})
_FALSE = frozenset({"false", "no", "n", "0", "nein", "falsch", "non", "faux", "нет", "否"})
_NO_VALUE = frozenset({"", "null", "none", "n/a", "#n/a", "nan", "\\n", "-"})
# Memory programs store everything under such a name if they have only one user.
_NOBODY = frozenset({"default", "default_user", "default-user", "user", "anonymous", "unknown"})
_UUID = re.compile(r"(?i)[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}")
_DATE = re.compile(r"(?!000[01])\d{1,4}[-./]\w{1,3}[-./]\d")
_HASH_OR_LINK = re.compile(r"(?i)[0-9a-f-]{20,}|https?://\S+")
_OPAQUE = re.compile(rf"{_HASH_OR_LINK.pattern}|\W*")
_OPAQUE_ID = re.compile(r"(?=(?:\D*+\d++){3})(?=.*[a-z])(?=.*[A-Z])[\w=]{16,200}")
_WORDS = re.compile(r"^\D+$|\b[^\W\d]{4}[^\W\d]*+ ")
_BOOKKEEPING = re.compile(
    r"created|updated|modified|edited|lastactivity|lastviewed|^(?:pos|position|sortorder|rank|idshort|shortlink|self"
    r"|etag|hash|compactionlevel|originalsize|score|embedding|vector|section|unnamed\d*)$"
)
_SECRET_NAME = re.compile(r"(?:passw(?:or[dt]|d)|passphrase|kennwort|pwd|secret|token|apikey|credentials?|^pin|^pass)$")
_LABEL_CHARS_MAX = 200
# A status follows a text of at most this length. It precedes a longer one, which a briefing may cut.
_SHORT_CHARS = 200


class _Columns(NamedTuple):
    """The columns of each role, and the `others`, which have no role and match no field."""

    by_role: dict[str, list[str]]
    others: list[str]


class Qualifiers(NamedTuple):
    """The person whom a record is about, the labels to show next to its title, and the columns that they come from."""

    person: str | None
    labels: list[str]
    names: list[str]

    def add_to(self, title: str, text: str) -> str:
        """Join a record's title and text, with its person and labels."""
        labels = f"({'; '.join(self.labels)})" if self.labels else ""
        if title and text.startswith(title) and not text[len(title) : len(title) + 1].isalnum():
            title = ""
        if title and text:
            text = f"{title} {labels}: {text}" if labels else f"{title}: {text}"
        else:
            text = text or title
            if labels:
                text = f"{text} {labels}" if len(text) <= _SHORT_CHARS and "\n" not in text else f"{labels} {text}"
        return f"{self.person}: {text}" if self.person else text


UNQUALIFIED = Qualifiers(None, [], [])


@lru_cache(64)
def _sort_columns(names: tuple[str, ...], options: tuple[str, ...]) -> _Columns:
    chosen = {columns.find_column(names, column): field for field, column in columns.parse_choices(options)}
    by_role: dict[str, list[str]] = {role: [] for role in _NAMES}
    for name, field in chosen.items():
        if name is not None and field in {"person", "status"}:
            by_role["person" if field == "person" else "label"].append(name)
    found = {name: _ROLES[plain] for name in names if (plain := columns.normalize_name(name)) in _ROLES}
    for name in sorted(found.keys() - chosen.keys(), key=lambda name: (found[name], name)):
        by_role[found[name][0]].append(name)
    used = {name for field in columns.match_columns(names, options).values() for name in field}
    others = [name for name in names if name not in found and name not in used and name not in chosen]
    by_role = {role: some for role, some in by_role.items() if some}
    return _Columns(by_role, [name for name in others if not _BOOKKEEPING.search(columns.normalize_name(name))])


def has_qualifiers(names: tuple[str, ...], options: tuple[str, ...]) -> bool:
    roles = _sort_columns(names, options).by_role.keys() - {"description", "remark"}
    return bool(roles or list_explanations(names, options))


@lru_cache(64)
def list_explanations(names: tuple[str, ...], options: tuple[str, ...]) -> list[str]:
    return [name for name in _sort_columns(names, options).others if columns.normalize_name(name) in _EXPLANATIONS]


def read_explanations(values: Mapping[str, Any], options: tuple[str, ...]) -> dict[str, str]:
    """Return the text of each filled column that explains a record, such as its rationale."""
    names = list_explanations(tuple(values), options)
    return {name: _format_text(values[name]) for name in names if _is_detail(values[name])}


def read_qualifiers(values: Mapping[str, Any], options: tuple[str, ...] = (), *, is_titled: bool = False) -> Qualifiers:
    by_role = _sort_columns(tuple(values), options).by_role
    if not by_role:
        return UNQUALIFIED
    texts = {
        name: text
        for role in ("label", "person", "author", "scope")
        for name in by_role.get(role, ())
        if (text := format_value(values[name])) and (role == "label" or text.lower() not in _NOBODY)
    }
    names = list(texts)
    owners = (name for role in ("person", "author", "scope")[: 1 if is_titled else 3] for name in by_role.get(role, ()))
    owner = next((name for name in owners if name in texts), None)
    person = texts.pop(owner) if owner else None
    labels = [f"{_name_label(name)}: {text}" for name, text in texts.items() if text != person]
    if owner in by_role.get("scope", ()):
        person = f"{_name_label(str(owner))} {person}"
    for role in ("flag",) if any(map(_is_status, texts)) else ("flag", "ended"):
        for name in by_role.get(role, ()):
            word = _describe_flag(name, values[name], is_time=role == "ended")
            if word and word not in " ".join(labels).lower():
                labels.insert(0, word)
                names.append(name)
    return Qualifiers(person, labels, names)


def describe_record(
    values: Mapping[str, Any], options: tuple[str, ...], *, is_titled: bool, hidden: Iterable[str | None]
) -> tuple[str, list[str]] | None:
    """Build the text of a record whose text column is only a description or a remark. Also return the columns used.

    Return None if that column is all there is to say. The `hidden` columns stay out of the text.
    """
    by_role, others = _sort_columns(tuple(values), options)
    names = list(values)
    descriptions, remarks = (
        [name for name in by_role.get(role, ()) if isinstance(values[name], str | list) and _format_text(values[name])]
        for role in ("description", "remark")
    )
    details = [name for name in others if name not in hidden and _is_detail(values[name])]
    if details[:1] == ["column 1"] and str(values["column 1"]).isdecimal():  # pandas writes row numbers there
        del details[0]
    if not (is_titled or "description" in by_role):
        notes = [name for name in by_role.get("remark", ()) if columns.is_note_key(name)]
        # A table that begins with its notes is a list of notes, and the other columns only classify them.
        if "remark" not in by_role or (notes and all(names.index(name) > names.index(notes[0]) for name in details)):
            return None
    if is_titled and descriptions:
        details = details[:IMPORT_DETAILS_MAX]
    if not (details or descriptions) and len(remarks) < 2:
        return None
    parts = [_format_text(values[name]) for name in descriptions]
    parts += [f"{name}: {_format_text(values[name])}" for name in (*details, *remarks)]
    return ("\n" if any("\n" in part for part in parts) else "; ").join(parts), [*descriptions, *details, *remarks]


def flatten_cells(values: Mapping[str, Any]) -> dict[tuple[str, ...], Any]:
    """Map the path of each filled cell to its value, the shortest paths first. List items are numbered from 1."""
    cells = {}
    pending: deque[tuple[tuple[str, ...], Any]] = deque(((name,), value) for name, value in values.items())
    while pending:
        path, value = pending.popleft()
        if _is_nested(value):
            children = value.items() if isinstance(value, dict) else enumerate(value, start=1)
            pending += (((*path, str(name)), child) for name, child in children)
        elif value not in (None, "", []):
            cells[path] = value
    return cells


def list_other_cells(values: Mapping[str, Any]) -> dict[str, str]:
    """Return a line for each cell that may add to a record's meaning, by its column or a path such as `car.make`."""
    lines = {}
    for path, value in flatten_cells(values).items():
        *parents, name = path
        if any(_SECRET_NAME.search(columns.normalize_name(parent)) for parent in parents):
            continue
        if _is_meaningful(name, value, is_nested=bool(parents)) and (line := format_cell(name, value)):
            lines[".".join(path)] = ".".join((*parents, line))
    return lines


def format_cell(name: str, value: Any) -> str:
    """Return a cell as a line of a fact's text, or "" if it is nested or may be a secret.

    Such a cell stays in `meta`, which has its own check for secrets and allows random ids.
    """
    if _is_nested(value) or _SECRET_NAME.search(columns.normalize_name(name)):
        return ""
    line = f"{name}: {str(value).lower() if isinstance(value, bool) else _format_text(value)}"
    return "" if credentials.find(line) else line


def _is_nested(value: Any) -> bool:
    return any(isinstance(part, dict | list) for part in (value if isinstance(value, list) else [value]))


def _is_meaningful(name: str, value: Any, *, is_nested: bool) -> bool:
    plain = columns.normalize_name(name)
    text = _format_text(value)
    if not is_nested and plain in _ROLES and _ROLES[plain][0] not in {"description", "remark"}:
        return False  # `read_qualifiers` shows it if it is set
    if _BOOKKEEPING.search(plain) or name == "column 1":
        # A "Position" or a "Section" in words is the row's subject.
        return _WORDS.search(text) is not None and text.lower() not in _NO_VALUE
    return text.lower() not in _NO_VALUE and not (_OPAQUE_ID.fullmatch(text) or _HASH_OR_LINK.fullmatch(text))


def has_own_text(names: Sequence[str]) -> bool:
    """Check whether one of a record's content columns is more than a description or a remark."""
    return any(_ROLES.get(columns.normalize_name(name), ("",))[0] not in {"description", "remark"} for name in names)


def find_name_key(value: Mapping[str, Any]) -> str:
    return next((key for key in _NAME_KEYS if isinstance(value.get(key), str | int)), "")


def format_value(value: Any) -> str:
    """Return a short value, or the name of a nested object, as text. Return "" for a placeholder."""
    if isinstance(value, dict):
        value = value.get(find_name_key(value))
    if isinstance(value, list):
        return ", ".join(filter(None, (format_value(one) for one in value if not isinstance(one, list))))
    text = "" if value is None else " ".join(str(value).split())[:_LABEL_CHARS_MAX]
    if text.lower() in _NO_VALUE:
        return ""
    # The end of a UUID tells people apart, and costs fewer tokens.
    return f"…{text[-12:]}" if len(text) >= 32 and _UUID.fullmatch(text) else text


@lru_cache(256)
def _is_status(name: str) -> bool:
    role, rank = _ROLES.get(columns.normalize_name(name), ("", 0))
    return role == "label" and rank < _ROLES["project"][1]


@lru_cache(256)
def _name_label(name: str) -> str:
    return _LABELS.get(columns.normalize_name(name), name.strip().lower())


def _describe_flag(name: str, value: Any, *, is_time: bool) -> str:
    """Return the state that a flag or a time such as `closed_at` stands for, or "" if it is not set."""
    text = "" if isinstance(value, dict | list) else format_value(value).lower()
    word = columns.normalize_name(name).removeprefix("is").removeprefix("due")
    if is_time:
        return word.removesuffix("at") if _DATE.match(text) or (text.isdecimal() and int(text)) else ""
    if not text or text in _FALSE:
        return ""
    return word if text in _TRUE or _DATE.match(text) else f"{word}: {format_value(value)}"


def _is_detail(value: Any) -> bool:
    if value is False or isinstance(value, dict):
        return False
    text = _format_text(value)
    return text.lower() not in _NO_VALUE and not _OPAQUE.fullmatch(text)


def _format_text(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(str(one) for one in value if isinstance(one, str | int | float))
    return "" if value is None else str(value).strip()
