"""Flattening of the JSON of issue trackers, whose records keep their text or status away from the top level."""

from typing import Any

from cortex.base import limits

_JIRA_FIELDS = (
    "summary", "description", "status", "resolution", "issuetype", "priority", "assignee", "reporter", "project",
    "labels", "created", "updated", "duedate",
)  # fmt: skip
_TRELLO_FIELDS = ("id", "name", "desc", "labels", "due", "dueComplete", "url")


def flatten(value: dict[str, Any]) -> dict[str, Any]:
    """Return a Jira issue, a Trello board or card, or a GraphQL edge in a plain form. Other objects are unchanged."""
    if isinstance(fields := value.get("fields"), dict) and "summary" in fields and value.keys() & {"id", "key"}:
        issue = {"id": value.get("key", value.get("id")), **{name: fields.get(name) for name in _JIRA_FIELDS}}
        issue["description"] = _extract_text(issue["description"]).strip()
        others = {name: inner for name, inner in fields.items() if name not in issue and inner not in (None, "", [])}
        return issue | {"meta": {"fields": others}} if others else issue
    if isinstance(value.get("cards"), list) and isinstance(lists := value.get("lists"), list):
        names = {str(one.get("id")): one for one in lists if isinstance(one, dict)}
        cards = [_flatten_card(card, names) if isinstance(card, dict) else card for card in value["cards"]]
        rest = {name: inner for name, inner in value.items() if name not in {"cards", "lists"}}
        return {"cards": cards, "metadata": rest}
    if "idList" in value and "name" in value:
        return _flatten_card(value, {})
    if isinstance(node := value.get("node"), dict) and value.keys() <= {"node", "cursor"}:
        return node
    return value


def _flatten_card(card: dict[str, Any], lists: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Give a Trello card the name of its list, which is its status. Trello calls an archived card or list closed."""
    column = card["list"] if isinstance(card.get("list"), dict) else lists.get(str(card.get("idList")), {})
    flat = {name: card[name] for name in _TRELLO_FIELDS if name in card}
    flat |= {"list name": column.get("name"), "closed": card.get("closed") or column.get("closed")}
    return flat | {"meta": {"card": {name: inner for name, inner in card.items() if name not in flat}}}


def _extract_text(node: Any, depth: int = 0) -> str:
    """Return the text of a Jira description, which is a string or a tree in the Atlassian Document Format."""
    if not isinstance(node, dict) or depth > limits.META_DEPTH_MAX:
        return node if isinstance(node, str) else ""
    children = node["content"] if isinstance(node.get("content"), list) else []
    attributes = node["attrs"] if isinstance(node.get("attrs"), dict) else {}
    own = node.get("text") or attributes.get("text") or attributes.get("url") or ""
    text = str(own) + "".join(_extract_text(child, depth + 1) for child in children)
    return f"{text}\n" if node.get("type") in ("paragraph", "heading", "codeBlock", "hardBreak") else text
