"""Passwords that are revealed in a sentence: "user admin and password …", "pw …", "密码是…".

The clause after a password keyword is read word by word. The weaker the grammatical evidence that a word is the
password, the more the word must look like one. Reading stops at the next keyword, so the time is linear.
"""

import itertools
import re
from collections.abc import Iterator

from cortex.base.sensitive import password_words, secret_values
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match
from cortex.base.sensitive.password_words import (
    ACCOUNT_WORDS,
    AND_WORDS,
    LINKS,
    ORDINARY_WORDS,
    OWNER_WORDS,
    PLACE_WORDS,
)

_LOGIN_STEMS = ("login", "log in", "cred", "identified by")
_ASCII_STEMS = (*password_words.ASCII_STEMS, *_LOGIN_STEMS)
_OTHER_STEM = compile_lazily("|".join(password_words.OTHER_STEMS))

_CLAUSE_WORDS_MAX = 10
_CONTEXT_CHARS_MAX = 80
_VALUE_CHARS_MIN = 5

# In Thai, Chinese, Japanese and Korean, no spaces surround a password. The pattern excludes the other scripts instead
# of listing these, since a large range takes milliseconds to compile.
_UNSPACED = r"(?:[^\W\x00-\u0dff\u1e00-\u1eff]|[\u0e00-\u0e7f])"
_SPACED = r"(?:(?![\"`\\،।۔»])[!-~\xa1-\u0dff\u1e00-\u1eff€’])"
_NAME = compile_lazily(password_words.NAMES)
_UNSPACED_LINK = compile_lazily(password_words.UNSPACED_LINKS)
_WORD = compile_lazily(
    r"[^\S\n]{0,4}+(?:(?P<sign>[-=]>|[:：=—–→](?:\*\*)?)"
    r"|(?:\\?[\"'`„“‘「『]|«\s?|\*\*)(?P<quoted>[^\s,:\"'`][^\n\"'`“”’»」』]{0,80}?)"
    r"(?:\\?[\"'`“”’」』]|\s?»|\*\*|…?\Z)"
    rf"|(?P<unspaced>{_UNSPACED}{{1,16}}+)、?"
    rf"|(?P<plain>{_SPACED}{{1,128}}+))"
)
# A password in those scripts is a quoted word, or has a number. Otherwise it reads like a description.
_UNSPACED_VALUE = compile_lazily(
    rf" ?(?:[:：]|(?:{password_words.UNSPACED_LINKS})[:：]?) ?(?:[\"'“‘「『](?P<quoted>{_UNSPACED}{{4,16}}+)[\"'”’」』]"
    rf"|(?P<numbered>{_UNSPACED}{{1,8}}+[0-9]{{3,16}}+[!@#$%^&*]?))"
)
_CLAUSE_END = compile_lazily(
    rf"[\"'`”]?\s?(?:\Z|[\n，。、；،।۔]|[.,;!)](?!\w)|{'|'.join(password_words.CLOSING_VERBS)}|(?:and|for|on|to) )"
)
_ACCOUNT = compile_lazily(
    rf"(?:{ACCOUNT_WORDS})(?: is|[:：=])? ?(?P<account>[^\s,，]{{2,40}}+)[,，]? ?(?:(?:{AND_WORDS}|/) )?(?:the )?\Z"
)
_ACCOUNT_NAME = compile_lazily(r"\A(?:admin|administrator|root|postgres|sa|deploy|guest|app)\Z|[0-9_@'\"`]")
_LOGGING_IN = compile_lazily(
    r"(?:log ?in|sign in|connect)\b.* (?:with|as) user(?:name)? (?!name|id)|user(?:name)?: \w+, \Z"
)
_PASSPHRASE = compile_lazily(r"[A-Za-z]{3,}(?:-[A-Za-z]{3,}){3,}|[A-Za-z]{5,}(?:-[A-Za-z]{5,}){2}")
# A digit, an inner symbol or irregular capitals.
_STRONG_PASSWORD_HINT = compile_lazily(
    r"[0-9A-Z!@#$%^&*](?:(?<=[0-9])|(?<=\w\W)\w|(?<=[a-z][A-Z])[A-Z]{0,2}[a-z]{1,2}[A-Z])"
)
# A password without digits, symbols or irregular capitals is recognized only if it is quoted, is hyphenated, follows an
# account name, or is a common password.
_PLAIN_PASSWORD_HINT = compile_lazily(rf"\"|'|`|„|“|‘|「|『|«|\*\*|-\w++-|{ACCOUNT_WORDS}")
_NOT_A_VALUE = compile_lazily(r"\A[.(\[{<%]|\w=|</|::|\A#[0-9]|[\u0600-\u09ff]")
# "The password, …, must be changed."
_APPOSITION = compile_lazily(r"(?:, | \()([^\s,()]{6,64}+)[,)]")
_BEFORE_NAME = compile_lazily(
    r"(?<!\S)[\"'`]?(?P<value>[^\s\"'`]{6,64}+)[\"'`]? "
    rf"(?:{password_words.AS_WORDS}) (?:(?:the|my|our|its) (?:\w+ )?)?\Z"
)
_LOGIN = compile_lazily(
    r"(?:login|log in|credentials|creds|/ ?pass(?:word)?)(?: (?:for|to|of)(?: [\w.-]{1,32}+){1,3}?)?"
    r"(?::| is| are| with| as)? [\w.@-]{2,40}+(?: / |/|:)(?P<pair>[^\s\"'`,;/]{6,64}+)(?!/)"
    r"|identified by [\"'](?P<sql>[^\s\"']{6,64}+)"
)


def mentions_password(lowered: str) -> bool:
    """Check quickly whether `find_passwords` could find anything in a lowercase text."""
    for stem in _ASCII_STEMS:
        if stem in lowered:
            return True
    return not lowered.isascii() and _OTHER_STEM().search(lowered) is not None


def find_passwords(text: str, lowered: str) -> Iterator[Match]:
    favourites = (word in lowered for word in password_words.FAVOURITE_PASSWORDS)
    if not (_STRONG_PASSWORD_HINT().search(text) or _PLAIN_PASSWORD_HINT().search(lowered) or any(favourites)):
        return
    for name, following in itertools.pairwise(itertools.chain(_NAME().finditer(lowered), [None])):
        assert name is not None
        if lowered.startswith((" removed]", " in a url removed]"), name.end()):
            continue
        if name[0] == "pass" and not lowered.startswith(" is ", name.end()) and _find_account(name) is None:
            continue  # "pass" is also a verb
        match = _find_after(text, name, following.start() if following else len(text)) or _find_before(text, name)
        if match is not None:
            yield match
    yield from _find_in_logins(text, lowered)


def _find_in_logins(text: str, lowered: str) -> Iterator[Match]:
    """Yield the passwords in "the login is admin / …" and in SQL's IDENTIFIED BY."""
    for login in _LOGIN().finditer(lowered):
        start, end = login.span(login.lastgroup or 0)
        value = text[start:end].rstrip(".)")
        is_path = text[start - 1] == "/" and not login[0].startswith("/") and not _has_account_name(login[0])
        if _looks_like_password(value) and (not is_path or _looks_strong(value)):
            yield Match("password", start, start + len(value))


def _has_account_name(login: str) -> bool:
    return _ACCOUNT_NAME().search(login.rpartition(" ")[2].partition("/")[0]) is not None


def _find_after(text: str, name: re.Match[str], stop: int) -> Match | None:
    """Find the password in the clause after the keyword `name`. The password must begin at or before `stop`."""
    between: list[str] = []
    at = name.end()
    if (inserted := _APPOSITION().match(text, at)) and _looks_like_password(inserted[1]) and _looks_strong(inserted[1]):
        return Match("password", *inserted.span(1))
    if (unspaced := _match_unspaced(text, name)) is not None:
        return unspaced
    while at <= stop and len(between) < _CLAUSE_WORDS_MAX and (word := _WORD().match(text, at)):
        kind = word.lastgroup or ""
        start = word.start(kind)
        raw = word[kind]
        if kind == "plain" and start == name.end() and name[0].isascii():
            break  # part of a longer name, or of code: `password-reset`, `password.strip()`
        value = raw if kind == "quoted" else raw.rstrip(".,;:!?)'*")
        if kind != "unspaced" and len(value) >= _VALUE_CHARS_MIN:
            match = Match("password", start, start + len(value))
            if _is_value(text, name, between, match, quoted=kind == "quoted"):
                return match
        if _is_assignment(name, between, raw) or raw.endswith((".", ",", ";", "!", "?")):
            break
        between += [value.lower(), ":"] if value and raw.endswith(":") else [raw.rstrip("*").lower()]
        at = word.end()
    return None


def _match_unspaced(text: str, name: re.Match[str]) -> Match | None:
    """Find a password in Chinese, Japanese, Korean or Thai letters."""
    value = None if text.isascii() else _UNSPACED_VALUE().match(text, name.end())
    if value is None or not _CLAUSE_END().match(text, value.end()):
        return None
    if value["quoted"] and name[0][:2] in value["quoted"]:  # a form's text, such as "enter your password"
        return None
    return Match("password", *value.span(value.lastgroup or 0))


def _is_assignment(name: re.Match[str], between: list[str], word: str) -> bool:
    """Check whether the text is an assignment in code. The `credentials` module has stricter rules for those."""
    return word == "=" and (bool(between) or name[0].startswith(("pass", "pwd")))


def _is_value(text: str, name: re.Match[str], between: list[str], word: Match, *, quoted: bool) -> bool:
    """Check whether `word` is the password, given the words between the keyword `name` and `word`."""
    value = text[word.start : word.end]
    adjacent = all(map(_is_link, between)) and between != ["to"]
    ends_clause = _CLAUSE_END().match(text, word.end) is not None
    if not _looks_like_password(value):
        return ends_clause and _is_plain_password(value, name, between, quoted=quoted)
    if name[0] in password_words.AMBIGUOUS_NAMES and _find_account(name) is None:
        return _follows_ambiguous_name(value, name[0], between)
    if adjacent:
        return bool(between) or not secret_values.is_identifier(value) or _find_account(name) is not None
    if _is_link(between[-1]):
        is_label = between[1:] == [":"] and not name[0].isascii()
        return between[0] not in password_words.TOPIC_WORDS and (
            is_label or _mentions_owner(between) or _looks_strong(value)
        )
    # Russian, Arabic and others have no word for "is".
    has_no_verb = not name[0].isascii() and (len(between) == 1 or _mentions_owner(between))
    is_place = between[-1] in PLACE_WORDS or text[word.start - 1] != " "
    return ends_clause and not is_place and (has_no_verb or (_mentions_owner(between) and _looks_strong(value)))


def _follows_ambiguous_name(value: str, name: str, between: list[str]) -> bool:
    if name == "pass":
        return between == ["is"]
    if not password_words.PROTECTED_THINGS.isdisjoint(between):
        return _is_link(between[-1])
    return all(map(_is_link, between)) or (_is_link(between[-1]) and _looks_strong(value))


def _is_link(word: str) -> bool:
    return word in LINKS or (not word.isascii() and _UNSPACED_LINK().fullmatch(word) is not None)


def _mentions_owner(between: list[str]) -> bool:
    """Check whether the words only name the password's owner, as in "the password of the router"."""
    first = between[0]
    # Arabic joins "for" and "the" to the noun; Indonesian and Vietnamese need no "of".
    return first in OWNER_WORDS or first.startswith(("(", "ل", "ال")) or between[-1] in {"adalah", "là"}


def _is_plain_password(value: str, name: re.Match[str], between: list[str], *, quoted: bool) -> bool:
    """Check whether an all-digit or all-letter value is the password. The sentence must leave no doubt."""
    adjacent = all(map(_is_link, between))
    if not adjacent and not (_is_link(between[-1]) and between[-1] != ":" and _mentions_owner(between)):
        return False
    if not value.isascii() or secret_values.is_placeholder(value):
        return False
    is_clear = name[0] not in password_words.AMBIGUOUS_NAMES
    if value.isdigit() or _PASSPHRASE().fullmatch(value) or value.lower() in password_words.FAVOURITE_PASSWORDS:
        return is_clear or _find_account(name) is not None
    words = value.lower().split()
    if not all(map(str.isalpha, words)) or words[-1] in ORDINARY_WORDS or value.endswith(("ed", "ing", "ion", "ly")):
        return False
    if quoted and is_clear and between and between[-1].isalpha() and between[-1] != "to":
        return True
    account = _find_account(name) if adjacent else None
    return account is not None and account != value.lower()


def _find_account(name: re.Match[str]) -> str | None:
    """Return the account named just before `name`, as in "user admin and" but not "user registration and"."""
    before = name.string[max(0, name.start() - _CONTEXT_CHARS_MAX) : name.start()]
    match = _ACCOUNT().search(before)
    if match and (_ACCOUNT_NAME().search(match["account"]) or _LOGGING_IN().search(before)):
        return match["account"].strip("\"'`")
    return None


def _find_before(text: str, name: re.Match[str]) -> Match | None:
    """Find the password in "use … as the password"."""
    if name[0] in password_words.AMBIGUOUS_NAMES or not _CLAUSE_END().match(text, name.end()):
        return None
    match = _BEFORE_NAME().search(text, max(0, name.start() - _CONTEXT_CHARS_MAX), name.start())
    return Match("password", *match.span("value")) if match and _looks_like_password(match["value"]) else None


def _looks_like_password(value: str) -> bool:
    if " " in value or not _STRONG_PASSWORD_HINT().search(value) or _NOT_A_VALUE().search(value):
        return False
    if secret_values.is_weak_password(value):
        return True
    return secret_values.is_password(value) and not (
        secret_values.is_code(value) or secret_values.is_technical_name(value)
    )


def _looks_strong(value: str) -> bool:
    """Check for mixed case and more than one digit or symbol. Few names have both."""
    return value not in {value.lower(), value.upper()} and sum(char in "0123456789!@#$%^&*" for char in value) > 1
