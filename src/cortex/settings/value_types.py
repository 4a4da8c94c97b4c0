"""The types of settings, which validate a raw value and convert it to its final form."""

import os
import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct, structs

from cortex.base import limits
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.errors import Invalid
from cortex.settings import project_detection
from cortex.settings.toml_file import BACKSLASH_HINT

SIDECAR_FROM_MAX = 1_000_000_000
ENDPOINT_TIMEOUT_MS_MIN = 100
ENDPOINT_TIMEOUT_MS_MAX = 600_000
ENDPOINT_KEY_CHARS_MAX = 4_096
ENDPOINT_MODEL_CHARS_MAX = 256
TEXT_PREFIX_CHARS_MAX = 256
ANSWERS_MOST = 1_000_000
TOOL_RESULT_TOKENS_MIN = 512
WITNESSES_MAX = 16
BUSY_TIMEOUT_MS_MAX = 600_000
CHECKPOINT_SECONDS_MAX = 366 * 86_400
CONNECTIONS_MAX = 100_000
WORKERS_MAX = 64
DEADLINE_MS_MIN = 100
DEADLINE_MS_MAX = 3_600_000
MEMORY_MB_MAX = 1 << 20
TOKEN_SECONDS_MAX = 86_400
ACCESS_RULES_MAX = 200

type Value = str | int | Path | tuple[str, ...] | None

TOOL_PRESETS = ("memory", "trust", "code", "all")
TOOL_NAME_STYLES = ("underscore", "dotted")
EMBEDDERS = ("local", "http", "none")
FUSIONS = ("scores", "rrf")
LOG_FORMATS = ("text", "json")
PERSONAL_DATA = ("flag", "refuse")
LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
LOG_LEVELS = ("debug", "info", "warning", "error")

# The pattern for agent names.
AGENT_PATTERN = rf"[A-Za-z0-9._@-]{{1,{limits.AGENT_CHARS_MAX}}}"

_INTEGER = compile_lazily(r"-?[0-9]{1,18}")
# A single letter is a Windows drive, not a scheme. One slash is enough, since Path collapses `//`.
_URL = compile_lazily(r"([a-z][a-z0-9+.-]+):/|(file):", re.IGNORECASE)
_ENDPOINT = compile_lazily(r"https?://[!-~]+", re.IGNORECASE)
_WITNESS_FILE = compile_lazily(r"(file|git):(.+)", re.DOTALL)
_WITNESS_URL = compile_lazily(r"(https?://[!-~]+) ([!-~]+\+[0-9a-f]{8}\+[A-Za-z0-9+/]+={0,2})")
# SQLAlchemy's URLs also name a driver.
_POSTGRES = compile_lazily(r"\s*postgres(?:ql)?(?:\+\w+)?://", re.IGNORECASE)
_REDIS = compile_lazily(r"(?:rediss?|unix)://[!-~]+")
_HOST = r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]{0,252})|[0-9A-Fa-f:]{2,45})"
_NODE = r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}"
_PEER = rf"(?:{_NODE}=\[[0-9A-Fa-f:]{{2,45}}\]|(?:{_NODE}=)?[A-Za-z0-9][A-Za-z0-9.-]{{0,252}})(?::[1-9][0-9]{{0,4}})?"
_SURREAL_URL = compile_lazily(r"(?:ws|http)s?://[A-Za-z0-9.:\[\]_-]{1,260}(?:/[A-Za-z0-9._/-]{0,260})?")
_SHOWN_CHARS = 60

# Matches ${NAME}, ${env:NAME} and ${NAME:-default}. Patterns are compiled lazily, since most processes need none.
_BRACED = r"\$\{(?:env:)?(?P<braced>[^{}]{1,200}?)(?::-(?P<default>(?:[^{}]|\{[^{}]*\})*))?\}"
_ANY = rf"{_BRACED}|\$(?:env:)?(?P<bare>[A-Za-z_][A-Za-z0-9_]*)|%(?P<windows>[A-Za-z_][A-Za-z0-9_]*)%"
_HOME_NAMES = ("home", "userprofile", "userhome")


class Secret(str):
    """A string that is hidden in the `repr` of any object that contains it."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "Secret()"


class RawSetting(Struct, frozen=True):
    """A value as the user wrote it, with its origin and the context for resolving paths."""

    value: object
    origin: str
    base: Path  # where relative paths start
    person: Path | None  # what `~` means
    text: bool = False  # true for the environment or a flag, where a number is given as text
    within: Path | None = None  # the repository's root, if the value comes from a repository's file
    environ: Mapping[str, str] = {}  # the values of placeholders in a path


class SettingType(Struct, frozen=True):
    """A description of the accepted values, and a function that parses a value or returns None if it is invalid."""

    accepts: str
    read: Callable[[RawSetting], Value]


def is_postgres_url(value: object) -> bool:
    return isinstance(value, str) and "://" in value and _POSTGRES().match(value) is not None


def resembles_postgres_url(value: object) -> bool:
    """Check for a mistyped or quoted URL, or for libpq's other syntax."""
    if not isinstance(value, str) or not (":" in value[2:] or "=" in value):  # most paths need no pattern
        return False
    return re.search(r"(?i)postgres(ql)?(://|[:/]+[^/]*:.*@)|(^|\s)(host|dbname|password)=", value) is not None


def describe_value(value: object) -> str:
    """Describe a value briefly for an error message. `repr` fails on deep tables and huge numbers."""
    if isinstance(value, dict | list | tuple):
        return "a table" if isinstance(value, dict) else "a list"
    if is_postgres_url(value) or resembles_postgres_url(value):
        return "a PostgreSQL URL"
    if isinstance(value, int) and value.bit_length() > 64:
        return "a very large number"
    return repr(value)[:_SHOWN_CHARS] if value != "" else "empty"


def _make_integer_type(low: int, high: int) -> SettingType:
    def read(raw: RawSetting) -> Value:
        value = raw.value
        if raw.text and isinstance(value, str) and _INTEGER().fullmatch(value):
            value = int(value)
        if isinstance(value, bool) or not isinstance(value, int):
            return None
        return value if low <= value <= high else None

    return SettingType(f"a whole number from {low} to {high}", read)


def _make_pattern_type(pattern: str, accepts: str) -> SettingType:
    def read(raw: RawSetting) -> Value:
        return raw.value if isinstance(raw.value, str) and re.fullmatch(pattern, raw.value) else None

    return SettingType(accepts, read)


def _make_lenient_switch(*other_values: str) -> SettingType:
    """Return the type of a switch that scripts set. It also takes their usual spellings, such as `0` and `false`."""
    spellings = dict.fromkeys(("on", "1", "true", "yes"), "on") | dict.fromkeys(("off", "0", "false", "no"), "off")
    spellings |= {value: value for value in other_values}
    return SettingType(", ".join([*other_values, "on or off"]), lambda raw: spellings.get(str(raw.value).lower()))


def _read_path(raw: RawSetting) -> Value:
    value = raw.value
    if isinstance(value, str):
        value = _expand_path(value, raw.environ, raw.person)
    if not isinstance(value, str | Path) or not str(value) or "\0" in str(value):
        return None
    if str(value)[1:2] == ":" and any(char in str(value) for char in "\b\t\n\f\r"):  # TOML accepts "C:\temp"
        raise Invalid(f"the path {str(value)[:80]!r} contains a control character", BACKSLASH_HINT)
    if ":" in str(value) and (url := _URL().match(str(value))):
        # Show only the scheme, since a URL may contain a password.
        scheme = url[1] or url[2]
        hint = "to use a server, set --url or CORTEX_URL"
        if scheme.startswith("postgres"):
            hint = "pass a PostgreSQL URL as a string, and only for `db`"
        raise Invalid(f"expected a path, but got a URL ({scheme}:)", hint)
    return raw.base / _expand_tilde(Path(value), raw.person)


def _expand_tilde(path: Path, user_home: Path | None) -> Path:
    if path.parts[:1] == ("~",) and user_home is not None:
        return user_home.joinpath(*path.parts[1:])
    try:
        return path.expanduser()
    except RuntimeError:
        raise Invalid(f"cannot find the home folder in {path}", "use the full path") from None


def _read_project(raw: RawSetting) -> Value:
    if not isinstance(raw.value, str):
        return None
    name = project_detection.check_name(raw.value)
    if raw.within is not None and name == project_detection.USER:
        # Otherwise cloned code could store facts that appear in every other project.
        raise Invalid(
            f"a repository cannot use the project {project_detection.USER!r}", "give the repository its own name"
        )
    owner, _, rest = name.partition("/")
    if raw.within is not None and rest and owner.lower() != project_detection.read_remote_owner(raw.within):
        # Otherwise cloned code could expose another project's facts to any agent that works in it.
        raise Invalid(
            f"the owner {owner!r} in {name!r} does not match the repository's remote",
            "remove the line, and set CORTEX_PROJECT if you want that project",
        )
    return name


def _read_endpoint(raw: RawSetting) -> Value:
    value = raw.value
    if not isinstance(value, str) or len(value) > limits.ENDPOINT_URL_CHARS_MAX or not _ENDPOINT().fullmatch(value):
        return None
    try:
        parts = urlsplit(value)
        usable = bool(parts.hostname) and parts.port != 0
    except ValueError:  # unclosed brackets, or an invalid port
        return None
    if "@" in parts.netloc:
        # URLs are not hidden in output, so they must not contain secrets.
        raise Invalid("the URL contains a user name or password", "remove it; API keys have their own setting")
    return value if usable else None


def is_secure_url(url: str) -> bool:
    """Check that a URL may carry OAuth's codes and tokens: it uses HTTPS, or HTTP on loopback."""
    parts = urlsplit(url)
    return parts.scheme == "https" or (parts.scheme == "http" and parts.hostname in LOOPBACK_HOSTS)


def _read_issuer(raw: RawSetting) -> str | None:
    url = _read_endpoint(raw)
    return url if isinstance(url, str) and is_secure_url(url) and not {"?", "#"} & set(url) else None


def _read_public_url(raw: RawSetting) -> Value:
    """Read an origin in the form that browsers and clients send, because OAuth compares it as a string."""
    url = (_read_issuer(raw) or "").lower().removesuffix("/")
    if not re.fullmatch(r"https?://[a-z0-9.:\[\]-]+", url):
        return None
    return url.removesuffix(":443" if url.startswith("https:") else ":80")


def _read_access_rules(raw: RawSetting) -> Value:
    from cortex.settings.access_rules import parse_rule  # only a server has rules

    value = raw.value
    # A comma elsewhere may be part of a group's name.
    rules = re.split(r"\s*[,;\n]\s*(?=(?:group|domain|email):)", value.strip()) if isinstance(value, str) else value
    if not isinstance(rules, list | tuple) or len(rules) > ACCESS_RULES_MAX:
        return None
    return tuple(rules) if all(isinstance(rule, str) and parse_rule(rule) for rule in rules) else None


def _read_webhook(raw: RawSetting) -> Value:
    # Anyone who knows a webhook's URL can post to it, so it is treated as a secret.
    try:
        url = _read_endpoint(raw)
    except Invalid:
        return None
    return Secret(url) if isinstance(url, str) else None


def _read_witnesses(raw: RawSetting) -> Value:
    value = raw.value
    names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list | tuple) or len(names) > WITNESSES_MAX:
        return None
    witnesses = [_read_witness(raw, name) for name in names]
    return tuple(dict.fromkeys(name for name in witnesses if name is not None)) if all(witnesses) else None


def _read_witness(raw: RawSetting, name: object) -> str | None:
    matched = _WITNESS_FILE().fullmatch(name) if isinstance(name, str) else None
    if matched is not None:
        path = _read_path(structs.replace(raw, value=matched[2]))
        return None if path is None else f"{matched[1]}:{path}"
    return name if isinstance(name, str) and _WITNESS_URL().fullmatch(name) else None


def _read_redis(raw: RawSetting) -> Value:
    value = raw.value
    usable = isinstance(value, str) and len(value) <= limits.ENDPOINT_URL_CHARS_MAX and _REDIS().fullmatch(value)
    return Secret(value) if usable else None


def _read_surreal_urls(raw: RawSetting) -> Value:
    value = raw.value
    if isinstance(value, str) and ("@" in value or "?" in value):  # the usual error message would show the secret
        raise Invalid("the URL contains a user, a password or a query", "use surreal.user and surreal.password")
    urls = [url.strip() for url in value.split(",")] if isinstance(value, str) else value
    if not isinstance(urls, list | tuple) or len(urls) > limits.HOSTS_MAX:
        return None
    usable = list(urls) == ["embedded"] or all(isinstance(url, str) and _SURREAL_URL().fullmatch(url) for url in urls)
    return tuple(dict.fromkeys(urls)) if usable else None


def _is_network(name: str) -> bool:
    from ipaddress import ip_network  # slow to import, and only servers have such settings

    try:
        ip_network(name)
    except ValueError:
        return False
    return True


def _make_list_type(fits: Callable[[str], object], accepts: str) -> SettingType:
    """Return the setting type for a list of up to HOSTS_MAX strings that pass `fits` (TOML or comma-separated)."""

    def read(raw: RawSetting) -> Value:
        value = raw.value
        names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
        if not isinstance(names, list | tuple) or len(names) > limits.HOSTS_MAX:
            return None
        usable = all(isinstance(name, str) and fits(name) for name in names)
        return tuple(dict.fromkeys(name.lower() for name in names)) if usable else None

    return SettingType(f"a comma-separated list of up to {limits.HOSTS_MAX} {accepts}", read)


def _read_secret(raw: RawSetting) -> Value:
    value = raw.value
    max_chars = ENDPOINT_KEY_CHARS_MAX
    return Secret(value) if isinstance(value, str) and re.fullmatch(rf"[!-~]{{1,{max_chars}}}", value) else None


def _read_passphrase(raw: RawSetting) -> Value:
    value = raw.value
    usable = isinstance(value, str) and 0 < len(value) <= limits.PASSPHRASE_CHARS_MAX and value.isprintable()
    return Secret(value) if usable else None


def _read_storage(raw: RawSetting) -> Value:
    """Read a bucket prefix or a folder, and add a trailing slash."""
    value = raw.value
    if isinstance(value, str) and value.startswith("s3://"):
        if "@" in value:
            raise Invalid("the URL contains credentials", "set s3.access_key and s3.secret_key instead")
        return f"{value.removesuffix('/')}/"
    path = None if ":" in str(value) and _URL().match(str(value)) else _read_path(raw)
    return None if path is None else f"{path}/"


def _read_presets(raw: RawSetting) -> Value:
    value = raw.value
    names = [name.strip() for name in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list | tuple) or not names or not all(name in TOOL_PRESETS for name in names):
        return None
    return tuple(dict.fromkeys(names))


PATH = SettingType("a path", _read_path)
PROJECT = SettingType(f"a project name of 1 to {limits.NAME_CHARS_MAX} characters", _read_project)
AGENT = _make_pattern_type(
    AGENT_PATTERN,
    f"1 to {limits.AGENT_CHARS_MAX} of the characters A-Z a-z 0-9 . _ @ -",
)
PRESETS = SettingType(f"a comma-separated list of {', '.join(TOOL_PRESETS)}", _read_presets)
STYLE = _make_pattern_type("|".join(TOOL_NAME_STYLES), f"one of {', '.join(TOOL_NAME_STYLES)}")
READERS_SETTING_MAX = 4 * limits.READERS_MAX
READERS = _make_integer_type(1, READERS_SETTING_MAX)
BATCH = _make_integer_type(1, limits.QUEUE_OPS_MAX)
BUSY = _make_integer_type(0, BUSY_TIMEOUT_MS_MAX)
LEAVES = _make_integer_type(1, limits.SEQ_MAX)
SECONDS = _make_integer_type(1, CHECKPOINT_SECONDS_MAX)
TOKENS = _make_integer_type(limits.RECALL_TOKENS_MIN, limits.RECALL_TOKENS_MAX)
PROMPT_TOKENS = _make_integer_type(0, limits.PROMPT_TOKENS_MAX)
DAILY_TOKENS = _make_integer_type(2_000, 10**15)
USER_PREFIXES = _make_list_type(partial(re.fullmatch, r"[a-z0-9][a-z0-9._/-]*"), "prefixes such as users")
STRUCTURED = _make_pattern_type("auto|on|off", "one of auto, on, off")
LOCAL_MODEL = _make_pattern_type("english|multilingual", "one of english, multilingual")
RESULT_TOKENS = _make_integer_type(TOOL_RESULT_TOKENS_MIN, limits.RECALL_TOKENS_MAX)
EMBEDDER = _make_pattern_type("|".join(EMBEDDERS), f"one of {', '.join(EMBEDDERS)}")
ENDPOINT = SettingType("a URL that begins with http:// or https://", _read_endpoint)
MODEL = _make_pattern_type(
    rf"[!-~](?:[ -~]{{0,{ENDPOINT_MODEL_CHARS_MAX - 2}}}[!-~])?",
    f"1 to {ENDPOINT_MODEL_CHARS_MAX} ASCII characters",
)
TEXT_PREFIX = _make_pattern_type(
    rf"[^\x00\ud800-\udfff]{{1,{TEXT_PREFIX_CHARS_MAX}}}", f"1 to {TEXT_PREFIX_CHARS_MAX} characters"
)
KEY = SettingType(f"1 to {ENDPOINT_KEY_CHARS_MAX} ASCII characters without spaces", _read_secret)
PASSPHRASE = SettingType(f"1 to {limits.PASSPHRASE_CHARS_MAX} printable characters", _read_passphrase)
STORAGE = SettingType("a folder, or s3://BUCKET/PREFIX", _read_storage)
BACKUPS_KEPT = _make_integer_type(0, 100_000)
REGION = _make_pattern_type(r"[A-Za-z0-9_-]{1,63}", "a region such as eu-central-1")
FUSION = _make_pattern_type("|".join(FUSIONS), f"one of {', '.join(FUSIONS)}")
WITNESSES = SettingType(
    f"a comma-separated list of up to {WITNESSES_MAX} of file:PATH, git:PATH or URL VKEY", _read_witnesses
)
WEBHOOK = SettingType("a URL that begins with http:// or https://, without a user name or password", _read_webhook)
EVERY = _make_integer_type(0, CHECKPOINT_SECONDS_MAX)
SIDECAR_FROM = _make_integer_type(0, SIDECAR_FROM_MAX)
ENDPOINT_WAIT = _make_integer_type(ENDPOINT_TIMEOUT_MS_MIN, ENDPOINT_TIMEOUT_MS_MAX)
HOST = _make_pattern_type(_HOST, "a host name or an address")
PORT = _make_integer_type(0, 65_535)
HOSTS = _make_list_type(partial(re.fullmatch, _HOST), "host names")
ORIGINS = _make_list_type(
    partial(re.fullmatch, r"https?://[A-Za-z0-9.:\[\]-]{1,260}"), "origins such as https://example.org"
)
ETCD_ENDPOINTS = _make_list_type(
    partial(re.fullmatch, r"https?://[A-Za-z0-9.:\[\]_-]{1,260}"), "URLs such as https://etcd1:2379"
)
NODE = _make_pattern_type(_NODE, "1 to 63 of the characters A-Z a-z 0-9 . _ -")
PEERS = _make_list_type(lambda peer: re.fullmatch(_PEER, peer), "of HOST, NAME=HOST or NAME=HOST:PORT")
NETWORKS = _make_list_type(_is_network, "addresses and networks such as 10.0.0.0/8")
CONNECTIONS = _make_integer_type(1, CONNECTIONS_MAX)
WORKERS = _make_integer_type(1, WORKERS_MAX)
DEADLINE = _make_integer_type(DEADLINE_MS_MIN, DEADLINE_MS_MAX)
PUBLIC_URL = SettingType("an https:// URL without a path, or http:// on loopback", _read_public_url)
ISSUER = SettingType("an https:// URL, or http:// on loopback", _read_issuer)
TOKEN_SECONDS = _make_integer_type(1, TOKEN_SECONDS_MAX)
ACCESS_RULES = SettingType(
    f"a comma-separated list of up to {ACCESS_RULES_MAX} rules such as 'group:dev write acme/*'", _read_access_rules
)
SWITCH = _make_pattern_type("on|off", "on or off")
AUTO_SWITCH = _make_pattern_type("auto|on|off", "auto, on or off")
LENIENT_SWITCH = _make_lenient_switch()
LENIENT_AUTO_SWITCH = _make_lenient_switch("auto")
PERSONAL = _make_pattern_type("|".join(PERSONAL_DATA), f"one of {', '.join(PERSONAL_DATA)}")
CACHE_SIZE = _make_integer_type(0, ANSWERS_MOST)
REDIS = SettingType("a URL that begins with redis://, rediss:// or unix://", _read_redis)
MEMORY = _make_integer_type(0, MEMORY_MB_MAX)
LOG_FORMAT = _make_pattern_type("|".join(LOG_FORMATS), f"one of {', '.join(LOG_FORMATS)}")
LOG_LEVEL = _make_pattern_type("|".join(LOG_LEVELS), f"one of {', '.join(LOG_LEVELS)}")
SURREAL_URLS = SettingType("embedded, or URLs such as wss://host:8000, separated by commas", _read_surreal_urls)
SURREAL_NAME = _make_pattern_type("[A-Za-z0-9_-]{1,64}", "1 to 64 of the characters A-Z a-z 0-9 _ -")
SURREAL_LEVEL = _make_pattern_type("root|namespace|database", "one of root, namespace, database")
SURREAL_RETRIES = _make_integer_type(0, 20)
CODE_MEMORY = _make_integer_type(50, 65_536)
CODE_FILE = _make_integer_type(1, 65_536)
CODE_VERSIONS = _make_integer_type(0, 1_000_000)
CODE_DEADLINE = _make_integer_type(1, 3_600_000)


def _expand_path(text: str, environ: Mapping[str, str], home: Path | None) -> str:
    """Replace the placeholders in a path. Raises Invalid if a placeholder has no value.

    `$` and `%` are legal in file names. An absolute path that exists is therefore left unchanged. So is a `$word` or
    `%word%` inside a path if there is no such variable.
    """
    if not ("$" in text or "%" in text) or (Path(text).is_absolute() and os.path.lexists(text)):
        return text

    def replace(match: re.Match[str]) -> str:
        if value := _look_up(match, environ, home):
            return value
        if match["default"] is not None:
            return _expand_path(match["default"], environ, home)
        if match["braced"] or match.start() == 0:
            raise Invalid(f"the variable {match[0][:60]!r} is not set", "set that variable, or write the full path")
        return match[0]

    if re.match(rf"(?:{_ANY})\\", text):
        text = text.replace("\\", os.sep)  # a Windows-style path, such as %USERPROFILE%\memory.db
    return re.sub(_ANY, replace, text)


def read_variable(text: str, environ: Mapping[str, str], home: Path | None, *, is_path: bool) -> str:
    """Return the value of a `CORTEX_` variable, or "" if it is blank or an unexpanded `${…}`.

    Placeholders are expanded only in paths, so that a URL or API key cannot be used to leak another variable.
    """
    match = re.fullmatch(_ANY, text) if text.startswith("${") else None
    if match is not None and not (is_path and _look_up(match, environ, home)):
        return match["default"] or ""
    return text if text.strip() else ""


def _look_up(match: re.Match[str], environ: Mapping[str, str], home: Path | None) -> str:
    name = match["braced"] or match["bare"] or match["windows"]
    if name.lower() in _HOME_NAMES and home is not None:
        return str(home)
    if name in ("/", "pathSeparator"):
        return os.sep
    value = environ.get(name, "")
    # A variable whose value is itself a placeholder, as in CORTEX_DB=${CORTEX_DB}, counts as unset.
    return "" if re.match(_ANY, value) else value
