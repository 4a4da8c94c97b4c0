"""Fast substring checks that let most hooks skip the regular expressions in `rules` and `outcomes`.

Any text that those expressions match must contain one of these cues.
"""

# If a prompt exceeds this length after pasted blocks are removed, it is probably pasted text or a template.
TYPED_PROMPT_CHARS = 2_500
_BLOCK_MARKS = ("```", "~~~", '"""', "<")

_RULE_CUES = (
    "remember| in mind|t forget|never forget|now on|here on|today on|point on| forward|future|as a rule|general rule"
)
_HINT_CUES = (
    "always|never|next time|prefer|time you|told you|asked you|you are not|you're not|re still|re supposed|you forgot"
    "|you keep|you should|why are|why d|we do|we only|we use|i use|i only|not right|not what|wrong|don't |dont |do not "
    "|convention is|policy is|rule is|standard is|stop |no, |no. |no! |nope|actually|agents.md|claude.md|gemini.md"
)
_LESSON_CUES = "cause|lesson|gotcha|caveat|takeaway|next time|turns out|turned out|problem was|bug was|issue was"


def may_state_rule(prompt: str) -> bool:
    return _has_cue(prompt, _RULE_CUES)


def may_hint_at_rule(prompt: str) -> bool:
    if len(prompt) > 2 * TYPED_PROMPT_CHARS and not any(mark in prompt for mark in _BLOCK_MARKS):
        return False
    if _has_cue(prompt, f"{_RULE_CUES}|{_HINT_CUES}"):
        return True
    return _has_cue(prompt, "use ") and _has_cue(prompt, " not |instead of|rather than")


def may_hold_lesson(answer: str) -> bool:
    return _has_cue(answer, _LESSON_CUES)


def _has_cue(text: str, cues: str) -> bool:
    plain = " ".join(text.lower().replace("’", "'").replace("**", "").split())
    return any(cue in plain for cue in cues.split("|"))
