"""Detection of rules that a user states in a prompt, such as "from now on, use pnpm". English only."""

import re
from collections.abc import Iterable, Iterator

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sentences import find_sentence_spans
from cortex.documents.formats.private_text import list_words
from cortex.sessions.transcripts.cues import TYPED_PROMPT_CHARS, may_hint_at_rule, may_state_rule

RULE_WORDS = range(4, 61)
CANDIDATE_WORDS = range(3, 51)
# Marks where text was removed from a prompt. A sentence with this marker is incomplete, so it is not a rule.
GAP = "\0"
# A sentence in a reply repeats a rule if it contains this share of the rule's words.
_ECHO_SHARE = 0.6

# Matches the start of a clause, including filler words before an instruction.
_FILLER = r"(?:(?:ok|okay|also|please|pls|just|now|no|yes|oh|btw|always|and|but|so),? )*"
_CLAUSE = rf"(?:^|[,;:] |[-–—] |\b(?:and|but|so) ){_FILLER}"
_REMEMBER = (
    r"(?:(?:i (?:want|need) you to )?remember|keep in mind|bear in mind|(?:don't|dont|do not|never) forget)"
    r"(?: that\b(?! (?:thing|time|one|bug)\b)|[:,]| (?=(?:we|you|to (?:always|never))\b)"
    r"| (?:this|(?:these|the following)(?: \w+)?|for (?:next time|later|the future)):"
    # Without "that", a full statement must follow "remember". "Remember the expiry time" is a task.
    r"| (?=(?:i|our|my|the)\b.* (?:is|are|must|should|always|never|prefer|needs?|uses?|runs|requires)\b))"
)
_HENCEFORTH = (
    r"\b(?:from now on|from here on(?: out)?|from (?:this point|today) (?:on(?:wards?)?|forward)|for future reference"
    r"|note for the future|in (?:the )?future(?=,? (?:please |always |never |don't |do not |use ))"
    r"|(?:in|for) (?:all )?future sessions|as a general rule|as a rule(?=[,:.]|$| (?:we|i|always|never)\b))\b"
    rf"|{_CLAUSE}going forward\b|\bgoing forward(?=[,:.!]|$)"
)
_EXPLICIT = compile_lazily(rf"(?i){_CLAUSE}{_REMEMBER}|{_HENCEFORTH}")
# Matches wording that indicates a rule in only about half of its uses.
_CANDIDATE = compile_lazily(
    # An instruction, but not a report such as "always fails" or "never worked".
    rf"(?i){_CLAUSE}(?:always|never) (?!(?:mind|\w+(?:[^e]ed|[^s]s)|\w{{3,}}ing)\b)\w"
    r"|\b(?:we(?: will)?|you (?:need|have) to) (?:always|never) (?!(?:\w+[^e]ed|had|did|got|saw|was|were)\b)\w"
    r"|\b(?:should|must|make sure to|make sure you|we (?:need|have) to) (?:always|never)\b"
    r"|\b(?:whenever|every time|any time) you\b"
    rf"|{_CLAUSE}(?:in this (?:repo|repository|project|codebase) )?"
    r"(?:we|i) (?:(?:don'?t|do not|only) use|use|prefer|always (?:use|prefer))\b(?! to\b)"
    r"|\b(?:our|the project'?s?) (?:convention|policy|rule|standard) is\b"
)
# Matches a reaction to the model's last action. Such a reaction makes sense only in its conversation.
_CORRECTION = compile_lazily(
    r"(?i)^\W*(?:no+|nope|wrong|actually|wait|stop|again|ugh)\b(?:[,.!:]| [-–—]| (?:we|i|you|always|never)\b)"
    r"|\bi(?:'ve| have)? (?:already |just )?told you\b|\byou (?:forgot|keep|broke|ignored)\b"
    r"|\b(?:that'?s|that is|this is) (?:not right|not what|wrong)\b"
)
_ORDER = compile_lazily(rf"(?i){_HENCEFORTH}|\b(?:always|never|prefers?|must|should)\b")
_OPENER = compile_lazily(rf"(?i)^{_FILLER}(?:{_REMEMBER}|{_HENCEFORTH})[,:]? *")
_FRAMING = compile_lazily(
    r"(?i)^(?:(?:ok|okay|also|please|pls|oh|btw|and|but|so),? )+|,? (?:from now on|going forward|please)[.!]*$"
)
_QUESTION = compile_lazily(
    r"(?i)\?\W*$|^(?:(?:so|and|but|ok|also),? )*"
    r"(?:why|how|what|where|which|who|is|are|does|did|should|shall|(?:do|can|could|would|will) (?:you|we|i))\b"
)
_ONE_OFF = compile_lazily(
    r"(?i)\b(?:yet|for now|right now|rn|at the moment|this time|(?<!from )today|tonight|tomorrow|temporarily|let'?s try"
    r"|maybe|i think|i guess|(?<!from )here(?!\W*$)|(?:the|see|as) (?:above|below)|(?:above|below)\W*$"
    r"|the plan(?=[,.]|$)|in this case"
    r"|for this(?! (?:repo|repository|project|codebase))|(?:this|the rest of the) (?:test|file|function|one|step|task"
    r"|session|chat|conversation|pr|branch|change|ticket)|(?:you|we|i) (?:just|were|was)"
    r"|i (?:said|asked|showed|mentioned)|earlier|in a hurry|finish this|(?:you|we|i) haven't"
    r"|(?:still|currently) (?:needs?|ha(?:ve|s) to|fail(?:s|ing)|broken|missing|down|open|running|working))\b"
)
# "From now on" may describe how the code should behave. That is the current task, not a lasting rule.
_PROGRAM_PART = (
    r"the (?:function|method|class|constructor|endpoint|route|handler|callback|loop|variable|parameter|argument|query"
    r"|component|button|checkbox|field|form|page|screen|modal|dialog|popup|menu|list|link|counter|timer)"
)
_CHANGE_REQUEST = compile_lazily(
    rf"(?i)^{_PROGRAM_PART} (?:should|must|shall|will|can|only|always|never|no longer|\w+s)\b"
    rf"|^{_FILLER}(?:make|let|have) (?:{_PROGRAM_PART}|it)\b"
    r"|\bso that,? (?:from now on|going forward)\b"
    r"|^(?!(?:every|each|any|no|if|when|whenever)\b)(?:\S+ ){1,3}(?:returns|raises|throws)\b"
)
_FROM_NOW_ON = compile_lazily(rf"(?i){_HENCEFORTH}")
# A list item under "Remember:" is a to-do unless it contains one of these words.
_STATEMENT = compile_lazily(
    r"(?i)\b(?:is|are|has|must|should|always|never|only|no|not|don't|we|i|our|prefers?|uses?|needs|runs|requires)\b"
)
# Matches words that refer to something outside the sentence.
_DEPENDS_ON_CONTEXT = compile_lazily(
    r"(?i)^(?:(?:and|but|so|also),? )*(?:it(?! is (?:\w+ )?(?:\w+ to|our)\b)|they|that|these|those"
    r"|this(?! (?:repo|repository|project|codebase|team)))\b"
    r"|^(?:\w+,? ){0,2}(?:do|use|run|add|change|touch|say|keep|want|like|prefer|edit|create|avoid)"
    r" (?:it|that|this|them|those|these)\b|\b(?:option|variant|approach) (?:\d|[a-d])\b|:$"
)
# Labels that users put before their own words.
_OWN_LABEL = "(?:note|important|rule|reminder|also|btw|fyi|ps|nb|tip|feedback|preference|convention|policy|ok|okay)"
_REPORTING_VERB = "says?|said|wrote|writes|reads|told (?:me|us)|saying|stating|telling|announcing"
# Matches reported speech, or text that the model is asked to write.
_REPORTED = compile_lazily(
    rf"(?i)\b(?:{_REPORTING_VERB}"
    r"|translate|rephrase|proofread|summari[sz]e)\b"
    # The name of a speaker in a pasted chat.
    rf"|^(?!{_OWN_LABEL}\b)"
    r"@?[\w.-]+(?-i: [A-Z]\w+)?(?: [\[(]?\d+:\d\d(?: ?[ap]m)?[\])]?)?: *$"
    r"|\b(?:text|label|message|banner|title|comment|line|sentence)(?: \w+)?: *$"
)
_OTHER_SPEAKER = compile_lazily(rf"(?i)^(?!.*\b(?:i|we)\b).*\b(?:{_REPORTING_VERB})\b")
_INTRODUCES_PASTE = compile_lazily(
    r"(?i)\b(?:says?|said|wrote|reads|sent|pasted?|quote|e-?mail|message|comment|issue|ticket|log|output|text|readme"
    r"|transcript|thread|review|translate|rephrase|proofread|summari[sz]e|here(?:'s| is| are))\b"
)
_BLOCK_START = compile_lazily(r'```|~~~|"""|<!--|<([a-zA-Z][\w-]{0,40})(?: [^<>]{0,200})?>')
_PASTED_LINE = compile_lazily(
    r"^(?: {4}|\t|\s*(?:[>$#|{\[]|//|/\*|at \S+[(:]|\d+:\d\d|\d{4}-\d\d-\d\d[ T]\d|\w*(?:Error|Warning):"
    r"|(?i:user|assistant|human):))|[{};]\s*$"
)
_QUOTED = compile_lazily(
    r"""(?s)"[^"]*"|“[^”]*”|«[^»]*»|`[^`\n]*`|(?<!\w)['‘](?:[^'’\n]|(?<=\w)['’](?=\w))*['’](?!\w)"""
)
_LIST_MARK = compile_lazily(r"^\s*(?:[-*•]|\d+[.)])\s+")
_ITEM = "•"
# Matches a manual line wrap inside a sentence.
_WRAPPED = compile_lazily(r"(?<=[\w,:])\n(?= ?[a-z])")
_ACKNOWLEDGES = compile_lazily(
    r"(?i)\b(?:noted|saved|stored|remember(?:ed)?|understood|got it|in mind|from now on|going forward|future|rule"
    r"|preference|i(?:['’]ll| will| won['’]t))\b"
)
_SLASH_COMMAND = compile_lazily(r"\s*(?:[/$][\w:-]+(?:\s|$)|!)")
_HINT = compile_lazily(
    r"(?i)\b(?:always|never(?! ?mind)|remember|keep in mind|from now on|going forward|next time|prefer"
    r"|(?:every time|any time|whenever) you|i (?:already |just )?(?:told|asked) you"
    r"|you(?: are|'re) (?:not|still|supposed)"
    r"|you (?:forgot|keep|should(?:n't| not))|why (?:are|did|didn'?t|do) (?:you|we)|we (?:don'?t|do not|only|use)"
    r"|(?:that'?s|that is|this is) (?:not right|not what|wrong)|(?:don'?t|do not) (?:use|ever)|i (?:only )?use"
    r"|(?:convention|policy|rule|standard) is|stop (?:using|adding|creating|running))\b|^\W*no[,.!] \w+ \w+ \w"
    rf"|{_CLAUSE}(?:use \S+(?: \S+)?,? (?:not|instead of|rather than) \S|(?:don'?t|do not) (?:run|commit|push|edit)\b)"
    r"|^(?:nope|wrong|actually)[,.!] .*\b(?:use|uses|using|should|instead)\b"
)
# Matches text that is meant for a client's instruction file: "add this to AGENTS.md", "update CLAUDE.md: …".
_INSTRUCTION_FILE = r"[@`./]{0,3}(?:agents|claude|gemini)\.md`?"
_FOR_INSTRUCTION_FILE = compile_lazily(
    rf"(?i)\b(?:add|put|write|note|save|record|document|mention|update)\b"
    rf".*\b(?:to|in|into) (?:\w+ )?{_INSTRUCTION_FILE}"
    rf"|{_INSTRUCTION_FILE}(?::| that\b| to say\b| with\b| so\b)"
)
# Programs print advice in this form: "To skip this check in future sessions, run …".
_PURPOSE = compile_lazily(r"(?i)(?:^\W*|: )to [^,:]*$|\bto (?:\w+ ){1,2}(?:this|these|it)\b[^,:]*$")
# Matches the punctuation after which a paste may begin.
_PASTE_BOUNDARY = compile_lazily(r"[\n?]|: ")


def find_rules(prompt: str) -> list[str]:
    """Return the sentences in which the user explicitly states a rule for future tasks. The text is unchanged.

    Each list item under a line such as "From now on:" is a separate rule, prefixed with that line.
    """
    rules = find_explicit(prompt)
    typed = find_explicit(_cut_before_paste(prompt)) if rules else []
    return [rule for rule in rules if rule in typed]


def find_explicit(prompt: str) -> list[str]:
    """Return the sentences that are worded as rules, including those that may have been pasted."""
    if not may_state_rule(prompt):
        return []
    return list(dict.fromkeys(sentence for sentence, own in _split_typed(prompt) if _is_rule(own)))


def find_candidates(prompt: str) -> list[str]:
    """Return, verbatim, the sentences that may imply a rule, such as "always run the linter"."""
    return list(dict.fromkeys(sentence for sentence, own in _split_typed(prompt) if _is_candidate(own)))


def hints_at_rule(prompt: str) -> bool:
    """Check whether the prompt hints at a rule or correction. False positives are common, so a model must confirm."""
    return any(
        _HINT().search(own) or _EXPLICIT().search(own) or _FOR_INSTRUCTION_FILE().search(sentence)
        for sentence, own in _split_typed(prompt)
    )


def is_relayed(sentence: str) -> bool:
    """Check whether a sentence passes on a rule of another person, or the advice of a program."""
    cue = _EXPLICIT().search(sentence) or _ORDER().search(sentence)
    lead_in = sentence[: cue.start()] if cue else ""
    return bool(_OTHER_SPEAKER().search(lead_in) or _PURPOSE().search(lead_in))


def is_instruction(rule: str) -> bool:
    """Check whether a rule says how to work, rather than stating a fact."""
    return _ORDER().search(rule) is not None and not rule.lower().startswith("for future reference")


def strip_opener(rule: str) -> str:
    return _OPENER().sub("", rule, count=1)


def strip_framing(rule: str) -> str:
    """Remove a rule's opener, leading filler words and trailing "from now on"."""
    return _FRAMING().sub("", strip_opener(rule))


class StatedRules:
    """The rules stated in an agent session. They are private, so the shared episode must not repeat them.

    `notes` are texts that the model saved in the client's own memory. For a note, only the sentences that acknowledge
    it are removed from replies. A candidate such as "Always render Markdown in chats" is often just the task, so a text
    that is never shared `keeps_candidates`.
    """

    def __init__(self, prompts: Iterable[str], notes: Iterable[str] = (), *, keeps_candidates: bool = False) -> None:
        readings = [text for prompt in prompts for text in _list_prompt_variants(prompt)]
        self._rules = [rule for text in readings for rule in find_explicit(text)]
        hinting = [text for text in readings if not keeps_candidates and may_hint_at_rule(text)]
        self._candidates = [one for text in hinting for one in find_candidates(text)]
        self._statements = [_flatten(strip_opener(rule)).rstrip(".!") for rule in self._rules]
        self._words = [words for one in self._statements if (words := list_words(_EXPLICIT().sub(" ", one)))]
        self._saved_words = list_words(" ".join(notes)).union(*self._words)

    def remove_from(self, prompt: str) -> str:
        if self._rules or self._candidates:
            prompt = " ".join(prompt.replace("**", "").split())
        for rule in self._rules:
            prompt = prompt.replace(rule if rule in prompt else rule.partition(": ")[2] or rule, "")
        for candidate in self._candidates:
            prompt = prompt.replace(candidate, "")
        return prompt.strip()

    def are_quoted_in(self, text: str) -> bool:
        return any(statement in _flatten(text) for statement in self._statements)

    def remove_echoes(self, answer: str) -> str:
        if not (self._rules or self._saved_words):
            return answer
        sentences = (answer[start:end] for start, end in find_sentence_spans(answer))
        return "".join("\n" if self._is_echo(one.strip()) else one for one in sentences).strip()

    def _is_echo(self, sentence: str) -> bool:
        words = list_words(sentence)
        # The hook asks the model to confirm a rule. In "Noted: pnpm it is", a single word reveals the rule.
        if _ACKNOWLEDGES().search(sentence) and words & self._saved_words:
            return True
        return self.are_quoted_in(sentence) or any(len(words & rule) >= _ECHO_SHARE * len(rule) for rule in self._words)


def _list_prompt_variants(prompt: str) -> set[str]:
    """Return the prompt and its truncated form. Transcripts cut long prompts, possibly inside a pasted element."""
    return {prompt, prompt[:TYPED_PROMPT_CHARS]}


def _flatten(text: str) -> str:
    return " ".join(text.casefold().split())


def _cut_before_paste(prompt: str) -> str:
    """Return the opening of a prompt: its leading rules, and at most one other sentence on the same line.

    A paste without a fence can read exactly like typed text, so only its position tells them apart.
    """
    lines = _remove_blocks(prompt.replace("\r\n", "\n")).replace("**", "").split("\n")
    text = "\n".join(_LIST_MARK().sub("- ", line) for line in lines)
    has_rule = False
    has_other = False
    for start, end in find_sentence_spans(text):
        sentence = text[start:end].lstrip(f"{GAP} \t\n").replace("’", "'")
        if not sentence or (has_rule and sentence.startswith("- ")):
            continue
        if cue := _EXPLICIT().search(sentence):
            # A cue may include the colon before it. A single word with a colon is a label, such as "Note:".
            lead_in = sentence[: cue.start() + len(": ")].partition(" ")[2]
            if ": " in lead_in:
                return text[:start]
            has_rule = True
            continue
        rest_of_line, _, later_lines = text[end:].partition("\n")
        # A question on a later line may be about a paste that opens the prompt.
        if has_other or _PASTE_BOUNDARY().search(sentence) or not rest_of_line.strip() or "?" in later_lines:
            return text[:end]
        has_other = True
    return prompt


def _is_rule(sentence: str) -> bool:
    cue = _EXPLICIT().search(sentence)
    if cue is None or len(sentence.split()) not in RULE_WORDS:
        return False
    statement = strip_opener(sentence)
    if len(_EXPLICIT().sub(" ", sentence).strip(" ,.!").split()) < 2 or _REPORTED().search(sentence[: cue.start()]):
        return False
    if _QUESTION().search(sentence) or _ONE_OFF().search(sentence) or _PURPOSE().search(sentence[: cue.start()]):
        return False
    if _FROM_NOW_ON().search(sentence) and _CHANGE_REQUEST().search(statement):
        return False
    return not any(map(_DEPENDS_ON_CONTEXT().search, (sentence, statement, statement.partition(": ")[2])))


def _is_candidate(sentence: str) -> bool:
    cue = _CANDIDATE().search(sentence)
    if cue is None or len(sentence.split()) not in CANDIDATE_WORDS or _REPORTED().search(sentence[: cue.start()]):
        return False
    # A sentence with an explicit cue has already been accepted or rejected as a rule.
    reasons = (_EXPLICIT, _CORRECTION, _QUESTION, _ONE_OFF, _CHANGE_REQUEST, _DEPENDS_ON_CONTEXT)
    return not any(reason().search(sentence) for reason in reasons)


def _split_typed(prompt: str) -> Iterator[tuple[str, str]]:
    """Yield each typed sentence, and a copy with quotations masked. List items are prefixed with their heading."""
    heading = ("", "")
    for sentence, unquoted, begins_line in _read_typed_sentences(prompt):
        if sentence.startswith(_ITEM):
            is_lasting = _FROM_NOW_ON().search(heading[1]) or _STATEMENT().search(unquoted)
            above = heading if is_lasting and not _EXPLICIT().search(unquoted[1:]) else ("", "")
            yield f"{above[0]} {sentence[1:]}".strip(), f"{above[1]} {unquoted[1:]}".strip()
            continue
        if unquoted.endswith(":") and _EXPLICIT().search(unquoted) and ": " not in sentence:
            heading = sentence, unquoted
        elif begins_line:
            heading = ("", "")
        yield sentence, unquoted


def _read_typed_sentences(prompt: str) -> Iterator[tuple[str, str, bool]]:
    """Yield each typed sentence, its masked copy, and whether it starts a line. List items start with _ITEM."""
    if _SLASH_COMMAND().match(prompt):
        return
    typed = _remove_blocks(prompt.replace("\r\n", "\n")).replace("**", "")
    if len(typed) > TYPED_PROMPT_CHARS:
        return
    lines = []
    for line in typed.split("\n"):
        lines.append("" if _PASTED_LINE().search(line) else _LIST_MARK().sub(_ITEM, line).strip())
        if line.rstrip().endswith(":") and _INTRODUCES_PASTE().search(line) and not _EXPLICIT().search(line):
            break
    typed = _WRAPPED().sub(" ", "\n".join(lines))
    unquoted = _QUOTED().sub(_blank_quotation, typed).replace("’", "'")
    for start, end in find_sentence_spans(unquoted):
        # A gap before a sentence does not make the sentence incomplete.
        sentence, blanked = (" ".join(text[start:end].split()).lstrip(f"{GAP} ") for text in (typed, unquoted))
        if sentence and GAP not in sentence:
            yield sentence, blanked, unquoted.endswith("\n", 0, start)


def _blank_quotation(match: re.Match[str]) -> str:
    """Mask a quotation with filler of the same length, so that offsets still match. Keep a sentence ending."""
    return "x" * (len(match[0]) - 1) + ("." if match[0][-2] in ".!?" and match[0][0] != "`" else "x")


def _remove_blocks(prompt: str) -> str:
    parts = []
    start = 0
    unclosed: set[str] = set()  # avoids searching twice for a missing closing tag
    for match in _BLOCK_START().finditer(prompt):
        closing = f"</{match[1]}>" if match[1] else match[0].replace("<!--", "-->")
        if match.start() < start or closing in unclosed:
            continue
        end = prompt.find(closing, match.end())
        if end < 0 and match[1]:
            unclosed.add(closing)
            continue
        parts.append(prompt[start : match.start()])
        start = len(prompt) if end < 0 else end + len(closing)
    return GAP.join([*parts, prompt[start:]])
