"""A line that one side adds stays, even if the other side's new code has the same line."""

import pytest

from cortex.code.merge.file import merge_file

LAST_FUNCTION = "\n\ndef z():\n    pass\n"


@pytest.mark.parametrize(("path", "end"), [("a.py", ""), ("a.py", LAST_FUNCTION), ("a.unknown", LAST_FUNCTION)])
def test_a_line_is_not_taken_for_its_twin_in_a_new_function(path: str, end: str) -> None:
    start = "def a():\n    x()\n"
    line = "    return 1\n"
    function = "\n\ndef b():\n    return 1\n"
    base, ours, theirs = (f"{start}{added}{end}".encode() for added in ("", function, line))

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, path).parts == (start + line + function + end,)


@pytest.mark.parametrize("spacer", ["\f", "\u00a0"])
def test_an_invisible_line_stays_at_the_end_of_its_section(spacer: str) -> None:
    text = f"# News\n\n## Added\n\n- One\n%s\n{spacer}\n\n## Fixed\n\n- Two\n"
    versions = ((text % added).encode() for added in ("", "- Cards\n", "- Refunds\n"))

    assert merge_file(*versions, "NEWS.md").parts == (text % "- Cards\n- Refunds\n",)
