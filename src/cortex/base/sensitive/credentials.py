"""Keys, tokens, private keys and passwords in a text, found by their form.

This runs for every fact that is stored, so most texts are let through by two cheap looks: whether there is a long word,
and whether there is a name such as `password`. The time grows with the text, whatever is in it: repeats are bounded, or
never give back what they took.

The library detect-secrets (1.5.0, Apache-2.0) was tried first. It takes milliseconds for one sentence, minutes for a
page that repeats one word, and brings an HTTP client.
"""

import re
from collections.abc import Iterator

from cortex.base.sensitive import connection_strings, encoded_identifiers, password_sentences, secret_values
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match, without_overlaps
from cortex.base.sensitive.password_words import TOPIC_WORDS
from cortex.base.sensitive.token_formats import kind_of, pattern

_WORD_CHARS_MIN = 20
# Longer runs are data, such as a picture.
_RANDOM_CHARS_MAX = 256
# How often a run changes between words, capitals and digits. Random ones do so at every second character, names rarely.
_TURNS_MIN = 0.36
_CASE_LETTERS_MIN = 3
_HEADER_CHARS_MAX = 400
_DISTINCT_CHARS_MIN = 10

# With every character but white space masked, a long word is a substring: three times as quick as splitting.
_MASK_WORDS = bytes(code if chr(code).isspace() else ord("x") for code in range(256))
_LONG_RUN = b"x" * _WORD_CHARS_MIN
_LONG = compile_lazily(rf"(?<!\S)\S{{{_WORD_CHARS_MIN},}}+")
# An address is passed over whole: what stands there is rarely secret, however random. It names a document, a commit.
_RUN = compile_lazily(r"://[^\s\"'`<>]*+|(?<![A-Za-z0-9+/_-])(?P<run>[A-Za-z0-9+/_-]{24,}+)")
# Runs that are random and public: hashes in base64, public keys, IPFS, and ids of what services keep.
_PUBLIC = compile_lazily(
    r"sha[0-9]|AAAA|Qm[1-9A-HJ-NP-Za-km-z]{44}\Z"
    r"|(?:msg|toolu|req|resp|run|thread|asst|chatcmpl|pi|ch|cs|cus|sub|in|prod|price|evt|acct|seti)[_-]"
)
# Labels of what is random and no secret. The id of a session is one.
_PUBLIC_LABEL = compile_lazily(
    r"(?:\b(?:(?:sha|md|blake)[\w-]{1,6}|h1)[:=]"
    r"|(?:(?:node|request|trace|message|document|file|folder|object|event|order|build|version)[ _-]?id|etag|checksum)"
    r"(?: is)?[\"'`:= ]{1,5})\Z",
    re.IGNORECASE,
)
_LABEL_CHARS_MAX = 20

_PRIVATE = compile_lazily(r"-----BEGIN (?:[A-Z0-9]{1,12} ){0,3}PRIVATE KEY(?: BLOCK)?-----")
_BODY = compile_lazily(r"[A-Za-z0-9+/]{24}")

# Where commands and files take a password without naming it, or name it without a sign between.
_TAKER_WORDS = ("curl ", "mysql", "mariadb ", "sshpass ", "machine ", "redis-cli ", "@tcp(", "@unix(")
_TAKERS = compile_lazily(r"\b(?:curl|mysql(?:dump|admin)?|mariadb|sshpass|machine|redis-cli)(?= )|@(?:tcp|unix)\(")
_TAKEN = compile_lazily(
    r"curl [^\n|;]{0,200}?(?<= )(?:-u|--user)[ =]?[\"']?[^\s:\"']{1,64}+:(?P<login>[^\s\"'`;]{6,256}+)"
    r"|(?:mysql\w*|mariadb) (?:[^\n|;]{0,200}? )?-p[\"']?(?P<joined>[^\s\"'`;]{6,256}+)"
    r"|redis-cli (?:[^\n|;]{0,200}? )?-a [\"']?(?P<redis>[^\s\"'`;]{6,256}+)"
    r"|sshpass -p ?[\"']?(?P<option>[^\s\"'`;]{6,256}+)"
    r"|machine \S{1,256}+\s{1,8}login \S{1,128}+\s{1,8}password (?P<netrc>\S{6,256}+)"
)
_BEFORE_ADDRESS = compile_lazily(r":(?P<password>[^\s:/\"'`]{6,256})\Z")

# One of these is in each name: looking for them first is three times as quick.
_NAME_PARTS = ("key", "pass", "token", "secret", "pwd", "credential", "authorization")
_NAME = compile_lazily(
    "password|passwort|passwd|passphrase|passcode|pass(?![a-z_])|pwd|token|credential|authorization"
    "|secret"
    + "".join(
        f"|{of}[ _-]?key" for of in ("api", "access", "account", "auth", "private", "signing", "encryption", "master")
    )
)
# What says that the value of a name follows.
_SIGNS = (
    # `DB_PASSWORD = "…"`, `"password": "…"`, `**Password:** …`
    r"[\w-]{0,32}+\\?[\"'`\]*]{0,2}[ \t]{0,4}+(?:=>|:=|=|:(?:\*\*)?)",
    # Alone on the next line.
    r"(?:\*\*)?:(?:\*\*)?[ \t]{0,4}+(?:\r?\n|\\n|(?!)){1,2}+[ \t]{0,16}+(?!\S{0,256}+[ \t]{1,4}+\S)",
    # Alone in the next cell of a table.
    r"[ \t]{0,64}+\|(?=[ \t]{0,64}+[^\s|]{6,256}+[ \t]{0,64}+\|)",
    # `<password>…</password>`
    r">(?=[^\s<]{6,256}+</)",
    # `--password …`
    r"(?:(?<=--pass)|(?<=-password)|(?<=-passphrase))[ \t]",
)
# Behind its name: after a sign; in words, as in `the password of the database is …`; or at once.
_VALUE = compile_lazily(
    rf"(?:(?P<sign>{'|'.join(_SIGNS)})"
    r"|(?P<told>(?! removed\])[^.:;=\"'`\n]{0,48}? (?:is|was|to|now)(?: now)?:?)"
    r"(?=[ \t]{0,4}\S{0,64}(?:[0-9]|[a-z][A-Z]))"
    r"|(?P<bare>s?[ \t]))"
    r"[ \t]{0,4}+(?P<quote>\\?[\"'`])?(?:(?:[Bb]earer|[Bb]asic|[Tt]oken)[ \t]{1,4}+)?"
    r"(?P<value>(?(quote)(?:(?!(?P=quote))(?:\\\S|\S)|(?!)){6,256}+|[^\s\"'`\\,;]{6,256}+))",
    re.ASCII,
)
# Every value that is found has a digit, or letters in no order, or signs between them.
_MADE_UP = compile_lazily(r"[0-9]|[a-z][A-Z]|[!#$%^&*?~|+]\w")
# Without quotation marks, what ends a value though it may stand in one: `</password>`, `&next=`, `)` of code.
_END = compile_lazily(r"</|&[\w.-]{1,32}=|(?<=\w)\)(?=[\s.|&)\]]|\Z)")
# AWS says where secrets are: `arn:aws:secretsmanager:eu-west-1:123456789012:secret:NAME`.
_ADDRESS = compile_lazily(r"\barn:[^\s\"']*secret\Z")
_ADDRESS_CHARS_MAX = 100
# A `page_token` names a position in a list.
_PAGING = compile_lazily(r"(?:page|pagination|continuation|next)[ _-]?\Z")


def find(text: str) -> tuple[Match, ...]:
    """The credentials in a text, in their order, none within another."""
    found: list[Match] = []
    if _LONG_RUN in text.encode("ascii", "replace").translate(_MASK_WORDS):
        for word in _LONG().finditer(text):
            found += _in_word(text, *word.span())
        if "PRIVATE KEY" in text:
            found += _private_keys(text)
    # The Turkish İ is the one capital whose lower case is two characters, which would move all positions.
    lowered = text.replace("İ", "i").lower()
    if "@" in text or "=" in text:
        found += connection_strings.find_passwords(text, lowered)
    if _holds_any(lowered, _NAME_PARTS):
        found += _named(text, lowered)
    if password_sentences.mentions_password(lowered):
        found += password_sentences.find_passwords(text, lowered)
    if _holds_any(text, _TAKER_WORDS):
        found += _taken(text)
    return without_overlaps(found) if found else ()


def _holds_any(text: str, parts: tuple[str, ...]) -> bool:
    for part in parts:  # noqa: SIM110 - twice as quick as any(), and this runs for every text that is stored
        if part in text:
            return True
    return False


def _in_word(text: str, start: int, end: int) -> Iterator[Match]:
    for token in pattern().finditer(text, start, end):
        # Not `ghp_xxxxxxxx`, nor the keys in the documentation of AWS.
        if len(set(token[0])) >= _DISTINCT_CHARS_MIN and "EXAMPLE" not in token[0]:
            yield Match(kind_of(text, token.start()), *token.span())
    for found in _RUN().finditer(text, start, end):
        run = found["run"]
        if run and len(run) <= _RANDOM_CHARS_MAX and _is_random(run) and not _has_public_label(text, found.start()):
            yield Match("random string", *found.span())


def _is_random(run: str) -> bool:
    letters = {char for char in run if char.isalpha()}
    capitals = sum(map(str.isupper, letters))
    if min(capitals, len(letters) - capitals) < _CASE_LETTERS_MIN or _PUBLIC().match(run):
        return False
    return (
        secret_values.count_turns(run) >= _TURNS_MIN * len(run)
        and any(map(str.isdigit, run))
        and not encoded_identifiers.is_identifier(run)
    )


def _has_public_label(text: str, start: int) -> bool:
    return _PUBLIC_LABEL().search(text[max(0, start - _LABEL_CHARS_MAX) : start]) is not None


def _private_keys(text: str) -> Iterator[Match]:
    at = 0
    while header := _PRIVATE().search(text, at):
        at = header.end()
        if _BODY().search(text, at, at + _HEADER_CHARS_MAX):
            end = text.find("-----END", at)
            at = len(text) if end < 0 else end
            yield Match("private key", header.start(), at)


def _taken(text: str) -> Iterator[Match]:
    """Passwords in command lines, in `.netrc`, and in `user:password@tcp(host)`."""
    for taker in _TAKERS().finditer(text):
        if taker[0].startswith("@"):
            given = _BEFORE_ADDRESS().search(text, max(0, taker.start() - 257), taker.start())
        else:
            given = _TAKEN().match(text, taker.start())
        if given is not None and given.lastgroup is not None and secret_values.is_password(given[given.lastgroup]):
            yield Match("password", *given.span(given.lastgroup))


def _named(text: str, lowered: str) -> Iterator[Match]:
    first = _NAME().search(lowered)
    if first is None or _MADE_UP().search(text, first.end()) is None:
        return
    for name in _NAME().finditer(lowered, first.start()):
        given = _VALUE().match(text, name.end())
        if given is None or (name[0] == "pass" and given["sign"] is None):  # tests pass, too
            continue
        value = _whole(given)
        kind = "password" if name[0].startswith(("pass", "pwd")) else "secret"
        if _is_elsewhere(given, value) or _ADDRESS().search(
            text, max(0, name.start() - _ADDRESS_CHARS_MAX), name.end()
        ):
            continue
        if _is_page_token(name, value):
            continue
        if secret_values.is_password(value) and (
            (kind == "password" and given["bare"] is None) or secret_values.is_key(value)
        ):
            start = given.start("value")
            yield Match(kind, start, start + len(value))


def _is_page_token(name: re.Match[str], value: str) -> bool:
    paging = _PAGING().search(name.string, max(0, name.start() - _LABEL_CHARS_MAX), name.start())
    return paging is not None and name[0] == "token" and encoded_identifiers.is_identifier(value)


def _whole(given: re.Match[str]) -> str:
    """The value without what only follows it."""
    value = given["value"]
    return (value if given["quote"] is not None else _END().split(value, maxsplit=1)[0]).rstrip(".:!?")


def _is_elsewhere(given: re.Match[str], value: str) -> bool:
    """Whether words or code say where the secret is, instead of the secret."""
    if given["told"] is not None:
        is_topic = given["told"].split()[0] in TOPIC_WORDS and not secret_values.is_key(value)
        if is_topic or secret_values.is_technical_name(value):
            return True
    return given["quote"] is None and secret_values.is_code(value)
