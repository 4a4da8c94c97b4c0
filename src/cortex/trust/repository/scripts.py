"""The scripts that a Makefile, a justfile or a package.json defines. The files are parsed, never run."""

import posixpath
import re

import msgspec

from cortex.trust.repository.mentions import name_script

_KINDS = {"package.json": "npm", "makefile": "make", "gnumakefile": "make", "justfile": "just", ".justfile": "just"}
_INCLUDED_KINDS = {".mk": "make", ".make": "make", ".just": "just"}
_MAKE_RULE = re.compile(r"(?m)^(?!\t)([^\n:=#]++):(?!:{0,2}=)")
_MAKE_VARIABLE = re.compile(r"(?m)^(\w++) *[:?+]*=(.*)")
_MAKE_REFERENCE = re.compile(r"\$[({](\w+)[)}]")
_JUST_RECIPE = re.compile(r"(?m)^(?:alias +([\w-]+) *:=|mod\?? +([\w-]+)|@?([\w-]++)[^\n:]*+:(?!=))")


def find_kind(path: str) -> str | None:
    """Return the kind of scripts that a file defines, or None."""
    name = path.rpartition("/")[2].lower()
    if name.startswith("makefile."):
        return "make"
    return _KINDS.get(name) or _INCLUDED_KINDS.get(name[name.rfind(".") :])


def list_scripts(path: str, content: bytes | None) -> set[str]:
    """Return a file's scripts as paths. In a name, `%` matches any text, so an unreadable file may define anything."""
    kind = find_kind(path) or ""
    text = (content or b"").decode("utf-8-sig", "replace").replace("\r\n", "\n")
    if content is None:
        names = ["%"]
    elif kind == "npm":
        names = _list_package_scripts(text)
    elif kind == "make":
        names = _list_targets(text)
    else:
        names = ["".join(groups) for groups in _JUST_RECIPE.findall(text)]
    folder, file = posixpath.split(path)
    if posixpath.splitext(file)[1] in _INCLUDED_KINDS:
        folder = ""
    return {posixpath.join(folder, name_script(kind, name)) for name in names if name.isprintable()}


def _list_package_scripts(text: str) -> list[str]:
    try:
        package = msgspec.json.decode(text, type=dict)
    except msgspec.DecodeError, RecursionError:
        return ["%"]
    scripts = package.get("scripts")
    return list(scripts) if isinstance(scripts, dict) else []


def _list_targets(text: str) -> list[str]:
    text = text.replace("\\\n", " ")
    variables = dict(_MAKE_VARIABLE.findall(text))
    targets: list[str] = []
    for word in {word for rule in _MAKE_RULE.findall(text) for word in rule.split()}:
        reference = _MAKE_REFERENCE.fullmatch(word)
        targets += variables.get(reference[1], "").split() if reference else [word]
    # A rule for `%` alone usually swallows extra arguments.
    return [target for target in targets if target != "%" and not target.startswith(".")]
