"""Classification of a whitespace-separated token as a URL, file, package, symbol or date.

Every pattern runs on a token of bounded length, so the total time is linear in the length of the text.
"""

import re
import unicodedata
from datetime import date

from cortex.base import limits
from cortex.memory.graph import word_lists

PIECE_CHARS_MAX = 2_048

# Numbers outside this range are not treated as years.
_YEARS = (1800, 2199)

_BEFORE = "([{<\"'“‘«‹„*#|¿¡–—…,;:!?"
_AFTER = ")]}>\"'”’»›*|–—…,;:!?."

_URL = re.compile(
    r"(https?|ftp|ssh|git|s3|gs|rediss?|mysql|postgres(?:ql)?|mongodb|file)://(?:[^/\s@]{0,256}@)?([^\s<>\"'`|\\^{}?#]++)",
    re.IGNORECASE,
)
_SCOPED = re.compile(r"@[a-z0-9][\w.-]{0,99}/[a-z0-9][\w.-]{0,99}")
_HANDLE = re.compile(r"@[^\W_][\w-]{1,38}")
_PINNED = re.compile(
    r"(@?[A-Za-z][\w.-]{0,99}(?:/[\w.-]{1,99})?)(?:\[[\w,.-]{0,99}\])?(?:[=~!]=|>=|<=|@[\^~]?(?=\d))[\w.*^~<>=,-]{1,40}"
)
_PACKAGE = re.compile(r"(?:@[a-z0-9][\w.-]*/)?[A-Za-z][\w.-]{0,99}")
_IDENTIFIER = re.compile(r"[A-Za-z_$][\w$]*")
_DOTTED = re.compile(r"[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)+")
_SCOPE = re.compile(r"[A-Za-z_]\w*(?:::~?[A-Za-z_]\w*)+")
_CALL = re.compile(r"([A-Za-z_][\w.:]*)\((.*)", re.DOTALL)
_SNAKE = re.compile(r"_{0,2}[A-Za-z][A-Za-z0-9]*(?:_+[A-Za-z0-9]+)+_{0,2}")
_HUMP = re.compile(r"[a-z0-9][A-Z]|[A-Z]{2}[a-z]{2}")
_NAME_CAMEL = re.compile(r"(?:Mc|Mac|De|Di|La|Le|Van|Von|Du|Fitz)[A-Z][a-z]+|[A-Z]{2,}s|e[A-Z][a-z]+")
_FILE = re.compile(r"(?:[A-Za-z]:[\\/]|~/|\.{0,2}/)?[\w@.+-]+(?:[\\/][\w@.+-]+)*[\\/]?")
_LINE = re.compile(r"(?::\d{1,7}){1,2}$|#L\d{1,7}(?:-L\d{1,7})?$")
_ISO = re.compile(r"(\d{4})-(\d\d)(?:-(\d\d))?(?:[T_].{0,40})?")
_DOTTED_DATE = re.compile(r"(\d{1,2})\.(\d{1,2})\.(\d{4})")
_VERSION_END = re.compile(r"[\d.]+[a-z]?\d*")


def strip_marks(piece: str) -> tuple[str, str, str]:
    rest = piece.lstrip(_BEFORE)
    core = rest.rstrip(_AFTER)
    after = rest[len(core) :]
    if core.endswith("(") and after.startswith(")"):
        return piece[: len(piece) - len(rest)], f"{core})", after[1:]
    return piece[: len(piece) - len(rest)], core, after


def classify(core: str, *, code: bool = False) -> tuple[str, str] | None:
    """Return the entity kind and name of a token, or None. `code` is true if the author marked it as code."""
    if "://" in core:
        return _classify_url(core)
    if core[0] == "@":
        return _classify_at_name(core, code=code)
    if core[0].isdigit():
        return _classify_date(core)
    if ("=" in core or "@" in core) and (pinned := _PINNED.fullmatch(core)):
        return "package", pinned[1]
    return _classify_path(core) or _classify_symbol(core, code=code)


def parse_installed_package(core: str) -> str | None:
    if pinned := _PINNED.fullmatch(core):
        return pinned[1]
    name = core.partition("[")[0]
    low = name.lower()
    if low in word_lists.PLAIN_WORDS or low in word_lists.NOT_PACKAGES or not _PACKAGE.fullmatch(name):
        return None
    return name.rstrip(".-")


def has_hump(word: str) -> bool:
    """Check whether a word is in camel case, like `userId` or `HTTPServer`."""
    return word.isascii() and word.isalnum() and not word.isupper() and _HUMP.search(word) is not None


def make_date_entity(year: int, month: int, number: int | None) -> tuple[str, str] | None:
    if not _YEARS[0] <= year <= _YEARS[1]:
        return None
    try:
        day = date(year, month, 1 if number is None else number)
    except ValueError:
        return None
    return "date", day.isoformat() if number is not None else day.isoformat()[:7]


def clean_name(name: str) -> str | None:
    """Normalise a name to one line in NFC. Return None if it is empty, too long or not printable."""
    flat = " ".join(name[: 4 * limits.ENTITY_NAME_CHARS_MAX].split())
    if not flat.isascii():
        flat = unicodedata.normalize("NFC", flat)
    return flat if 0 < len(flat) <= limits.ENTITY_NAME_CHARS_MAX and flat.isprintable() else None


def make_comparison_key(name: str) -> str:
    """Return a key that is equal for names that differ only in case and character width."""
    return name.lower() if name.isascii() else unicodedata.normalize("NFKC", name).casefold()


def _classify_url(core: str) -> tuple[str, str] | None:
    match = _URL.search(core)
    if match is None:
        return None
    # The user, password and everything after the path are left out, since they may be secret.
    location = match[2].rstrip(_AFTER + "(/")
    return (
        ("url", f"{match[1].lower()}://{location}")
        if location and (location[0].isalnum() or location[0] == "[")
        else None
    )


def _classify_at_name(core: str, *, code: bool) -> tuple[str, str] | None:
    if _SCOPED.fullmatch(core):
        return "package", core
    if (pinned := _PINNED.fullmatch(core)) and "/" in core:
        return "package", pinned[1]
    if code or not _HANDLE.fullmatch(core) or core[1:].lower() in word_lists.DECORATORS:
        return None
    return "person", core


def _classify_date(core: str) -> tuple[str, str] | None:
    if match := _ISO.fullmatch(core):
        return make_date_entity(int(match[1]), int(match[2]), int(match[3]) if match[3] else None)
    if match := _DOTTED_DATE.fullmatch(core):
        return make_date_entity(int(match[3]), int(match[2]), int(match[1]))
    return _classify_path(core)


def _classify_path(core: str) -> tuple[str, str] | None:
    if "." not in core and "/" not in core and "\\" not in core and core.lower() not in word_lists.FILE_NAMES:
        return None
    path = _LINE.sub("", core)
    low = path.lower()
    if low in word_lists.DOTTED_NAMES:
        return "name", path
    if not _FILE.fullmatch(path) or ".." in path.lstrip("./\\"):
        return None
    parts = [part for part in path.replace("\\", "/").split("/") if part not in {"", ".", "~", ".."}]
    if parts and _is_file(path, parts):
        return "file", path.removeprefix("./")
    return ("url", low) if len(parts) == 1 and _is_site(low) else None


def _is_file(path: str, parts: list[str]) -> bool:
    last = parts[-1].lower()
    stem, dot, ending = last.rpartition(".")
    if last in word_lists.FILE_NAMES:
        return True
    if dot and ending in word_lists.EXTENSIONS and not _VERSION_END.fullmatch(stem):
        # A single letter after a dot is just as often an abbreviation.
        return len(ending) > 1 or len(parts) > 1 or len(stem) > 1
    if path[0] in "/\\":
        return len(parts) > 1 and parts[0].lower() in word_lists.ROOTS
    if path.startswith(("~/", "./", "../")) or path[1:3] in {":\\", ":/"}:
        return True
    return len(parts) > 1 and parts[0] in word_lists.FOLDERS


def _is_site(low: str) -> bool:
    labels = low.split(".")
    return (
        len(labels) > 1
        and labels[-1] in word_lists.DOMAIN_ENDS
        and all(len(label) > 1 and label.replace("-", "").isalnum() for label in labels)
    )


def _classify_symbol(core: str, *, code: bool) -> tuple[str, str] | None:
    if match := _CALL.fullmatch(core):
        name = match[1]
        inside = match[2]
        is_code = inside == ")" or code or not name.isalpha() or has_hump(name)
        return ("symbol", name) if is_code and len(name) > 1 and "." != name[-1] != ":" else None
    if _SCOPE.fullmatch(core):
        return "symbol", core
    if "." in core:
        return _classify_dotted(core, code=code)
    if "_" in core:
        return ("symbol", core) if _SNAKE.fullmatch(core) else None
    if has_hump(core) and len(core) > 2:
        brand = core.lower() in word_lists.BRANDS or _NAME_CAMEL.fullmatch(core)
        return "name" if brand else "symbol", core
    if code and len(core) > 2 and _IDENTIFIER.fullmatch(core) and core.lower() not in word_lists.LITERALS:
        return "symbol", core
    return None


def _classify_dotted(core: str, *, code: bool) -> tuple[str, str] | None:
    parts = core.split(".")
    if not _DOTTED.fullmatch(core) or not all(len(part) > 1 for part in parts):
        return None
    plain = not code and len(parts) < 3 and "_" not in core and not any(map(has_hump, parts))
    return None if plain else ("symbol", core)
