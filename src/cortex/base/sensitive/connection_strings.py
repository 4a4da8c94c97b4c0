"""Passwords in connection strings. They are found by position, so all-letter and all-digit values count too."""

from collections.abc import Iterator

from cortex.base.sensitive import secret_values
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match
from cortex.base.sensitive.password_words import ORDINARY_WORDS

_NEIGHBOUR_CHARS_MAX = 120

# People leave `@`, `#`, `?` and `/` unescaped in passwords. A port followed by a path is not a password.
_URL = compile_lazily(
    r"://(?P<user>[^\s:/?#\"'<>\[]{0,128}+):(?![0-9]{0,5}[/?#,]|(?:port|[$%{][^\s/@]{1,32})/)"
    r"(?P<password>(?:[^\s@\"'<>:]|:(?!//)){1,256}+(?:@[^\s@/?,;\"'<>]{0,64}+(?=@)){0,3}+)@[\w\[]"
)
_ORACLE = compile_lazily(
    r"(?:jdbc:oracle:\w{3,4}:|(?:sqlplus|expdp|impdp) (?:-\w )?)(?P<user>\w{1,64}+)/(?P<password>[^\s@]{3,128}+)@"
)
_WITHOUT_SCHEME = compile_lazily(
    r"(?<![^\s\"'`=(])(?!mailto:|sips?:)(?P<user>[\w.-]{1,64}+):(?P<password>[^\s:/@\"'`]{3,128}+)"
    r"@(?!sha[0-9])[\w.-]{1,128}+:[0-9]{2,5}\b"
)
# The key=value pairs of ODBC, ADO.NET, JDBC and libpq.
_PASSWORD_PAIR = compile_lazily(
    r"(?:password|pwd)=(?:(?<=pwd=)\{(?P<braced>[^{}\n\"]{4,128}+)\}|'(?P<quoted>[^'\n]{4,128}+)'"
    r"|(?P<plain>(?:[^\s;&,\"'`\\]|[&,](?![\w.]{1,32}=|\s)){4,128}+))"
)
# Any other key=value pair in a connection string. Keyword arguments in code use commas, so they do not match.
_OTHER_PAIR = compile_lazily(
    r"\b(?:server|host|data source|database|dbname|uid|user(?: id|name)?)=[^\s;&,()]{1,64}+(?:[;&]| \w{1,16}=)"
    r"|:[0-9]{4,5},password="
)


def find_passwords(text: str, lowered: str) -> Iterator[Match]:
    if "@" in text:
        for kind, pattern in (("password in a URL", _URL), ("password", _ORACLE), ("password", _WITHOUT_SCHEME)):
            for login in pattern().finditer(text):
                if login["password"] != login["user"] and _is_literal(login["password"]):
                    yield Match(kind, *login.span("password"))
    if "password=" in lowered or "pwd=" in lowered:
        yield from _find_in_pairs(text, lowered)


def _find_in_pairs(text: str, lowered: str) -> Iterator[Match]:
    for pair in _PASSWORD_PAIR().finditer(lowered):
        start, end = pair.span(pair.lastgroup or 0)
        value = text[start:end]
        if not _is_literal(value) or secret_values.is_code(value) or secret_values.is_variable(value):
            continue
        before = lowered[max(0, start - _NEIGHBOUR_CHARS_MAX) : start]
        after = lowered[end : end + _NEIGHBOUR_CHARS_MAX]
        # `user=postgres password=postgres` is a well-known default, but a password that is only repeated is none.
        names = before.split(f"={value.lower()}")[:-1]
        is_default = value.lower() in ORDINARY_WORDS or any(not name.endswith(("password", "pwd")) for name in names)
        if not is_default and _OTHER_PAIR().search(before + after):
            yield Match("password", start, end)


def _is_literal(value: str) -> bool:
    return len(value) >= 3 and value.lower() not in {"pass", "pwd"} and not secret_values.is_placeholder(value)
