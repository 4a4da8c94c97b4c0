"""The keys under which a form lists expressions, and under which the index finds files.

A bare name lists the places that read or import it. Each prefix below, followed by a name, lists something else.
"""

import re

ACCESSOR = "@"  # properties and setters of the name
ALIAS = "="  # top-level assignments and imports that give the name another name
BASE = "^"  # classes and extensions with a base of the name
DEFINITION = "!"  # functions, classes and top-level variables of the name
EXTENSION = "+"  # extensions of a type of the name
IMPORT = "<"  # imports whose specifier ends in the word
MEMBER = ":"  # definitions of a shared namespace, by their full dotted name
FILE_MEMBER = ";"  # those that only their own file sees, and the files that include it
NAMESPACE = "{"  # declarations of the shared namespace, or of one inside it
RECEIVER = "&"  # extension functions of the name
REQUIREMENT = "?"  # methods of the name in structural interfaces
OWN_CALLS = "~"  # nothing; the file uses the name only for methods of its own classes (see own_calls.py)
ADDED_MEMBER = "%"  # nothing; an extension in the file adds a member of the name
GLOBAL_IMPORTS = "*"  # without a name: wildcard imports that hold in all files

# Keys that begin with a space are only looked up within a file, and are not mentions.
PRIVATE = " "
LOCAL = " ."  # reads of a function's own variable
STORE = " ="  # assignments to an attribute of the name, other than the receiver's
ITEM_STORE = " ["  # assignments to an item of a container of the name
IMPORTS = " imports"

_WORD = re.compile(r"[\w$-]+")


def import_words(specifier: str) -> list[str]:
    """The last two words of a specifier, since the last may be a file's extension. `..` has one empty word."""
    return _WORD.findall(specifier)[-2:] or [""]


def join_names(outer: str, name: str) -> str:
    """Join two dotted names, either of which may be empty."""
    return f"{outer}.{name}" if outer and name else outer or name


def last_word(name: str) -> str:
    """The end of a name such as `java.util.List` or `std::vec::Vec`."""
    return name.rpartition(".")[2].rpartition(":")[2]
