"""Routes, commands and flags that a declaration registers by a call, as in `app.get("/health", check)`."""

import re
from collections.abc import Iterator

_CALL = re.compile(rb"(\$?\b\w+)(?:\(\))?(?:\.|::|->)(\w+)\(((?:[^()\n]|\n(?=\s*[\"'`]))*)")
_STRING = re.compile(rb"""["'`]([^"'`\n]*)["'`]""")
# Require a handler after the path, to exclude HTTP client calls such as `get("/a")`.
_PATH_AND_HANDLER = re.compile(rb"""\s*["'`](?:([A-Z]+) )?(/[^"'`\n]*)["'`]\s*,\s*+(?!\{|\w+\s*=[^>])""")
_VERB = re.compile(rb"(?i)(?:map)?(get|post|put|patch|delete|head|options)")
_ANY_VERB = re.compile(rb"(?i)all|any|route|handle(func)?|add_(api_)?route|add_url_rule")
_OPTION = re.compile(rb"(?i)add_?(argument|option)|(required)?option")
_COMMAND = re.compile(rb"(?i)add_?(parser|command)|command")
_GO_FLAG = re.compile(rb"(Bool|String|U?[Ii]nt|Float|Duration)(64|Slice|Array)?(Var)?(P)?")
_FLAG = re.compile(rb"(?<![\w-])--?\w[\w-]*")


def list_route_calls(text: bytes) -> Iterator[tuple[set[bytes], bytes]]:
    """Yield the HTTP methods (empty for any method) and the path of each route."""
    for _, method, arguments in _list_shared_calls(text):
        verb = _VERB.fullmatch(method)
        if (verb or _ANY_VERB.fullmatch(method)) and (route := _PATH_AND_HANDLER.match(arguments)):
            name = verb[1].upper() if verb else route[1]
            yield {name} if name else set(), route[2]


def list_command_words(text: bytes) -> Iterator[bytes]:
    for receiver, method, arguments in _list_shared_calls(text):
        strings: list[bytes] = _STRING.findall(arguments)
        if _OPTION.fullmatch(method):
            yield from (flag for each in strings if each.startswith(b"-") for flag in _FLAG.findall(each))
        elif _COMMAND.fullmatch(method) and strings and receiver != b"exec":
            yield b"command " + strings[0].partition(b" ")[0]
        elif receiver in {b"flag", b"pflag"} and (flag := _GO_FLAG.fullmatch(method)):
            yield from (b"-" + name for name in strings[: 2 if flag[4] else 1] if name)


def _list_shared_calls(text: bytes) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield calls on objects created outside `text`. A router that a test creates for itself cannot conflict."""
    created = set(re.findall(rb"(\$?\b\w+)\s*:?=(?![=>])", text))
    for call in _CALL.finditer(text):
        if call[1] not in created:
            yield call[1], call[2], call[3]
