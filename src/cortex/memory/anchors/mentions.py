"""Detection of words that look like code identifiers. Plain words are ignored, even if they name a symbol."""

import re

MENTIONS_MAX = 12
_SEARCHED_CHARS_MAX = 4_000

_NAME = re.compile(r"(?<![\w./:@-])(`?)(\w++(?:(?:::|[./:-])\w++|(?!))*+)(\((?!s\))|`)?")
_CODE_SPELLING = re.compile(r"_|[a-z][A-Z]|\w\w(?:\.|::)[^\W\d]\w|\.\w+:[^\W\d]")


def find_mentions(text: str) -> list[str]:
    """Find names such as `charge` in backticks, charge(), add_tax, addTax, Cart.total, cart.py and cart.py:total."""
    names = (
        name
        for opening, name, closing in _NAME.findall(text[:_SEARCHED_CHARS_MAX])
        if closing == "(" or (opening and closing) or _CODE_SPELLING.search(name)
    )
    return list(dict.fromkeys(names))[:MENTIONS_MAX]
