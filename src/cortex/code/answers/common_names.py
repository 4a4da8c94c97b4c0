"""Filters for matches by a common name such as `get`, which would select many unrelated tests."""

import re

from cortex.base.plurals import format_count
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.steps import GUESSES_FOLLOWED_MAX, UnitStep
from cortex.code.answers.testing import is_test_case, is_test_code
from cortex.code.units import UnitId


def is_test_class_member(inquiry: Inquiry, member: UnitId) -> bool:
    """Check whether a symbol belongs to a Python class that has tests, or whose subclasses do."""
    parent = inquiry.get_unit(member).parent
    if not (parent and member.path.endswith(".py") and is_test_code(member.path)):
        return False
    classes = [UnitId(member.path, parent)]
    if inquiry.get_unit(classes[0]).kind != "class":
        return False
    for owner in classes:  # the list grows by the subclasses
        if any(is_test_case(owner.path, inquiry.get_unit(unit)) for unit in inquiry.list_members(owner)):
            return True
        classes += sorted({edge.source for edge in inquiry.ask(inquiry.resolver.subclasses, owner)} - {*classes})
    return False


def drop_other_receivers(inquiry: Inquiry, member: UnitId, steps: list[UnitStep]) -> list[UnitStep]:
    """Drop guesses such as `client.get` for a test class's `get`. Only the runner creates instances of that class."""
    if not any(step.is_guess for step in steps) or not is_test_class_member(inquiry, member):
        return steps
    name = re.escape(inquiry.get_unit(member).name)
    own_use = re.compile(rf"(?:\b(?:self|cls|tc|super\([^()]*\))|case|test)\.{name}\b")

    def may_use_member(step: UnitStep) -> bool:
        lines = inquiry.read_lines(step.site) if is_test_code(step.site) else []
        return any(own_use.search(text) for line in step.lines for text in lines[line - 1 : line])

    return [step for step in steps if not step.is_guess or may_use_member(step)]


def drop_unrelated_tests(inquiry: Inquiry, member: UnitId, steps: list[UnitStep]) -> list[UnitStep]:
    """Drop a flood of tests that match a member by name in files that never mention its class.

    They stay unless another test certainly uses the member.
    """
    owner = inquiry.get_unit(member).qualified_name.split(".")[-2:-1]
    tests = [step for step in steps if is_test_case(step.unit.path, inquiry.get_unit(step.unit))]
    if not owner or all(test.certainty != "certain" for test in tests):
        return steps
    files = {test.site for test in tests} - {test.site for test in tests if not test.is_guess}
    files = {path for path in files if owner[0].lower() not in inquiry.read_text(path).lower()}
    count = sum(test.site in files for test in tests)
    if count <= GUESSES_FOLLOWED_MAX:
        return steps
    name = inquiry.get_unit(member).name
    inquiry.notes.append(f"Tests may be missing: left out {format_count(count, 'test')} that only use the name {name}.")
    return [step for step in steps if not (step.is_guess and step.site in files)]
