"""Checks that distinguish a possible password or key from a word, a placeholder or a technical name."""

import re

from cortex.base.sensitive.lazy_pattern import compile_lazily

_PASSWORD_CHARS_MIN = 6
_PASSWORD_DISTINCT_MIN = 4
_OWN_DIGITS_MIN = 3
_OWN_LETTERS_MIN = 2
SECRET_CHARS_MIN = 16
_SECRET_TURNS_MIN = 0.25

_PIECES = compile_lazily(r"[A-Z]?[a-z]+|[A-Z]+|[0-9]+")
_SEGMENTS = compile_lazily(r"[A-Za-z0-9]+")
_SYMBOLS = compile_lazily(r"[^\w.:/+-]")
_HEX = compile_lazily(r"[0-9A-Fa-f-]+")
# Placeholders, and names of algorithms and encodings. Strong passwords contain symbols too, so a symbol counts only in
# its usual position: `$NAME`, `${…}`, `%NAME%`, `{{…}}`, `<…>` and `***`.
_PLACEHOLDERS = compile_lazily(
    r"…|\.\.\.|://|xxx|(?-i:EXAMPLE)|example\Z|\Aarn:"
    r"|\A(?:\$[({]|\{\{|%\(|(?:\$\w+(?:(?:->|[.:])\w+)*|%\w+%|#?[<{(\[].*[>})\]]|\*+)\Z)"
    r"|\A(?:sha|md|utf|base|oauth|argon|aes|rsa|ed|x|p|[hrep]s|https?|tls|ipv|bcrypt|scrypt|pbkdf|blake|v)"
    r"[_-]?[0-9]{1,5}[_-]?(?-i:[a-z]*)\Z|\A(?-i:[0-9]+-?[a-z]+)\Z",
    re.IGNORECASE,
)
# Placeholder words. Real passwords may contain them too, so the rest of the value is also checked.
_PLACEHOLDER_WORDS = compile_lazily("your|example|redacted|passw(?:or[dt])?|secret|token|change_?me", re.IGNORECASE)
# An unquoted call, subscript or reference.
_CODE = compile_lazily(r"[\w.$]*[(\[]|[&*@:][A-Za-z_][\w.]*\Z")
_VARIABLE = compile_lazily(r"[A-Z][A-Z0-9]*(?:_[A-Z0-9]+)+")
# A path, an email address or a file name.
_LOCATION = compile_lazily(
    r"\A[\w.~:@{}<>$-]*+/(?![^/]*[+!#%^&*])|\A@|@[\w-]+\.\w|\A[a-z][\w.+-]*@[a-z]|\.[a-z]{2,4}\Z"
)
# Names with digits that are common in texts about passwords.
_TECHNICAL_NAME = compile_lazily(
    # Algorithms, protocols and encodings, with any suffix.
    r"(?i:(?:(?:hmac|scram|cram)[_-]?)?(?:sha|md|aes|rsa|utf|base|argon|pbkdf|oauth|openid|saml|fido|pkcs|tlsv?|ntlmv"
    r"|wpa|rfc|iso|chacha)[_-]?[0-9]{1,5}+(?:id|sum|url|client|gcm|cbc|[_.+-][\w.+-]*)?"
    r"|(?:1password|i18n|l10n|a11y|2fa|e2e|k8s|auth0)[a-z_-]*"
    # Products with a version.
    r"|(?:python|py|django|java|node|php|ios|android|win|windows|macos|keepass|sqlite|psycopg|jinja|html|log4j|u?int|v)"
    r"-?[0-9]{1,3}(?:\.\w+)*\+?)"
    # Regions, quantities, times, options.
    r"|[a-z]{2}-[a-z]+-[0-9]|[0-9]{1,3}(?:[-–][0-9]+)?\+?-[^\W\d]+|[0-9][0-9:.TZ+-]+|--[a-z].*"
)
# Ticket numbers, commit hashes and identifiers in code. Some real passwords look like these too.
_IDENTIFIER = compile_lazily(
    r"[A-Z]{2,10}(?:-[0-9]+)+|(?:gh|bpo)-[0-9]+|[0-9a-f]{40}"
    r"|[a-z]{2,}(?:[A-Z][a-z]+)+[0-9]?|[a-z]{2,}+[0-9]{0,2}(?:[_.][a-z]++[0-9]?)++"
)
_WEAK_PASSWORD = compile_lazily(
    r"(?:my)?(?:p[a@]ssw0rd|p@ssword|(?:password|passwort|secret)[@#!]?[0-9])[0-9]*\W?|[0-9]{5,}[a-z]{3,}",
    re.IGNORECASE,
)


def is_technical_name(value: str) -> bool:
    return _TECHNICAL_NAME().fullmatch(value) is not None or _LOCATION().search(value) is not None


def is_identifier(value: str) -> bool:
    """Check whether a word could also be a ticket, a commit or a name in code."""
    return _IDENTIFIER().fullmatch(value) is not None


def is_code(value: str) -> bool:
    return _CODE().match(value) is not None


def is_variable(value: str) -> bool:
    return _VARIABLE().fullmatch(value) is not None


def is_weak_password(value: str) -> bool:
    """Check for a value like `Password123`, which is a placeholder in code but a real password in a sentence."""
    return _WEAK_PASSWORD().fullmatch(value) is not None


def is_password(value: str) -> bool:
    if len(value) < _PASSWORD_CHARS_MIN or is_placeholder(value) or is_variable(value):
        return False
    mixed = any(map(str.isdigit, value)) or _is_mixed(value.strip("*"))  # asterisks around a word are emphasis
    return mixed and any(map(str.isalpha, value)) and len(set(value)) >= _PASSWORD_DISTINCT_MIN


def is_placeholder(value: str) -> bool:
    """Check whether a value is a placeholder. `your-secret-1` is one, and `secret$T9x!q2` is not."""
    if _PLACEHOLDERS().search(value):
        return True
    rest = _PLACEHOLDER_WORDS().sub("", value)
    if rest == value:
        return False
    # People add a year or a personal number, as in `Summer-Secret-2024`. The 1 in `my_secret_value1` is just a counter.
    is_personalized = sum(map(str.isdigit, rest)) >= _OWN_DIGITS_MIN and sum(map(str.isalpha, rest)) >= _OWN_LETTERS_MIN
    return not is_personalized and (len(rest) < _PASSWORD_CHARS_MIN or not _is_mixed(rest))


def is_key(value: str) -> bool:
    """Check whether a value looks machine-generated. Many harmless things are also called a token or a secret."""
    if len(value) < SECRET_CHARS_MIN:
        return False
    return _HEX().fullmatch(value) is not None or _is_mixed(value)


def _is_mixed(value: str) -> bool:
    return count_turns(value) + len(_SYMBOLS().findall(value)) >= _SECRET_TURNS_MIN * len(value)


def count_turns(run: str) -> int:
    return len(_PIECES().findall(run)) - len(_SEGMENTS().findall(run))
