"""Statements that are entries: tests, assertions, registrations and assignments. Any other statement is unknown."""

import re

from cortex.code.merge.tree.entries.expressions import (
    STRING,
    ParsedCall,
    has_mutating_operator,
    is_function,
    is_path,
    list_paths,
    normalize,
    parse_call,
    read_value,
    split_bracket,
    split_path,
)
from cortex.code.merge.tree.entries.model import Expectation, ListEntry
from cortex.code.merge.tree.entries.registrations import read_registration
from cortex.code.merge.tree.entries.routes import read_prefix_option
from cortex.code.merge.tree.kinds import SCRIPT_LANGUAGES

_TEST = re.compile(
    r"(?:(?:RSpec|Deno|test|[tbs])\.)?(?:[xX]?(?i:it|test|describe|context|specify|suite|scenario|feature|should|bench)"
    r"|(?<=\.)Run|shared_examples|RUN_TEST|TEST(?:_F|_P|_CASE)?|SECTION)(?:\.(?:each|skip|todo|concurrent|failing))*"
)
_ASSERTION = re.compile(r"(?:self\.|\$this->|Assertions\.)?(?:assert\w*!?|expect)\b|(?:Assert|require)\.")
_MUTATING_CALL = re.compile(
    r"(?i)(?<![a-z])(pop|push|next|read|write|add|remove|delete|insert|put|post|take|poll|shift|inc|dec|set|clear|reset"
    r"|send|run|exec|save|create|update|close|open|start|stop|acquire|withdraw|deposit|log_?(in|out)|enq|deq"
    r"|consume)\w*\("
)
_ASSIGNMENT = re.compile(
    r"(?!(?:if|unless|while|until|for|return|yield|case)\b)(?:(?:export|const|let|var|val|final|mut|readonly)\s+)*"
    r"(?:[A-Za-z][\w.<>\[\], ?]*[\w>\]?]\s+\*?(?=\w+\s*=))?"
    rf"(?P<target>[$@\w](?:[\w.]|->|::|\[(?:{STRING}|[\w.:]+)\])*|[\[{{][\w\s,]*[\]}}])"
    r"(?:\s*:[^=\n]+?)?\s*:?=(?![=>~])\s*(?P<value>.*)",
    re.DOTALL,
)
# A value that assigns again, or that may leave the function.
_UNSAFE_VALUE = re.compile(r"^[\w.$@>-]+\s*=(?![=>])|\b(return|raise|throw)\b|[\w)]\?$|\)\?[.)]")
# Any call may read these.
_PROCESS_STATE = re.compile(r"process\.|os\.environ|ENV\b|sys\.")
_KOIN_BINDING = re.compile(r"(?:single|factory|viewModel)(?:Of)?\W+([A-Z]\w*)")
# Middleware that applies only to the route that follows it in the chain.
_ROUTE_MIDDLEWARE = re.compile(r"^(\w+\.)With\([^()]*\)\.|^(Route::)middleware\([^()]*\)->")
_NEW_ROUTER = re.compile(r"\w*Router|Blueprint")

_TITLE = re.compile(
    rf"\b(?:def|fn|fun|func|function|void|Task) (?:\w+|`[^`]*`)|^(?:it|test|specify|scenario)[( ]\s*(?:{STRING})"
)
_RESULT = rf"(?P<result>{STRING}|-?\d[\d.]*|true|True|false|False|None|nil|null)"
_EQUALS = r"(?:self\.|\$this->|Assert(?:ions)?\.)?(?:assert_?(?i:eq|equals?|same)!?|(?:Are)?Equal)[( ]"
_ASSERTIONS = [
    re.compile(rf"{pattern};?")
    for pattern in (
        rf"assert (?P<subject>[^=]+(?:=[^=]+)*) (?:==|is) {_RESULT}",
        rf"expect\((?P<subject>.+)\)\.(?:toBe|to(?:Strict)?Equal|to (?:eql?|be))[( ]{_RESULT}\)?",
        rf"{_EQUALS}{_RESULT}, (?P<subject>.+)",
        rf"{_EQUALS}(?P<subject>.+), {_RESULT}\)?",
    )
]


def read_statement(text: str, language: str) -> ListEntry | None:
    text = text.strip().removesuffix(";")
    call = parse_call(_ROUTE_MIDDLEWARE.sub(lambda match: match[1] or match[2], text))
    if language == "kotlin" and (binding := _KOIN_BINDING.match(text)):
        return ListEntry("binding " + binding[1])
    if language == "ruby" and call and call.name == "desc":  # It describes the Rake task below it.
        return ListEntry("")
    if call and (entry := _read_test(call, text) or read_registration(call, language)):
        return entry
    if _ASSERTION.match(text):
        return _read_assertion(text, language)
    if assignment := _ASSIGNMENT.fullmatch(text):
        return _read_assignment(assignment["target"], assignment["value"], language)
    if call and call.name == "useEffect":
        return ListEntry("", reads=list_paths(text, language), roles=frozenset({"hook"}), excludes=frozenset({"hook"}))
    if call and call.receiver:
        return ListEntry("", reads=list_paths(text, language), receiver=call.receiver, needs_own_receiver=True)
    return None


def _read_test(call: ParsedCall, text: str) -> ListEntry | None:
    callee = f"{call.receiver}.{call.name}".lstrip(".")
    if callee.startswith("test_") and not call.arguments:
        return ListEntry("test " + callee)
    if not _TEST.fullmatch(callee) or not call.arguments:
        return None
    arguments = split_bracket(call.rest)[0] if call.name == "each" else call.arguments
    if callee.isupper():
        return ListEntry("test " + normalize(",".join(arguments)))
    has_body = len(arguments) > 1 or call.rest.startswith(("do", "{")) or call.name == "todo"
    if not (has_body and arguments):
        return None
    return ListEntry("test " + normalize(arguments[0]), expectations=list_expectations(text))


def _read_assertion(text: str, language: str) -> ListEntry | None:
    """Read an assertion that changes nothing. Two assertions about one expression may contradict each other."""
    if _MUTATING_CALL.search(text) or has_mutating_operator(text):
        return None
    if text.startswith("assert "):
        operands = re.split(r"[=!<>]=|[<>]| is | not in | in ", re.sub(r"^assert (not )?", "", text))[:1]
    else:
        operands = split_bracket(text[text.find("(") :])[0]
    subjects = (each for each in operands if re.search(r"[.(\[]|^[a-z_$]\w+\s*$", each) or len(operands) == 1)
    claims = frozenset(f"assertion {normalize(subject)}" for subject in subjects)
    return ListEntry("", claims, reads=list_paths(text, language), roles=frozenset({"observer"}))


def _read_assignment(target: str, value: str, language: str) -> ListEntry | None:
    targets = re.findall(r"\w+", target) if target[0] in "[{" else [target]
    is_unsafe = _UNSAFE_VALUE.search(re.sub(STRING, '""', value)) and not is_function(value)
    if is_unsafe or _PROCESS_STATE.match(target) or not all(map(is_path, targets)):
        return None
    call = parse_call(value)
    name = "variable " + normalize(target)
    registration = read_registration(call, language) if call and call.receiver else None
    if registration and not registration.name.startswith("key "):
        entry = registration._replace(name=name, claims=registration.claims | {registration.name}, creates=target)
    else:
        entry = read_value(name, value, language)
        # The routes of a new router are its own if it has a prefix. In JavaScript, it gets one when it is mounted.
        routes = read_prefix_option(call) if call else ()
        if call and _NEW_ROUTER.fullmatch(call.name) and (routes or language in SCRIPT_LANGUAGES):
            entry = entry._replace(creates=target, routes=routes)
    return entry._replace(writes=entry.writes | {split_path(each, language) for each in targets})


# The results that a test expects. Two tests that run the same code and expect different results cannot both pass.


def list_expectations(test: str) -> frozenset[Expectation]:
    """Return each literal that a test compares a value with. The test's title is not part of the situation."""
    expectations = set()
    earlier_code = 0
    for line in map(str.strip, _TITLE.sub("", test, count=1).splitlines()):
        if assertion := next(filter(None, (pattern.fullmatch(line) for pattern in _ASSERTIONS)), None):
            situation = hash((earlier_code, assertion["subject"]))
            expectations.add(Expectation(situation, normalize(assertion["result"])))
        if line:
            earlier_code = hash((earlier_code, line))
    return frozenset(expectations)
