"""CSS rules and declarations as entries. Their order matters if they can set one property of one element."""

import re
from itertools import takewhile

from cortex.code.merge.tree.entries.model import ListEntry, Path

_DECLARATION = re.compile(r"([\w$@-]+)\s*:[^;{}]*(?:;|(?=\})|$)")
_SELECTOR = re.compile(r"([^{};]+)\{")
_NAMED_RULE = re.compile(r"@(keyframes|mixin|function)\s+[\w-]+")
# Properties that a shorthand sets although its name is not their prefix.
_SHORTHANDS = {
    "inset": r"top|right|bottom|left|inset.*",
    "border": r"border(?!.*radius).*",
    "radius": r"border.*radius",
    "font-leading": r"line-height",
    "gap": r".*gap",
    "place": r"(align|justify|place)-.*",
    "flex-flow": r"flex-(direction|wrap)",
    "grid": r"grid.*",
}
# Classes that are usually combined with other classes.
_STATE = re.compile(
    r"(is|has|text|bg|no|d|[mp][trblxy]?)|active|disabled|hidden|visible|selected|open|error|warning|success|danger"
    r"|primary|secondary|highlight(ed)?|muted|dark|light|small|large|loading|focus(ed)?|invalid|sm|lg|info"
)
_COMPONENTS_WITH_VARIANTS = frozenset({"btn", "button", "badge", "alert", "tag", "chip", "theme"})


def read_style(text: str) -> ListEntry | None:
    text = re.sub(r"(?s)/\*.*?\*/", "", text).strip()
    if named := _NAMED_RULE.match(text):
        return ListEntry(named[0])
    if re.search(r"@(?!media|supports|container)\w", text):
        return None
    properties = [_split_property(name) for name in _DECLARATION.findall(_SELECTOR.sub("{", text))]
    if ("all",) in properties or not properties:
        return None
    reads = frozenset((name,) for name in re.findall(r"(?<=[\s(:])\$[\w-]+", text))
    if "{" not in text:
        return ListEntry("property " + text.partition(":")[0], writes=frozenset(properties), reads=reads)
    selectors = [each.strip() for group in _SELECTOR.findall(text) if "@" not in group for each in group.split(",")]
    # A nested selector that starts with `&` concerns the element of its parent.
    stems = {stem for selector in selectors if not selector.startswith("&") for stem in _list_stems(selector)}
    writes = frozenset((path[0], *stem) for path in properties for stem in stems)
    return ListEntry("rule " + " ".join(text.partition("{")[0].split()), writes=writes, reads=reads)


def _split_property(name: str) -> Path:
    if name.startswith(("--", "$")):
        return (name,)
    name = re.sub(r"^-\w+-|-(inline|block).*", "", name.lower())
    return tuple(
        next((group for group, pattern in _SHORTHANDS.items() if re.fullmatch(pattern, name)), name).split("-")
    )


def _list_stems(selector: str) -> list[Path]:
    """Name the families of elements that a selector styles: `btn` for `.btn-primary`. An empty stem is any element."""
    stems = []
    for name in re.findall(r"[.#]([\w-]+)", re.sub(r"\([^()]*\)|\[[^\]]*\]", "", selector)):
        words = re.findall(r"[a-z0-9]+", re.sub(r"(?=[A-Z])", "-", name.partition("--")[0]).lower())
        stem = tuple(takewhile(lambda word: not _STATE.fullmatch(word), words))
        if stem:
            stems.append(stem[:1] if stem[0] in _COMPONENTS_WITH_VARIANTS else stem)
    return stems or [()]
