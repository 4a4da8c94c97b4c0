"""Passwords that SQL, a command or a configuration file announces. Any literal counts, even one made of words.

The patterns match lowercase text. The group that matches last is the password.
"""

import re
from collections.abc import Iterator

from cortex.base.sensitive import secret_values
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match
from cortex.base.sensitive.password_words import DEFAULT_PASSWORDS, ORDINARY_WORDS, TYPE_NAMES

# Most patterns contain one of these substrings.
_STEMS = (
    *("passw", "passphrase", "_pass", "-pass", ".pass", "sshpass", "requirepass", "pwd", "identified "),
    *("storepass", "keypass", "securestring", "add_user", "net user", "setuser", ".login(", "auth=(", "basicauth("),
)
# The other patterns need one of these commands with one of these options.
_COMMANDS = ("curl ", "mysql", "mariadb ", "redis-cli ", " login ", "mongo", "sqlcmd ")
_SHORT_OPTIONS = (" -p", " -u", " -a ", " --user")
_VALUE_CHARS_MIN = 4

_QUOTED = r"""(?:'((?:[^'\n]|''){1,256}+)'|"([^"\n]{1,256}+)"|\\"([^"\\\n]{1,256}+)\\")(?!\w)"""
_WORD = r"""(?![-=])([^\s"'`;,\\]{1,256}+)"""
_VALUE = rf"(?:{_QUOTED}|{_WORD})"
_NAME = r"(?:password|passwd|passphrase|(?<=\w[_.])pass|(?<!old)pwd)"
_OPTIONS = r"(?:[^\n|;`]{0,200}? )?"
_ACCOUNT = r"\b(?:create|alter)\s{1,8}(?:role|user|login)\s[^;]{1,200}?"

_ANNOUNCED = compile_lazily(
    "|".join(
        (
            # SQL
            rf"(?:{_ACCOUNT}|\b(?:with|login|encrypted)\s{{1,16}})password[\s=]{{0,16}}+[en]?{_QUOTED}",
            rf"{_ACCOUNT}password \$\$([^$\n]{{1,256}}+)\$\$",
            rf"(?:{_ACCOUNT}|\bgrant [^;]{{1,200}}?)identified (?:with \S{{1,40}}+ )?by {_QUOTED}",
            rf"\b(?:create|alter) user \S{{1,64}}+ identified by {_WORD}",
            rf"\bset password for \S{{1,128}}+ ?= ?{_QUOTED}",
            # Code and configuration files
            rf"(?:\b|set_?|with_?)password\({_QUOTED}\)",
            rf"{_NAME}(?:\\?[\"']\]?)?[ \t]{{0,16}}+(?:=>|:=|=|:)[ \t]{{0,16}}+{_QUOTED}",
            rf"\b(?:define|setenv|setproperty)\( ?[\"'][\w.]{{0,48}}{_NAME}[\"'], ?{_QUOTED}",
            rf"(?:\.login|\bauth=|basicauth)\([\"'][^\"'\n]{{1,128}}+[\"'], ?{_QUOTED}\)",
            rf"\bname: \w{{0,48}}{_NAME}\r?\n {{1,32}}+value: {_VALUE}",
            r"<password>([^<\n]{1,256}+)</",
            rf"(?:^|--|`|config set )requirepass {_VALUE}",
            rf"\bmachine \S{{1,256}}+\s{{1,8}}login \S{{1,128}}+\s{{1,8}}password {_VALUE}",
            # Commands. In "the --password option", another option or the end of the command is missing.
            rf"--[\w-]{{0,24}}pass(?:word|phrase)?(?:={_VALUE}| {_QUOTED})",
            rf" --?\w{{1,24}}+[ =]\S{{1,64}}+ --password {_WORD}",
            rf" --(?:(?!no-|ask-)\w{{1,16}}+-)?pass(?:word|phrase) {_WORD}(?<!\.)(?= -|`|\r?$)",
            rf"\bcurl {_OPTIONS}(?:-u|--user)[ =]?[\"']?[^\s:\"']{{1,64}}+:{_WORD}",
            rf"\b(?:mysql(?:dump|admin)?|mariadb) {_OPTIONS}-p(?![0-9]{{1,5}}\b){_VALUE}",
            rf"\bredis-cli {_OPTIONS}(?:-a|--pass) {_VALUE}",
            rf"\bsshpass -p ?{_VALUE}",
            rf"\b(?:(?:docker|podman|az|oc) login|mongo(?:sh|dump|restore)|sqlcmd) {_OPTIONS}-p {_VALUE}",
            rf"\bhtpasswd -\w{{0,3}}b\w{{0,3}} [^\s-]\S{{0,128}}+ \S{{1,64}}+ {_VALUE}",
            rf"\b(?:keytool|jarsigner) {_OPTIONS}-(?:src|dest)?storepass {_VALUE}",
            rf" -keypass {_VALUE}(?= -|`|\r?$)",
            rf"--from-literal[= ][\w.-]{{0,48}}{_NAME}={_VALUE}",
            rf"\bconvertto-securestring (?:-string )?{_QUOTED}",
            rf"\brabbitmqctl (?:add_user|change_password) [^\s`]{{1,64}}+ {_VALUE}",
            rf"\bnet user \S{{1,64}}+ {_VALUE} /add",
            rf"\bacl setuser {_OPTIONS}>{_WORD}",
            rf" -pass(?:in|out)? pass:{_VALUE}",
            r""":([^\s:"']{1,256}+)["']? ?\| ?(?:sudo )?chpasswd""",
        )
    ),
    re.MULTILINE,
)
# Capitals tell SQL and environment variables from prose and keyword arguments, so this matches the original text.
_CAPITALIZED = compile_lazily(
    rf"\b(?:PASSWORD|IDENTIFIED BY) {_QUOTED}|(?:PASSWORD|PASSWD|PASSPHRASE|SSHPASS|_PASS|_PWD)={_WORD}"
)
# An unquoted value that fills a line of YAML, INI or properties. Code looks the same, so names with `_` or `.` pass.
_SETTING = compile_lazily(
    rf"(?:^|`)[ \t-]{{0,32}}+[\w.-]{{0,48}}{_NAME}(?:: |=| = (?=[a-z]{{1,32}}+-))([a-z0-9-]{{6,256}}+)(?= #|`|\r?$)",
    re.MULTILINE,
)
# Interpolations, paths, masks, redactions, and the code between two string literals.
_NOT_A_LITERAL = compile_lazily(r"\A(?:[\s/<\[{(%,)+]|[.~]/|\$[A-Za-z_])|\{\w*\}|\$\{|\A\W+\Z|\Apass\Z")
_INSTRUCTION = compile_lazily(r"(?:choose|enter|pick|use) (?:an?|your) .*pass(?:word|phrase)")
# Three words are a passphrase even if one of them is "secret" or "token".
_PASSPHRASE = compile_lazily(r"(?!.*(?:your|passw|change|example|here|xxx))[a-z]{3,}(?:[- ][a-z]{3,}){2,}")


def may_have_password(lowered: str) -> bool:
    """Clear most texts without compiling the patterns, which takes longer than a hook's own work."""
    for stem in _STEMS:  # twice as fast as any(), and this runs for every stored text
        if stem in lowered:
            return True
    return any(map(lowered.__contains__, _SHORT_OPTIONS)) and any(map(lowered.__contains__, _COMMANDS))


def find_passwords(text: str, lowered: str) -> Iterator[Match]:
    for pattern, subject in ((_ANNOUNCED, lowered), (_CAPITALIZED, text), (_SETTING, lowered)):
        for announced in pattern().finditer(subject):
            start, end = announced.span(announced.lastindex or 0)
            is_quoted = text[start - 1] in "\"'"
            value = text[start:end] if is_quoted else text[start:end].rstrip(".)")
            if is_literal(value) and (is_quoted or not secret_values.is_code(value)):
                yield Match("password", start, start + len(value))


def is_literal(value: str) -> bool:
    """Check that a value is not a placeholder, a reference, a description or a public default."""
    if len(value) < _VALUE_CHARS_MIN or secret_values.is_variable(value):
        return False
    if secret_values.is_password(value) and " " not in value and "{" not in value and not value.startswith("/"):
        return True
    word = value.lower()
    if word in ORDINARY_WORDS or word in DEFAULT_PASSWORDS or word in TYPE_NAMES:
        return False
    if _NOT_A_LITERAL().search(word) or _INSTRUCTION().fullmatch(word):
        return False
    return _PASSPHRASE().fullmatch(word) is not None or not secret_values.is_placeholder(value)
