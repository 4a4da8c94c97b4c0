"""Phrase-based detection of task status reports and session boilerplate. English only.

A definite status report is dropped from briefings, so a text that states a rule, cause or change never counts as one.
"""

from cortex.base.sensitive.lazy_pattern import compile_lazily

STATUS_CHARS_MAX = 300

# These types are never status reports. Either the author chose the type, or the fact is meant to record an event.
_LASTING_TYPES = frozenset({"preference", "episode", "pattern"})
_IMPERATIVES = frozenset(
    """
    todo to-do add ask check delete document drop enable finish fix follow implement investigate migrate move remember
    remove rename renew replace rotate set upgrade update write
    """.split()  # noqa: SIM905  # easier to read than a list of quoted words
)
_DOING = "(?:work|investigat|look|debugg|wait|try|fix|implement|refactor|writ|add|review|test|updat|explor|migrat)ing"
_CHECK = r"(?:tests?|specs?|test suite|suite|checks?|ci|build|lint(?:er|ing)?|type ?check(?:s|ing)?|pipeline)"

# These run for every stored fact, so each pattern is compiled only when a text starts with one of its words.
_OPENINGS = {
    "currently still now i i'm we we're": (
        r"(?!we(?:'re| are) \w+ing (?:with|against|from)\b|i(?:'m| am) working (?:from|remotely)\b)"
        rf"(?:currently|still|now|i am|i'm|we are|we're)(?: currently| still| now)? (?:{_DOING}\b|blocked (?:on|by)"
        r"|about to|need to|halfway)|i (?:will now|just|have just|(?:have )?(?:ran|run|finished|pushed|committed)) "
    ),
    "working waiting awaiting blocked halfway left done trying will wip about looking investigating debugging": (
        r"(?:working on|waiting (?:for|on)|awaiting|blocked (?:on|by)|trying (?:to|an?)|looking into|investigating"
        r"|debugging (?:the|an?|why))\b(?!.*\b(?:is|are|takes?|needs?|means|gives|causes|fails|works|returns|can"
        r"|times out|shows|blocks|costs|lasts)\b)"
        r"|(?:halfway through|left off|done with|will continue|about to)\b|wip(?::| on\b)"
    ),
    "in next progress status this current checkpoint remaining today": (
        r"(?:in progress|next(?: up| steps?)?|progress(?: update)?|status(?: update)?|current (?:task|status)"
        r"|checkpoint|remaining(?: work)?) ?:(?!\S)|next steps? (?:is|are) to\b|(?:in )?this session\b[:, ]|today i\b"
    ),
    "session task work new end all test": (
        r"(?:new )?session (?:summary|notes?|log|start(?:ed)?|ended|opened|finished|completed?|resumed|wrapped)\b"
        r"(?! (?:is|are|events?|time|hooks?|files?)\b)|end of session\b[:,.]|test run:"
        r"|(?:task|work|all) (?:is )?(?:completed?|done|finished)(?:[.,:;!]| successfully| as requested|$)"
        r"|all (?:the )?requested changes\b"
    ),
    "started starting finished ran re pushed committed opened reviewed read looked explored": (
        r"(?:started|finished) (?:work on|\w+ing (?:the|on|an?)\b)|start(?:ed|ing) (?:an? )?(?:new )?session\b"
        r"|(?:(?:re-)?ran|pushed|committed|opened|reviewed|read through|looked (?:at|over|through)|explored)"
        r" (?:the|an?|all|my|pr|#?\d+|lint|tests?|changes|to|\S+[./]\w+)\b"
    ),
    "the user": (
        r"(?:the )?user (?:asked (?:me )?(?:about|how|what|why|for an? (?:explanation|summary))|said thanks|thanked)\b"
    ),
}
_BY_FIRST_WORD = {word: compile_lazily(pattern) for words, pattern in _OPENINGS.items() for word in words.split()}
_RESULT_WORDS = ("pass", "green", "clean", "succeeded", "running", "for review", "status:", "were changed")
_RESULT = compile_lazily(
    rf"\b\d+ (?:\w+ )?(?:{_CHECK} )?(?:passed|passing)\b"
    rf"|^(?:all |the )?(?:\w+ )?{_CHECK} (?:(?:is|are) (?:still |now )?(?:green|passing|clean|running)"
    r"|green|passed|passing|succeeded|pass(?:es)?(?=[.,;]|$| again| locally| now))\b"
    r"(?! (?:on|in|with|against|by|only|under)\b)"
    r"|\bstatus: (?:in progress|done)|\b(?:is|are|and|,) (?:ready|waiting|up) for review(?:[.,;]|$)"
    r"|\bno files were changed"
)
_FAILURES = compile_lazily(rf"\b\d+ (?:{_CHECK} )?failed(?:[,.]|$)")
# Progress phrases in a fact of the type `task`. An open task, such as "Rotate the token", has none.
_PROGRESS = compile_lazily(
    r"\b(?:is|are|was|were|been) (?:now |still |\w+ly )?(?:done|finished|completed?|merged|implemented|written|drafted"
    r"|built|ready|deployed|pushed|green|in (?:progress|review)|under ?way|half)\b(?! (?:in|with|on|by|during|via)\b)"
    r"|\b(?:in progress|so far|halfway|not (?:yet )?started|still to do|works locally|(?:waiting|ready) for|awaiting)\b"
    r"|\b(?:done|finished|completed?|merged|implemented|deployed)(?:[.,;]|$)"
)
# A rule, a cause, a habit or a changed value makes a text worth keeping, however it begins.
_LASTING = compile_lazily(
    r"\b(?:because|caused?|due to|never|always|must|should|requires?|fix:|instead|no longer|from now on|whenever|unless"
    r"|only (?:if|when|after)|every|each|prefers?|decided|turns? out|found that|so that|means|when|if|until"
    r"|now (?:uses?|runs?|lives?)|(?:migrat|mov|switch|upgrad|chang|renam)\w+ (?:\S+ ){0,5}to|from \S+ to"
    r"|(?:bumped|raised|lowered|downgraded) (?:\S+ ){0,5}to|(?:replaced|finished replacing) (?:\S+ ){1,5}(?:with|by))\b"
)
_OPENER = compile_lazily(
    r"(?i)^\W{0,4}(?:(?:note|important|reminder|remember|fyi|nb|confirmed|again|update|decision|preference|rule"
    r"|convention|correction)\b ?){1,3}(?:[:,]|[-–—] ) *"
)
_QUOTED = compile_lazily(r"\"[^\"]*\"|(?<!\w)'[^']*'")
_HINT = compile_lazily(
    r"^(?:\w+(?:ing|ed)|need to|just|wrote|made|sent|read)\b|\b(?:next|pending|remaining|so far|yet|still|done"
    r"|finished|complete|ready|waiting|merged|in progress|session|today|tomorrow|pass(?:es|ed|ing)?|i|the user \w+ed)\b"
)


def can_fade(text: str, kind: str, key: str | None, thread: str | None) -> bool:
    """Check whether a fact could be a status report. A fact with a key or thread cannot: its author manages it."""
    return key is None and thread is None and kind not in _LASTING_TYPES and len(text) <= STATUS_CHARS_MAX


def is_status(text: str, kind: str, key: str | None, thread: str | None) -> bool:
    if not can_fade(text, kind, key, thread):
        return False
    plain = _normalize(text)
    opening = _BY_FIRST_WORD.get(plain.partition(" ")[0].partition("-")[0].rstrip(":,."))
    has_phrase = (
        (opening is not None and opening().match(plain))
        or (kind != "error" and _reports_result(plain))
        or (kind == "task" and not is_open_task(text) and _PROGRESS().search(plain))
    )
    return bool(has_phrase) and not sounds_lasting(text)


def _reports_result(plain: str) -> bool:
    if "failed" in plain and _FAILURES().search(plain):
        return True
    for word in _RESULT_WORDS:
        if word in plain:
            return _RESULT().search(plain) is not None
    return False


def is_open_task(text: str) -> bool:
    """Check whether a text is worded as a to-do: "Rotate the token", "TODO: tests for the parser"."""
    first, _, rest = _normalize(text).partition(" ")
    return first.rstrip(":") in _IMPERATIVES or (
        rest.startswith(("the ", "a ", "an ")) and not first.endswith(("ed", "ing"))
    )


def sounds_lasting(text: str) -> bool:
    """Check whether a text states a rule, cause or change outside of quotes."""
    return bool(_LASTING().search(_QUOTED().sub("", _normalize(text))))


def may_be_status(text: str, kind: str, key: str | None) -> bool:
    """Check whether a task has a word that is common in status reports, and is neither a to-do nor a rule."""
    if kind != "task" or not can_fade(text, kind, key, None):
        return False
    return bool(_HINT().search(_normalize(text))) and not (sounds_lasting(text) or is_open_task(text))


def _normalize(text: str) -> str:
    if opener := _OPENER().match(text):  # `sub` would try every position
        text = text[opener.end() :]
    return " ".join(text.lower().replace("’", "'").split()).lstrip("-*•[( ")
