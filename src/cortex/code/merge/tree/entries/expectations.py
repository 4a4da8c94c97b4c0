"""The results that a test expects. Two tests that run the same code and expect different results cannot both pass."""

import re

from cortex.code.merge.tree.entries.expressions import STRING, normalize
from cortex.code.merge.tree.entries.model import Expectation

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
