"""Matching of table columns or object keys to the fields of a fact."""

import re
import unicodedata
from collections.abc import Sequence
from functools import lru_cache

from cortex.errors import Invalid

# The normalized column names for each field, best match first.
_NAMES = {
    "content": (
        "content text note notes fact memory body message notetext textcontent observation decision rule lesson "
        "highlight answer entry notiz notizen inhalt texte contenu nota notas texto contenido testo notitie notatka "
        "заметка текст 内容 內容 笔记 メモ 本文 메모 내용 description comment comments details remark remarks "
        "beschreibung bemerkung kommentar remarque commentaire descripción descrição descrizione 备注 備考"
    ),
    "title": (
        "title subject heading question summary topic task name speaker "
        "titel betreff thema titre título titolo "  # codespell:ignore
        "заголовок 标题 タイトル 件名 제목"
    ),
    "valid_from": "validfrom",
    "date": (
        "date createdat created createdtime createdon creationdate datecreated createdtimestampusec timestamp datetime "
        "datum fecha data дата 日期 日付 日時 날짜 erstellt when day time"
    ),
    "valid_until": "validuntil validto expiresat expires expiry expirydate expirationdate gültigbis",
    "tags": (
        "tags tag labels label keywords categories category schlagwörter schlagworte stichworte kategorie étiquettes "
        "catégorie etiquetas categoría теги 标签 タグ 태그"
    ),
    "type": "type facttype memorytype kind typ tipo",
    "source": "source url link quelle fuente",
    "key": "key slot",
    "meta": "meta metadata",
    "project": "project",
    "confidence": "confidence",
    "thread": "thread",
    "seq": "seq",
}
_RANKED = {name: (field, rank) for field, names in _NAMES.items() for rank, name in enumerate(names.split())}
# Content column names from this rank on are weak evidence, because settings files use them too.
_WEAK_CONTENT_RANK = _RANKED["description"][1]
# The normalized names of a column that holds a record's own id, best match first.
_IDS = (
    "id uuid guid gid oid objectid identifier issuekey kennung identifiant identificador identificativo identyfikator "
    "ид идентификатор 标识 標識 識別子 아이디 memoryid recordid rowid entryid uid itemid noteid factid issueid taskid "
    "ticketid cardid bugid ticketnumber ticketno ticketnr issuenumber lfdnr nr no # 编号 編號 序号 番号 번호 "
    "number nummer numéro número numero номер"
)
_ID_RANKS = {name: rank for rank, name in enumerate(_IDS.split())}
# Fields that only `--column` assigns by these names. `record_roles` detects their columns.
_CHOSEN_ONLY = ("id", "status", "person")
# Keys under which JSON and YAML files commonly store their list of notes.
NOTE_LISTS = frozenset({"notes", "facts", "memories", "entries", "records", "decisions", "activeNotes"})


@lru_cache(1024)
def normalize_name(name: str) -> str:
    """Remove letter case, spaces, punctuation and any parenthesized remark from a column name."""
    return re.sub(r"(?<=.)\([^()]*\)|[\W_]", "", unicodedata.normalize("NFKC", name[:200]).casefold())


def find_field(name: str) -> str | None:
    return _RANKED.get(normalize_name(name[:200]), (None,))[0]


def is_note_key(name: str) -> bool:
    return find_field(name) == "content" and _RANKED[normalize_name(name)][1] < _WEAK_CONTENT_RANK


@lru_cache(64)
def find_id_column(names: tuple[str, ...]) -> str | None:
    """Return the column that is most likely to hold each record's id, or None."""
    ranks = {name: _ID_RANKS.get(normalize_name(name) or name.strip()) for name in names}
    return min((name for name in names if ranks[name] is not None), key=lambda name: ranks[name] or 0, default=None)


def is_plain_id(name: str) -> bool:
    """Check whether a column is named just "id". A name such as `issue_id` may refer to another record."""
    return _ID_RANKS.get(normalize_name(name), len(_ID_RANKS)) < _ID_RANKS["memoryid"]


def may_be_data(name: str) -> bool:
    """Check whether the name of an id column can also mean something else, such as a phone number."""
    return _ID_RANKS.get(normalize_name(name) or name.strip(), 0) >= _ID_RANKS["nr"]


def parse_choices(options: Sequence[str]) -> list[tuple[str, str]]:
    """Parse `FIELD=COLUMN` options. A bare column means the content. Raises Invalid for an unknown field."""
    choices = []
    for option in options:
        name, column = option.split("=", 1) if "=" in option else ("content", option)
        field = normalize_name(name) if normalize_name(name) in _CHOSEN_ONLY else find_field(name)
        if field is None or not column.strip():
            raise Invalid(
                f"{option[:60]!r} is not FIELD=COLUMN", f"the fields are {', '.join((*_NAMES, *_CHOSEN_ONLY))}"
            )
        choices.append((field, column.strip()))
    return choices


def find_column(names: Sequence[str], column: str) -> str | None:
    if column in names:
        return column
    if column.isdecimal() and len(column) < 6:
        return names[int(column) - 1] if 0 < int(column) <= len(names) else None
    return next((name for name in names if normalize_name(name) == normalize_name(column)), None)


@lru_cache(64)
def match_columns(names: tuple[str, ...], options: tuple[str, ...]) -> dict[str, list[str]]:
    """Map each field to its columns. Only content and tags can have several. Do not modify the cached result."""
    chosen: dict[str, list[str]] = {}
    for field, column in parse_choices(options):
        if (name := find_column(names, column)) is not None:
            chosen.setdefault(field, []).append(name)
    taken = {name for columns in chosen.values() for name in columns}
    known = [name for name in names if name not in taken and find_field(name)]
    matched: dict[str, list[str]] = {}
    for name in sorted(known, key=lambda name: _RANKED[normalize_name(name)]):
        field = _RANKED[normalize_name(name)][0]
        if field not in matched or field == "tags" or (is_note_key(name) and "content" not in names):
            matched.setdefault(field, []).append(name)
    return matched | chosen
