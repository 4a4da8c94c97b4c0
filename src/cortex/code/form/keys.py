"""Keys for looking up expressions in a file's intermediate representation, and files in the index.

A plain name is the key for the places that read or import it. Other keys are one of the prefixes below plus a name.
"""

import re

ACCESSOR = "@"  # properties and setters with this name
ALIAS = "="  # top-level assignments and imports that create an alias for the name
BASE = "^"  # classes and extensions that have a base with this name
DEFINITION = "!"  # functions, classes and top-level variables with this name
EXTENSION = "+"  # extensions of a type with this name
IMPORT = "<"  # imports whose specifier ends with this name
MEMBER = ":"  # definitions of a shared namespace, by their full dotted name
FILE_MEMBER = ";"  # like MEMBER, but visible only to their own file and files that include it
NAMESPACE = "{"  # declarations of the shared namespace, or of one inside it
RECEIVER = "&"  # extension functions with this name
REQUIREMENT = "?"  # methods with this name in structural interfaces
OWN_CALLS = "~"  # marks a file that uses the name only for methods of its own classes (see builder.py)
ADDED_MEMBER = "%"  # marks a file in which an extension adds a member with this name
GLOBAL_IMPORTS = "*"  # used without a name: wildcard imports that apply to all files
GLOBAL_TYPE = "global "  # declarations of a type that other files can use without an import
COMPUTED_IMPORTS = "* computed"  # used without a name: marks a file that chooses a module to load at run time

# Keys that begin with a space are looked up only within a file, and are not stored in the index.
PRIVATE = " "
LOCAL = " ."  # reads of a local variable
STORE = " ="  # assignments to an attribute with this name, except on `this` or `self`
ITEM_STORE = " ["  # assignments to an item of a container with this name
IMPORTS = " imports"
MODULE_SYNTAX = " module"  # marks a JavaScript file that imports or exports, so that its names are not global
WILDCARDS = " wildcards"

_WORD = re.compile(r"[\w$-]+")


def import_words(specifier: str) -> list[str]:
    """Return a specifier's last two words, since the last may be a file extension. For `..`, return one empty word."""
    return _WORD.findall(specifier)[-2:] or [""]


def join_names(outer: str, name: str) -> str:
    return f"{outer}.{name}" if outer and name else outer or name


def get_last_word(name: str) -> str:
    """Return the last part of a name such as `java.util.List` or `std::vec::Vec`."""
    return name.rpartition(".")[2].rpartition(":")[2]
