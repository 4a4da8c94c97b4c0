"""No-break and other Unicode spaces in markup. Text that is pasted from a web page or a word processor has them."""

import re

# The marks around a heading in Markdown or AsciiDoc, and the line below an underlined one.
HEADING_MARKS = re.compile(r"\A\s{0,3}(?:#+|=+|-+(?=\s*\Z))\s*|\s#+\s*\Z")
ORG_STARS = re.compile(r"\A\*+\s+")
# The indentation and the bullet of a line, and then a heading's marks or a property's name.
LINE_START = re.compile(r"\A[\s-]*(?:#+\s+|[\w-]+\s*(?:::?|=)\s*)?")

_UNUSUAL_SPACE = re.compile("[\xa0\u1680\u2000-\u200a\u202f\u205f\u3000]")


def normalize(line: str, markup: re.Pattern[str]) -> str:
    """Make the spaces in a line's markup ordinary ones. Those in its text stay as they were written."""
    if not _UNUSUAL_SPACE.search(line):
        return line
    return markup.sub(lambda marks: _UNUSUAL_SPACE.sub(" ", marks[0]), line)
