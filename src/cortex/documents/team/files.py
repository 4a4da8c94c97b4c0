"""The format of a team file: optional front matter, then the text of one fact."""

import hashlib
import json
import re
import unicodedata
from typing import Annotated, Any

from msgspec import Meta, Struct, structs

from cortex.base import limits, times
from cortex.documents.formats import decoding
from cortex.documents.formats.items import Item, Skip, check_text_item, sanitize_label
from cortex.documents.formats.notes import front_matter
from cortex.documents.stored.team import FILE_FIELDS, TEAM_FOLDER, compute_sum, normalize_text
from cortex.errors import Invalid, TooLarge
from cortex.memory.model import Confidence, Fact
from cortex.sessions.kept import captured, kept_sessions

TEAM_FILE_BYTES_MAX = 64 << 10
TEAM_FILES_MAX = 2_000
TEAM_BYTES_MAX = 8 << 20
TEAM_PATH_CHARS_MAX = 300

FileId = Annotated[
    str,
    Meta(description="The id of a team file.", pattern=r"\A[0-9a-f]{12}\Z", extra={"form": "12 hexadecimal digits"}),
]
FilePath = Annotated[str, Meta(description="A path in the repository.", max_length=limits.SOURCE_CHARS_MAX)]

_SLUG_CHARS_MAX = 40
_ID = re.compile(r"[0-9a-f]{12}")
_PLAIN_VALUE = re.compile(r"(?!(?i:true|false|null|yes|no|on|off)\Z)[A-Za-z][\w./-]*")
_UNREAD_PROPERTY = re.compile(rf"(?:---\s+)?(?:{'|'.join(('id', *FILE_FIELDS[1:]))}):")
# A comment is not part of the fact, unless it is in code or escaped with a backslash.
_CODE_OR_COMMENT = re.compile(r"(```.*?```|`[^`\n]*`)|<!--.*?(?:-->|\Z)|(<\\!--)", re.DOTALL)
_CODE_OR_OPENING = re.compile(r"(```.*?```|`[^`\n]*`)|<!--", re.DOTALL)
# These tags control how Cortex treats a fact on one machine.
_LOCAL_TAGS = frozenset(
    {captured.LESSON_TAG, captured.RULE_TAG, captured.CANDIDATE_TAG}
    | set(map(captured.make_memory_tag, captured.FOLLOWED_CLIENTS))
)


class TeamFile(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A team file. It has no project, pin, vote or link to another fact."""

    id: FileId
    path: FilePath
    content: str
    type: str = "knowledge"
    tags: list[str] = []
    key: str | None = None
    confidence: Confidence = "stated"
    valid_until: str | None = None


def derive_file_id(name: str) -> str:
    """Derive a file id from a fact's id, or from the path of a file that has none."""
    return hashlib.sha256(name.encode(errors="replace")).hexdigest()[:12]


def list_path_ids(path: str) -> list[str]:
    """Return the ids that a file may have had, judging only by its path."""
    return [derive_file_id(path), *filter(_ID.fullmatch, [path.removesuffix(".md")[-12:]])]


def is_fact_path(path: str) -> bool:
    name = path.rpartition("/")[2].lower()
    return not name.startswith((".", "readme."))


def is_local_tag(tag: str) -> bool:
    return tag in _LOCAL_TAGS


def is_local_key(key: str | None) -> bool:
    """Check whether a key names a section of an imported document or a captured session."""
    return key is not None and ("#" in key or key.startswith(kept_sessions.KEY_PREFIX))


def describe_fact(fact: Fact) -> TeamFile:
    """Return the file for a fact that has none yet. Its name is unique, so additions never conflict."""
    file_id = derive_file_id(fact.id)
    letters = "".join(c for c in unicodedata.normalize("NFKD", fact.content[:400]) if not unicodedata.combining(c))
    words = "-".join(re.findall(r"[^\W_]+", unicodedata.normalize("NFC", letters.lower())))
    slug = words if len(words) <= _SLUG_CHARS_MAX else words[: _SLUG_CHARS_MAX + 1].rsplit("-", 1)[0][:_SLUG_CHARS_MAX]
    return TeamFile(
        id=file_id,
        path=f"{TEAM_FOLDER}/{slug or 'fact'}-{file_id}.md",
        content=normalize_text(fact.content),
        type=fact.type,
        tags=[tag for tag in fact.tags if not is_local_tag(tag)],
        key=None if is_local_key(fact.key) else fact.key,
        confidence=fact.confidence,
        valid_until=fact.valid_until,
    )


def compute_sums(file: TeamFile) -> list[str]:
    """Return a checksum for each of the FILE_FIELDS."""
    values = (sorted(file.tags) if name == "tags" else getattr(file, name) for name in FILE_FIELDS)
    return list(map(compute_sum, values))


def format_file(file: TeamFile) -> bytes:
    properties = {
        "id": json.dumps(file.id),
        "type": _format_value(file.type),
        "tags": f"[{', '.join(map(_format_value, file.tags))}]" if file.tags else None,
        "key": file.key and _format_value(file.key),
        "confidence": None if file.confidence == "stated" else file.confidence,
        "valid_until": file.valid_until,
    }
    text = _CODE_OR_OPENING.sub(lambda match: match[1] or "<\\!--", file.content)
    lines = ["---", *(f"{name}: {value}" for name, value in properties.items() if value), "---", "", text, ""]
    return "\n".join(lines).encode()


def parse_file(path: str, data: bytes) -> tuple[TeamFile | None, list[str]]:
    """Return a file's fact (None if it has no text) and the names of the properties that were ignored.

    Raises Invalid or TooLarge if the file cannot be used.
    """
    check_size(len(data))
    if not path.lower().endswith((".md", ".markdown")):
        raise Invalid("it is not a Markdown file", "rename it to end in .md")
    try:
        text = normalize_text(data.decode(decoding.find_unicode_codec(data) or "utf-8").removeprefix("\ufeff"))
    except UnicodeDecodeError:
        raise Invalid("it is not valid UTF-8", "save it as UTF-8") from None
    if _has_conflict(text):
        raise Invalid("it has unresolved conflict markers", "resolve them")
    lines = text.split("\n")
    values = {one.name.lower(): one.value for one in front_matter.extract(lines).properties}
    content = normalize_text(_CODE_OR_COMMENT.sub(lambda m: m[1] or ("<!--" if m[2] else ""), "\n".join(lines)))
    if text.startswith("---") and not values and _UNREAD_PROPERTY.match(content):
        raise Invalid("its front matter is not valid", "put only `name: value` lines between two lines of ---")
    if "private" in content.lower():
        from cortex.documents import privacy  # it loads discovery, and few files need it

        content = normalize_text(privacy.remove_marked_text(content))
    ignored = sorted(map(sanitize_label, values.keys() - {"id", *FILE_FIELDS[1:]}))
    if not content:
        return None, ignored
    return check_file(TeamFile(path=path, content=content, **_read_properties(path, values))), ignored


def check_size(size_bytes: int) -> None:
    if size_bytes > TEAM_FILE_BYTES_MAX:
        raise TooLarge(f"it has {size_bytes:,} bytes; the limit is {TEAM_FILE_BYTES_MAX:,}", "split it into facts")


def check_file(file: TeamFile) -> TeamFile:
    """Return a file in canonical form, without local tags and keys. Raises Invalid if it is not a valid fact."""
    if file.type == kept_sessions.TYPE:
        raise Invalid("episodes cannot be shared", "share the lesson as a fact of its own")
    until = file.valid_until and times.to_stored(file.valid_until)
    item = Item(content=file.content, where="", type=file.type, tags=tuple(file.tags), key=file.key, source=file.path)
    if isinstance(refused := check_text_item(item), Skip):
        raise Invalid(refused.reason, "correct the file")
    return structs.replace(
        file,
        content=normalize_text(file.content),
        tags=[tag for tag in dict.fromkeys(file.tags) if not is_local_tag(tag)],
        key=None if is_local_key(file.key) else file.key,
        valid_until=until or None,
    )


def separate_copies(files: list[TeamFile]) -> list[TeamFile]:
    """Give a copied file an id of its own. The original is the file whose name has the id, or else the first."""
    originals: dict[str, str] = {}
    for file in sorted(files, key=lambda one: (one.id not in list_path_ids(one.path), len(one.path), one.path)):
        originals.setdefault(file.id, file.path)
    return [
        one if originals[one.id] == one.path else structs.replace(one, id=derive_file_id(one.path)) for one in files
    ]


def _has_conflict(text: str) -> bool:
    return re.search(r"(?m)^<{7} ", text) is not None and re.search(r"(?m)^>{7} ", text) is not None


def _format_value(text: str) -> str:
    return text if _PLAIN_VALUE.fullmatch(text) else json.dumps(text, ensure_ascii=False)


def _read_properties(path: str, values: dict[str, front_matter.Value]) -> dict[str, Any]:
    texts = {name: front_matter.format_value(value) for name, value in values.items()}
    tags = values.get("tags")
    until = texts.get("valid_until") or None
    if (confidence := texts.get("confidence") or "stated") not in {"stated", "inferred"}:
        raise Invalid("its confidence is unknown", "use stated or inferred")
    return {
        "id": texts["id"] if _ID.fullmatch(texts.get("id", "")) else derive_file_id(path),
        "type": texts.get("type") or "knowledge",
        "tags": list(filter(None, map(front_matter.format_value, tags)))
        if isinstance(tags, list)
        else front_matter.split_list(texts.get("tags", "")),
        "key": texts.get("key") or None,
        "confidence": confidence,
        # A date ends in UTC, so that it means the same to every teammate.
        "valid_until": f"{until}T23:59:59Z" if until and re.fullmatch(r"\d{4}-\d\d-\d\d", until) else until,
    }
