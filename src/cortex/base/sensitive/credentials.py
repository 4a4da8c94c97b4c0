"""Pattern-based detection of keys, tokens, private keys and passwords.

This runs for every stored fact, so two cheap checks clear most texts: one for a long word, and one for a name such as
`password`. The time is linear for any input, because every repeat in the patterns is bounded or possessive.

The detect-secrets library (1.5.0, Apache-2.0) is not used. It takes milliseconds for one sentence and minutes for a
page that repeats one word, and it depends on an HTTP client.
"""

import binascii
import functools
import re
from collections.abc import Callable, Iterable, Iterator

from cortex.base.sensitive import password_sentences, password_syntax, password_words, secret_values
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sensitive.match import Match, find_exhaustively, is_note
from cortex.base.sensitive.password_words import ORDINARY_WORDS

_WORD_CHARS_MIN = 20
# Longer runs of characters are data, such as an image.
_RANDOM_CHARS_MAX = 256
# The minimum rate at which a run switches between words, capitals and digits. Random strings switch at every second
# character, and names rarely do.
_TURNS_MIN = 0.36
_CASE_LETTERS_MIN = 3
_HEADER_CHARS_MAX = 400
_DISTINCT_CHARS_MIN = 10

# Masks everything but white space, so that a substring search can find a long word. That is three times as fast as
# splitting.
_MASK_WORDS = bytes(code if chr(code).isspace() else ord("x") for code in range(256))
_LONG_RUN = b"x" * _WORD_CHARS_MIN
_LONG_WORD = compile_lazily(rf"(?<!\S)\S{{{_WORD_CHARS_MIN},}}+")
# URLs are skipped. Their random parts usually identify a document or a commit, and are rarely secret.
_RUN = compile_lazily(r"://[^\s\"'`<>]*+|(?<![A-Za-z0-9+/_-])(?P<run>[A-Za-z0-9+/_-]{24,}+)")
# Runs that are random but public: base64 hashes, public keys, IPFS ids, and the object ids of web services.
_PUBLIC = compile_lazily(
    r"sha[0-9]|AAAA|Qm[1-9A-HJ-NP-Za-km-z]{44}\Z"
    r"|(?:msg|toolu|req|resp|run|thread|asst|chatcmpl|pi|ch|cs|cus|sub|in|prod|price|evt|acct|seti)[_-]"
)
# Labels of values that are random but not secret. Session ids are left out, because they are secret.
_PUBLIC_LABEL = compile_lazily(
    r"(?:\b(?:(?:sha|md|blake)[\w-]{1,6}|h1)[:=]"
    r"|(?:(?:node|request|trace|message|document|file|folder|object|event|order|build|version)[ _-]?id|etag|checksum)"
    r"(?: is)?[\"'`:= ]{1,5})\Z",
    re.IGNORECASE,
)
_LABEL_CHARS_MAX = 20
# The public address of an Ethereum wallet or contract, alone or in a path. A private key has 64 digits.
_WALLET = compile_lazily(r"(?<![^/])0x[0-9A-Fa-f]{40}(?![^/])")
# Labels after which even such a value is a secret. A plain "token" is a currency there, and has an address.
_CREDENTIAL_LABEL = compile_lazily(
    r"(?:key|secret|pass(?:word|phrase)?|bearer|basic|auth|session|private|(?-i:TOKEN)|[_?&-]token"
    r"|(?:api|access|auth|authorization|bearer|refresh|session|secret|private|admin|bot|github|gitlab|slack|vault)"
    r"\W{0,3}token)"
    r"s?(?:[_-]?[0-9]{1,3})?(?: (?:for|of)(?: [\w-]{1,16}){1,3})?(?: is| was)?\W{1,8}\Z",
    re.IGNORECASE,
)
_CREDENTIAL_LABEL_CHARS_MAX = 80

_PRIVATE = compile_lazily(r"-----BEGIN (?:[A-Z0-9]{1,12} ){0,3}PRIVATE KEY(?: BLOCK)?-----")
_BODY = compile_lazily(r"[A-Za-z0-9+/]{24}")

# The connection strings of Go's MySQL driver.
_ADDRESS = compile_lazily(r"@(?:tcp|unix)\(")
_BEFORE_ADDRESS = compile_lazily(r":(?P<password>[^\s:/\"'`]{6,256})\Z")

# Every name in `_NAME` contains one of these substrings. Checking them first is three times as fast.
_NAME_PARTS = ("key", "pass", "token", "secret", "pwd", "credential", "authorization")
_NAME = compile_lazily(
    "password|passwort|passwd|passphrase|passcode|pass(?![a-z_])|pwd|token|credential|authorization"
    "|secret"
    + "".join(
        f"|{of}[ _-]?key" for of in ("api", "access", "account", "auth", "private", "signing", "encryption", "master")
    )
)
# The separators between a name and its value.
_SEPARATORS = (
    # `DB_PASSWORD = "…"`, `"password": "…"`, `**Password:** …`
    r"[\w-]{0,32}+\\?[\"'`\]*]{0,2}[ \t]{0,4}+(?:=>|:=|=|:(?:\*\*)?)",
    # The value is alone on the next line.
    r"(?:\*\*)?:(?:\*\*)?[ \t]{0,4}+(?:\r?\n|\\n){1,2}+[ \t]{0,16}+(?!\S{0,256}+[ \t]{1,4}+\S)",
    # The value is alone in the next cell of a table.
    r"[ \t]{0,64}+\|(?=[ \t]{0,64}+[^\s|]{6,256}+[ \t]{0,64}+\|)",
    # `<password>…</password>`
    r">(?=[^\s<]{6,256}+</)",
    # `--password …`
    r"(?:(?<=--pass)|(?<=-password)|(?<=-passphrase))[ \t]",
)
# The value follows its name after a separator, after words (`the password of the database is …`), or directly.
_VALUE = compile_lazily(
    rf"(?:(?P<sign>{'|'.join(_SEPARATORS)})"
    r"|(?P<told>(?!(?: in a URL)? removed\])[^.:;=\"'`\n]{0,48}? (?:is|was|to|now)(?: now)?:?)"
    r"(?=[ \t]{0,4}\S{0,64}(?:[0-9]|[a-z][A-Z]))"
    r"|(?P<bare>s?[ \t]))"
    r"[ \t]{0,4}+(?P<quote>\\?[\"'`])?(?:(?:[Bb]earer|[Bb]asic|[Tt]oken)[ \t]{1,4}+)?"
    r"(?P<value>(?(quote)(?:(?!(?P=quote))(?:\\\S|\S)){6,256}+|[^\s\"'`\\,;]{6,256}+))",
    re.ASCII,
)
# The same in other languages. They need a value that looks like a key, so few texts have to compile these patterns.
_KEY_RUN = b"x" * secret_values.SECRET_CHARS_MIN
_KEY = compile_lazily(rf"[A-Za-z0-9+/_-]{{{secret_values.SECRET_CHARS_MIN},256}}+")
_TRANSLATED_NAME = compile_lazily(password_words.KEY_LABELS)
_TRANSLATED_VALUE = compile_lazily(
    r"(?:(?P<sign>[^\W0-9]{0,4}[\"'`*]{0,2} ?[:：=](?:\*\*)?)"
    rf"|(?P<told>(?: (?:{'|'.join(sorted(password_words.OWNER_WORDS))})(?: [\w-]{{1,24}}){{1,3}}?"
    r"|(?: (?![ -~]))?[^\W0-9]{0,12}?)"
    rf"(?: (?:{'|'.join(password_words.TRANSLATED_LINKS)}):? | ?(?:{password_words.UNSPACED_LINKS})[:：]?| ?[:：]))"
    r"|(?P<bare>\w?[ \t]|(?<![!-~])))"
    r"[ \t]{0,4}+(?P<quote>[\"'`„“「]|«\s?)?(?P<value>[A-Za-z0-9+/_=.-]{16,256}+)(?![(\[])"
)
# "PASS" is also a test's result: in a table, where a label would begin its row, and before the name of a test.
_TEST_RESULT = compile_lazily(r"(?:\bPASS|[^\s|] *\| *(?i:pass))(?= *\|)|\bPASS(?=[:*]+ +(?:Test|test_|tests?[/.\s]))")
_CELL_CHARS_MAX = 80
# Every reportable value contains a digit, irregular capitals or an inner symbol.
_SECRET_HINT = compile_lazily(r"[0-9]|[a-z][A-Z]|[!#$%^&*?~|+]\w")
# Sequences that end an unquoted value, even if they might be part of it: `</password>`, `&next=`, and `)` in code.
_END = compile_lazily(r"</|&[\w.-]{1,32}=|(?<=\w)\)(?=[\s.|&)\]]|\Z)")
# An ARN only names a secret: `arn:aws:secretsmanager:eu-west-1:123456789012:secret:NAME`.
_SECRET_ARN = compile_lazily(r"\barn:[^\s\"']*secret\Z")
_ARN_CHARS_MAX = 100
# A `page_token` names a position in a list.
_PAGING = compile_lazily(r"(?:page|pagination|continuation|next)[ _-]?\Z")
# The tokens that APIs use as positions or ids, and fields that only identify a credential, such as `api_key_id`.
_POSITION_TOKEN = compile_lazily(
    r"(?:pag(?:e|ing|ination)|continu(?:e|ation)|next|prev(?:ious)?|(?:for|back)ward|start(?:ing)?|cursor|scroll|skip"
    r"|sync|delta|change|resum(?:e|ption)|sequence|idempotency|request|device|push)[ _-]?token\Z"
)
_ID_LABEL = compile_lazily(r"[\w-]{0,32}(?:[_-](?i:id|uuid|address)|Id|ID|Address)\b")
_AWS_SECRET_CHARS = 40

_URL_SAFE = str.maketrans("-_", "+/")
_ENCODED_CHARS_MIN = 16
# A word before the encoded part, as in `users/…` and `order_…`.
_ID_PREFIX = compile_lazily(r"[A-Za-z]{0,16}[0-9]?[/_-]")
_ID_SUFFIX = compile_lazily(r"/[a-z]{3,16}\Z")
# GitHub's node ids: a type, then a MessagePack array that begins with 0 and a number.
_NODE_ID = compile_lazily(r"[A-Z]{1,8}_(?:k[gw]|l[AQ])D[NOP]")
# A readable label before binary data, as in `cursor:v2:…`.
_LABELLED_DATA = compile_lazily(r"[a-z]{4,}:v[0-9]:")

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

# The time is linear for any input: a match starts only at the beginning of a run of letters, digits, dashes and `_`,
# and repeats are possessive.
_FORMS: tuple[tuple[str, str], ...] = (
    ("AWS access key", r"(?:AKIA|ASIA|ABIA|ACCA)[A-Z2-7]{16}"),
    ("GitHub token", r"gh[opsur]_[A-Za-z0-9]{36,}+|github_pat_\w{40,}+"),
    ("GitLab token", r"gl(?:pat|ptt|dt|rt|cbt|soat|ft|oas|imt|agent|ffct)-[\w-]{20,}+"),
    ("Google API key", r"AIza[\w-]{35}"),
    ("Google OAuth credential", r"GOCSPX-[\w-]{20,}+|ya29\.[\w-]{20,}+"),
    ("Slack token", r"xox[a-z]-[\w-]{20,}+|xapp-[\w-]{20,}+"),
    ("Slack webhook", r"hooks\.slack\.com/(?:services|workflows|triggers)/\w{8,}+/\w{8,}+/\w{16,}+"),
    ("Discord webhook", r"discord(?:app)?\.com/api/webhooks/[0-9]{16,}+/[\w-]{40,}+"),
    ("Discord token", r"[MNO][\w-]{22,28}+\.[\w-]{6}\.[\w-]{27,}+"),
    ("Stripe key", r"[rs]k_(?:live|test|org)_\w{16,}+|whsec_[\w+/=-]{24,}+"),
    ("Anthropic key", r"sk-ant-[\w-]{20,}+"),
    ("OpenAI key", r"sk-(?:proj|svcacct|admin|None)-[\w-]{20,}+|sk-[A-Za-z0-9]{32,}+"),
    ("OpenRouter key", r"sk-or-v1-[0-9a-f]{64}"),
    ("SendGrid key", r"SG\.[\w-]{16,32}+\.[\w-]{32,}+"),
    ("Twilio key", r"SK[0-9a-f]{32}"),
    ("Mailgun key", r"key-[0-9a-f]{32}"),
    ("Mailchimp key", r"[0-9a-f]{32}-us[0-9]{1,2}"),
    ("npm token", r"npm_[A-Za-z0-9]{36}"),
    ("PyPI token", r"pypi-AgE[\w-]{50,}+"),
    ("RubyGems key", r"rubygems_[0-9a-f]{48}"),
    ("Docker token", r"dckr_(?:pat|oat)_[\w-]{24,}+"),
    ("Hugging Face token", r"(?:hf|api_org)_[A-Za-z]{34}"),
    ("DigitalOcean token", r"do[opr]_v1_[0-9a-f]{64}"),
    ("Shopify token", r"shp(?:at|ca|pa|ss|tka)_[0-9a-fA-F]{32}"),
    ("Square token", r"sq0(?:atp|csp|idp)-[\w-]{22,}+|EAAA[\w-]{60}"),
    ("Databricks token", r"dapi[0-9a-f]{32}"),
    ("Heroku key", r"HRKU-[\w-]{36,}+"),
    ("Atlassian token", r"AT(?:ATT|CTT|BB)[\w-]{24,}+"),
    ("Notion token", r"ntn_[A-Za-z0-9]{40,}+|secret_[A-Za-z0-9]{43}"),
    ("Linear key", r"lin_(?:api|oauth)_[A-Za-z0-9]{40,}+"),
    ("New Relic key", r"NRAK-[A-Z0-9]{27}"),
    ("Grafana token", r"gl(?:sa|c)_[\w+/=-]{32,}+"),
    ("Sentry token", r"sntr(?:ys|yu)_[\w+/=-]{40,}+"),
    ("Vault token", r"hv[bsr]\.[\w-]{24,}+"),
    ("Doppler token", r"dp\.(?:pt|st|ct|sa|scim|audit)\.[\w.-]{40,}+"),
    ("Postman key", r"PMAK-[0-9a-f]{24}-[0-9a-f]{34}"),
    ("Supabase key", r"sb(?:p|_secret)_[\w-]{28,}+"),
    ("Groq key", r"gsk_[A-Za-z0-9]{40,}+"),
    ("xAI key", r"xai-[A-Za-z0-9]{60,}+"),
    ("Replicate token", r"r8_[A-Za-z0-9]{37}"),
    ("Perplexity key", r"pplx-[A-Za-z0-9]{40,}+"),
    ("Telegram token", r"(?:bot)?[0-9]{8,10}:AA[\w-]{33}"),
    ("Azure client secret", r"[\w~.-]{3}[0-9]Q~[\w~.-]{31,34}+"),
    ("age key", r"AGE-SECRET-KEY-1[A-Z0-9]{58}"),
    ("Airtable token", r"pat[A-Za-z0-9]{14}\.[0-9a-f]{64}"),
    ("Figma token", r"figd_[\w-]{40,}+"),
    ("Pulumi token", r"pul-[0-9a-f]{40}"),
    ("Brevo key", r"xkeysib-[0-9a-f]{64}-[A-Za-z0-9]{16}"),
    ("Alibaba Cloud key", r"LTAI[A-Za-z0-9]{12,26}+"),
    ("1Password token", r"ops_eyJ[\w-]{100,}+"),
    ("CircleCI token", r"CCI(?:PAT|PRJ)_[A-Za-z0-9]{22}_[0-9a-f]{40}"),
    ("Azure shared access signature", r"sig=[A-Za-z0-9%]{43,}+(?<=%3[Dd])"),
    ("Zapier webhook", r"hooks\.zapier\.com/hooks/catch/[0-9]{4,}+/\w{6,}+"),
    ("Cortex API key", r"ctx_(?=[a-z0-9_-]{0,42}+[A-Z])[\w-]{43}"),
    ("JSON web token", r"eyJ[\w-]{10,}+\.eyJ[\w-]{10,}+\.[\w-]{10,}+"),
)


def mentions_credential(text: str) -> bool:
    """Check whether a text has a name such as "password" or "API key", with or without a value."""
    return _NAME().search(text.lower()) is not None


def find(text: str) -> tuple[Match, ...]:
    """Return the credentials in a text, in order and without overlaps. Any random string counts as one."""
    return find_exhaustively(text, _list_matches)


def find_recognisable(text: str) -> tuple[Match, ...]:
    """Like `find`, but only for credentials that their format or label identifies. Random ids and page tokens pass."""
    return find_exhaustively(text, _list_recognisable)


def _list_recognisable(text: str) -> list[Match]:
    matches = _list_matches(text, skips_ids=True)
    has_aws_key = any(match.kind == "AWS access key" for match in matches)

    def is_recognisable(match: Match) -> bool:
        if match.kind != "random string" or text.endswith(("Bearer ", "bearer "), 0, match.start):
            return True
        return has_aws_key and match.end - match.start == _AWS_SECRET_CHARS  # the secret half has no format

    return list(filter(is_recognisable, matches))


def _list_matches(text: str, *, skips_ids: bool = False) -> list[Match]:
    matches: list[Match] = []
    words = text.encode("ascii", "replace").translate(_MASK_WORDS)
    if _LONG_RUN in words:
        for word in _LONG_WORD().finditer(text):
            matches += _find_in_word(text, *word.span())
        if "PRIVATE KEY" in text:
            matches += _find_private_keys(text)
    # The Turkish İ is the only capital whose lowercase form has two characters, which would shift all offsets.
    lowered = text.replace("İ", "i").lower()
    if "@" in text or "=" in text:
        matches += find_passwords(text, lowered)
    if _contains_any(lowered, _NAME_PARTS):
        matches += _find_named_values(text, _list_names(text, lowered), _VALUE, skips_ids=skips_ids)
    if _KEY_RUN in words and _contains_any(lowered, password_words.KEY_STEMS) and _may_have_key(text, lowered):
        names = _TRANSLATED_NAME().finditer(lowered)
        matches += _find_named_values(text, names, _TRANSLATED_VALUE, skips_ids=skips_ids)
    if password_sentences.mentions_password(lowered):
        matches += password_sentences.find_passwords(text, lowered)
    if password_syntax.may_have_password(lowered):
        matches += password_syntax.find_passwords(text, lowered)
    if "@" in text:
        matches += _find_before_addresses(text)
    return [match for match in matches if not is_note(text, match)]


def _contains_any(text: str, parts: tuple[str, ...]) -> bool:
    for part in parts:  # noqa: SIM110  # twice as fast as any(), and this runs for every stored text
        if part in text:
            return True
    return False


def _find_in_word(text: str, start: int, end: int) -> Iterator[Match]:
    for token in get_token_pattern().finditer(text, start, end):
        # Skip placeholders such as `ghp_xxxxxxxx`, and the example keys in the AWS documentation.
        if len(set(token[0])) >= _DISTINCT_CHARS_MIN and "EXAMPLE" not in token[0]:
            yield Match(_identify_token(text, token.start()), *token.span())
    for candidate in _RUN().finditer(text, start, end):
        run = candidate["run"]
        if not run or len(run) > _RANDOM_CHARS_MAX or not _is_random(run):
            continue
        if not (_has_public_label(text, candidate.start()) or _is_wallet_address(text, candidate.start(), run)):
            yield Match("random string", *candidate.span())


def _is_random(run: str) -> bool:
    letters = {char for char in run if char.isalpha()}
    capitals = sum(map(str.isupper, letters))
    if min(capitals, len(letters) - capitals) < _CASE_LETTERS_MIN or _PUBLIC().match(run):
        return False
    return (
        secret_values.count_turns(run) >= _TURNS_MIN * len(run)
        and any(map(str.isdigit, run))
        and not _is_encoded_identifier(run)
    )


def _has_public_label(text: str, start: int) -> bool:
    return _PUBLIC_LABEL().search(text[max(0, start - _LABEL_CHARS_MAX) : start]) is not None


def _is_wallet_address(text: str, start: int, value: str) -> bool:
    """Check whether a value's only random part is a wallet address, and its label does not call it a credential."""
    rest = _WALLET().sub("", value)
    if rest == value or _is_random(rest):
        return False
    return _CREDENTIAL_LABEL().search(text, max(0, start - _CREDENTIAL_LABEL_CHARS_MAX), start) is None


def _find_private_keys(text: str) -> Iterator[Match]:
    at = 0
    while header := _PRIVATE().search(text, at):
        at = header.end()
        if _BODY().search(text, at, at + _HEADER_CHARS_MAX):
            end = text.find("-----END", at)
            at = len(text) if end < 0 else end
            yield Match("private key", header.start(), at)


def _find_before_addresses(text: str) -> Iterator[Match]:
    for address in _ADDRESS().finditer(text):
        login = _BEFORE_ADDRESS().search(text, max(0, address.start() - 257), address.start())
        if login is not None and password_syntax.is_literal(login["password"]):
            yield Match("password", *login.span("password"))


def _list_names(text: str, lowered: str) -> Iterable[re.Match[str]]:
    first = _NAME().search(lowered)
    if first is None or _SECRET_HINT().search(text, first.end()) is None:
        return ()
    return _NAME().finditer(lowered, first.start())


def _may_have_key(text: str, lowered: str) -> bool:
    for run in _KEY().finditer(text):
        before = lowered[max(0, run.start() - _CREDENTIAL_LABEL_CHARS_MAX) : run.start()]
        has_label = any(map(str.isdigit, run[0])) and _contains_any(before, password_words.KEY_STEMS)
        if has_label and secret_values.is_key(run[0]):
            return True
    return False


def _find_named_values(
    text: str, names: Iterable[re.Match[str]], values: Callable[[], re.Pattern[str]], *, skips_ids: bool
) -> Iterator[Match]:
    for name in names:
        assignment = values().match(text, name.end())
        if assignment is None or (name[0] == "pass" and _is_verb_or_result(name, assignment)):
            continue
        value = _extract_value(assignment)
        kind = "password" if name[0].startswith(("pass", "pwd")) else "secret"
        if _is_reference(assignment, value) or _SECRET_ARN().search(
            text, max(0, name.start() - _ARN_CHARS_MAX), name.end()
        ):
            continue
        if _is_page_token(name, value) or (skips_ids and _is_id_label(name, text)):
            continue
        start = assignment.start("value")
        if name[0] == "token" and "/" not in value and _is_wallet_address(text, start, value):
            continue
        if secret_values.is_password(value) and (
            (kind == "password" and assignment["bare"] is None) or secret_values.is_key(value)
        ):
            yield Match(kind, start, start + len(value))


def _is_verb_or_result(name: re.Match[str], assignment: re.Match[str]) -> bool:
    """Check whether "pass" is the verb, or the result of a test."""
    if assignment["sign"] is None:
        return True
    results = _TEST_RESULT().finditer(assignment.string, max(0, name.start() - _CELL_CHARS_MAX), assignment.end())
    return any(result.start() <= name.start() < result.end() for result in results)


def _is_page_token(name: re.Match[str], value: str) -> bool:
    paging = _PAGING().search(name.string, max(0, name.start() - _LABEL_CHARS_MAX), name.start())
    return paging is not None and name[0] == "token" and _is_encoded_identifier(value)


def _is_id_label(name: re.Match[str], text: str) -> bool:
    position = _POSITION_TOKEN().search(name.string, max(0, name.start() - _LABEL_CHARS_MAX), name.end())
    return position is not None or _ID_LABEL().match(text, name.end()) is not None


def _extract_value(assignment: re.Match[str]) -> str:
    value = assignment["value"]
    return (value if assignment["quote"] is not None else _END().split(value, maxsplit=1)[0]).rstrip(".:!?")


def _is_reference(assignment: re.Match[str], value: str) -> bool:
    """Check whether the value only describes or refers to a secret, in words or in code."""
    if assignment["told"] is not None:
        is_topic = assignment["told"].split()[0] in password_words.TOPIC_WORDS and not secret_values.is_key(value)
        if is_topic or secret_values.is_technical_name(value):
            return True
    return assignment["quote"] is None and secret_values.is_code(value)


def _is_encoded_identifier(run: str) -> bool:
    """Check whether a run of base64 or base64url decodes to readable text or is a known kind of id."""
    run = _ID_SUFFIX().sub("", run.rstrip("="))
    while len(run) >= _ENCODED_CHARS_MIN:
        if _NODE_ID().match(run) or _decodes_to_text(run):
            return True
        prefix = _ID_PREFIX().match(run)
        if prefix is None:
            break
        run = run[prefix.end() :]
    return False


def _decodes_to_text(run: str) -> bool:
    decodable = run[:-1] if len(run) % 4 == 1 else run
    try:
        data = binascii.a2b_base64(decodable.translate(_URL_SAFE) + "==")
        if _LABELLED_DATA().match(data.decode("latin-1")):
            return True
        # `echo` adds a line break, and UTF-16 adds a zero byte to each letter.
        return data.translate(None, b"\0\t\r\n").decode().isprintable()
    except ValueError:
        return False


# Passwords in connection strings. They are found by position, so all-letter and all-digit values count too.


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


@functools.cache
def get_token_pattern() -> re.Pattern[str]:
    """Return the pattern for all formats. It is compiled on first use, since that takes milliseconds."""
    # The regex engine quickly skips branches that begin with a literal. Capturing groups would prevent that, so
    # `_identify_token` finds the kind in a second pass. A letter after a backslash is an escape, not part of the token.
    return re.compile(rf"(?<!(?<!\\)[\w-])(?:{'|'.join(form for _, form in _FORMS)})(?![\w-])", re.ASCII)


def _identify_token(text: str, start: int) -> str:
    return next(kind for kind, form in _FORMS if re.compile(rf"(?:{form})(?![\w-])", re.ASCII).match(text, start))
