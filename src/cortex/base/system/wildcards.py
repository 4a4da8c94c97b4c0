"""Patterns in which `*` stands for any text and every other character for itself."""


def match_wildcards(pattern: str, name: str) -> bool:
    """Whether a pattern covers a whole name. Each part is looked for once: an expression would try again and again."""
    first, *rest = pattern.split("*")
    if not rest:
        return name == pattern
    if not name.startswith(first):
        return False
    at = len(first)
    for part in rest[:-1]:
        found = name.find(part, at)
        if found < 0:
            return False
        at = found + len(part)
    return len(name) - at >= len(rest[-1]) and name.endswith(rest[-1])
