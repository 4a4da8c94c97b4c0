"""Filters for matches by a common name such as `get`, which would select many unrelated tests."""

import re
from pathlib import PurePosixPath

from cortex.base.plurals import format_count
from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.steps import GUESSES_FOLLOWED_MAX, UnitStep
from cortex.code.testing import is_test_case, is_test_code
from cortex.code.units import UnitId

_TEST_INSTANCE = r"self|cls|tc|super\([^()]*\)|\w*(?:case|test)"
# Production code can call a test's method only if the test passes itself on, for example as a listener.
_SELF_ARGUMENT = re.compile(r"(?:(?<!def )\b\w+\(|[\[,=] ?)\s*self\b(?!\.)")


def is_test_helper(inquiry: Inquiry, member: UnitId) -> bool:
    """Check for Python test code that is at the top level, or in a class that has tests or whose subclasses do."""
    if not (member.path.endswith(".py") and is_test_code(member.path)):
        return False
    parent = inquiry.get_unit(member).parent
    if not parent:
        return True
    classes = [UnitId(member.path, parent)]
    if inquiry.get_unit(classes[0]).kind != "class":
        return False
    for owner in classes:  # the list grows by the subclasses
        if any(is_test_case(owner.path, inquiry.get_unit(unit)) for unit in inquiry.list_members(owner)):
            return True
        classes += sorted({edge.source for edge in inquiry.ask(inquiry.resolver.subclasses, owner)} - {*classes})
    return False


def drop_other_receivers(inquiry: Inquiry, helper: UnitId, steps: list[UnitStep]) -> list[UnitStep]:
    """Drop guesses such as `client.get` for a test helper named `get`.

    A real use is on the test's own instance or the helper's module, or on a parameter that may hold either.
    """
    name = inquiry.get_unit(helper).name
    if not any(step.is_guess for step in steps) or not is_test_helper(inquiry, helper):
        return steps
    is_passed_on = bool(inquiry.get_unit(helper).parent and _SELF_ARGUMENT.search(inquiry.read_text(helper.path)))
    steps = [step for step in steps if not step.is_guess or is_test_code(step.site) or is_passed_on]
    if "_" in name.strip("_") or (not inquiry.get_unit(helper).parent and _has_few_guesses(steps)):
        return steps

    def has_receiver(step: UnitStep, receiver: str) -> bool:
        lines = inquiry.read_lines(step.site)
        use = re.compile(rf"\b(?:{receiver})\.{re.escape(name)}\b")
        return any(use.search(text) for line in step.lines for text in lines[line - 1 : line])

    own_receiver = f"{_TEST_INSTANCE}|{re.escape(PurePosixPath(helper.path).stem)}"
    users = []
    doubtful = []
    for step in steps:
        parameters = (parameter.name for parameter in inquiry.get_unit(step.unit).parameters)
        if not step.is_guess or (is_test_code(step.site) and has_receiver(step, own_receiver)):
            users.append(step)
        elif not is_test_code(step.site) or any(
            has_receiver(step, re.escape(parameter)) for parameter in parameters if "client" not in parameter
        ):
            doubtful.append(step)
    if _has_few_guesses(doubtful):
        return users + doubtful
    inquiry.notes.append(f"Tests may be missing: the test helper {name} has too common a name to follow all its uses.")
    return users


def _has_few_guesses(steps: list[UnitStep]) -> bool:
    return sum(step.is_guess for step in steps) <= GUESSES_FOLLOWED_MAX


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
