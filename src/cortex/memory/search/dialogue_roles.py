"""Roles in a conversation with an assistant: the role of a speaker, and the role that a query asks about."""

import re
from functools import lru_cache
from typing import Literal

from cortex.base.sensitive.lazy_pattern import compile_lazily

Role = Literal["user", "assistant", "program"]

_MODELS = "chatgpt|gpt|claude|gemini|bard|copilot|codex|grok|llama|mistral|deepseek|qwen|openai|anthropic"
_ASSISTANTS = "assistant|ai|model|bot|chatbot|llm"
# These patterns match a lowercase name with punctuation replaced by spaces: `gpt 4o mini`, `user agent`.
_USER = compile_lazily(r"(?:end ?|human )?(?:user|human|prompter)(?: ?(?:message|agent|input|prompt|query|said))?")
_ASSISTANT = compile_lazily(
    rf"(?:ai ?|virtual |coding |github |google )?(?:{_ASSISTANTS}|agent)(?: ?(?:message|response|answer|reply|said))?"
    rf"|(?:github |google |meta |openai |anthropic )?(?:{_MODELS}|chat gpt)"
    r"(?: ?\d.*| (?:ai|code|cli|chat|said|opus|sonnet|haiku|pro|flash)\b.*)?"
)
_PROGRAM = compile_lazily(r"(?:system|tool|function)(?: ?(?:message|prompt|call|result|output))?")
_SEPARATORS = compile_lazily(r"\s*\(.*\)|[\W_]+")
# Matches a speaker label: `user: `, `**User:** `, `[user] `, or `## User` on a line of its own.
_LABEL = compile_lazily(r"\s*(?:[\[<]([^\]>\n]{1,40})[\]>]|([^:：\n]{1,40})[:：\n])")

_VERBS = (
    "sa(?:y|id)|tell|told|mention|recommend|suggest|advis|propos|explain|describ|answer|repl[yi]|list|g[ia]ve|provid"
    "|wr[io]te|draft|creat|generat|show|shar|cho+se|pick|f(?:i|ou)nd|c[ao]me up|ma[dk]e|outlin|warn|fix|chang|add"
)
_PAST = (
    r"(?!need\b)\w+[^\We]ed|said|told|gave|given|wrote|written|made|chose|chosen|found|came|put|ran|sent|built|did|were"
)
_NAME = rf"(?:{_ASSISTANTS}|agent|{_MODELS})"
# Compiled on the first dialogue search. "Can you recommend …" is excluded: it does not ask about the past.
_ABOUT_ASSISTANT = (
    rf"\b(?:(?:did|didn['’]t|have|had|were) you\b|you(?:['’]ve|['’]d| have| had| \w+ly| also| once)? (?:{_PAST})\b"
    r"|your (?:\w+ )?(?:answer|reply|response|advice|recommendation|suggestion|explanation|example|list|tip|draft)"
    rf"|{_NAME} (?:{_VERBS})|(?:did|does|has|according to|by|from) (?:the )?(?:assistant|{_MODELS})\b"
    rf"|(?:assistant|ai|{_MODELS})['’]s"
    r"|(?:was|were) (?:i |we )?(?:told|advised|recommended|suggested)"
    r"|(?:our|the|that) (?:previous|last|earlier) (?:chat|conversation|discussion))"
)
# "We" often includes the assistant, and "how do I …" asks for advice, so neither indicates a role.
_ABOUT_USER = (
    r"\b(?:(?<!how do )(?<!how can )(?<!should )i|my|mine"
    rf"|(?:user|human)(?:['’]s| (?:ask|like|prefer|want|{_VERBS})\w*))\b"
)


@lru_cache(maxsize=1_024)
def classify_speaker(name: str) -> Role | None:
    words = " ".join(_SEPARATORS().sub(" ", name.lower()).split())
    if _USER().fullmatch(words):
        return "user"
    if _ASSISTANT().fullmatch(words):
        return "assistant"
    return "program" if _PROGRAM().fullmatch(words) else None


def read_role(start: str, stated: object) -> Role | None:
    if isinstance(stated, str) and (role := classify_speaker(stated[:64])):
        return role
    label = _LABEL().match(start)
    return classify_speaker(label[1] or label[2]) if label else None


def find_asked_role(question: str) -> Role | None:
    if re.search(_ABOUT_ASSISTANT, question, re.IGNORECASE):
        return "assistant"
    return "user" if re.search(_ABOUT_USER, question, re.IGNORECASE) else None
