"""Detection of words that look like code identifiers. Plain words are ignored, even if they name a symbol."""

import re

MENTIONS_MAX = 12
_SEARCHED_CHARS_MAX = 4_000

_NAME = re.compile(r"(?<![\w./:@-])(`?)(\w++(?:(?:::|[./:-])\w++)*+)(\((?!s\))|`)?")
_CODE_SPELLING = re.compile(r"_|[a-z][A-Z]|\w\w(?:\.|::)[^\W\d]\w|\.\w+:[^\W\d]")
_PATH_SPELLING = re.compile(r"\w/|/\w|\w\.[^\W\d]\w|\w\w\.[^\W\d]|^\.[^\W\d]")
_LINE_SUFFIX = re.compile(r"(?::|#L)\d[\dL:-]*$")


def find_paths(text: str) -> list[str]:
    """Find words such as cart.py, src/shop, shop/, cart.py:total and Cart.total. Line numbers are removed."""
    words = text[:_SEARCHED_CHARS_MAX].replace("\\", "/").split()
    paths = (word.lstrip("`'\"(@").rstrip("`'\"().,;:?!") for word in words if "." in word or "/" in word)
    spelled = (_LINE_SUFFIX.sub("", path) for path in paths if _PATH_SPELLING.search(path) and "://" not in path)
    return list(dict.fromkeys(spelled))[:MENTIONS_MAX]


def find_mentions(text: str) -> list[str]:
    """Find names such as `charge` in backticks, charge(), add_tax, addTax, Cart.total, cart.py and cart.py:total."""
    names = (
        name
        for opening, name, closing in _NAME.findall(text[:_SEARCHED_CHARS_MAX])
        if closing == "(" or (opening and closing) or _CODE_SPELLING.search(name)
    )
    return list(dict.fromkeys(names))[:MENTIONS_MAX]
