"""The filters in the Facts page's URL, and the facet links that change them."""

import heapq
import re
from collections import Counter
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from cortex.base.letter_case import fold_case
from cortex.base.request_base import LastInstant
from cortex.errors import Invalid
from cortex.memory.gate.browsing import FacetCounts
from cortex.ops.operation import Instant
from cortex.server.dashboard import forms, rendering
from cortex.server.dashboard.request import PageRequest

# A facet on the Facts page lists this many of its most common values.
FACET_VALUES_MAX = 30

SORT_LABELS = {
    "newest": "Newest change",
    "oldest": "Oldest change",
    "date": "Valid from, latest first",
    "longest": "Longest",
    "type": "Type",
    "project": "Project",
    "file": "Order in the file",
}
_SWITCHES = {
    "stale": "only stale",
    "pinned": "only pinned",
    "edited": "only edited",
    "retracted": "only retracted",
    "every": "with outdated",
}
_USES = {"received": "received by agents", "never": "never received"}
_NAMES = ("q", "project", "project_prefix", "agent", "author", "type", "sharing", "file", "use", "meta", "sort")
_SINGLE = (*_NAMES, "since", "until", "changed_since", "added_since", "added_until", *_SWITCHES)
_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)


class FacetValue(NamedTuple):
    """A value, its number of facts, and the link that selects or deselects it. `note` tells equal names apart."""

    name: str
    facts: int
    link: str
    is_selected: bool
    note: str = ""


class Facet(NamedTuple):
    """The most common values of a field. `omitted` counts the others."""

    title: str
    values: list[FacetValue]
    omitted: int


@dataclass(frozen=True)
class FactFilters:
    """The URL's parameters. Only `tag` can be repeated, because a tag may contain a comma."""

    values: dict[str, str]
    tags: list[str]

    def link(self, path: str = "facts", **changes: object) -> str:
        return rendering.build_link(path, **{**self.values, "tag": self.tags, **changes})

    @property
    def sort(self) -> str:
        return self.values.get("sort", "file" if "file" in self.values else "newest")

    def list_active(self) -> list[tuple[str, str]]:
        """Return a label and a link that removes it, for each filter that has no control on the first screen."""
        active = [
            (_describe_filter(name, value), self.link("facts", **{name: None}))
            for name, value in self.values.items()
            if name not in {"q", "project", "sort"}
        ]
        return active + [(f"tag: {tag}", self._describe_value("tag", tag, 0).link) for tag in self.tags]

    def list_facets(self, counts: FacetCounts) -> list[Facet]:
        counters = {"type": counts.types, "tag": counts.tags, "author": counts.authors}
        if set(counts.sharing) != {"ordinary"}:
            counters["sharing"] = counts.sharing
        if len(counts.projects) > 1:
            counters["project"] = counts.projects
        facets = [self._build_facet(name, counter) for name, counter in counters.items() if counter]
        return [self._build_file_facet(counts.files), *facets] if counts.files else facets

    def _build_file_facet(self, files: Counter[tuple[str, str]]) -> Facet:
        names = Counter(name for _, name in files)
        values = []
        for project, name in heapq.nsmallest(FACET_VALUES_MAX, files, key=lambda file: (-files[file], file)):
            is_selected = self.values.get("file") == name and self.values.get("project") == project
            link = self.link(file=None) if is_selected else self.link(file=name, project=project, project_prefix=None)
            values.append(FacetValue(name, files[project, name], link, is_selected, project if names[name] > 1 else ""))
        return Facet("File", values, len(files) - len(values))

    def _build_facet(self, name: str, counter: Counter[str]) -> Facet:
        common = heapq.nsmallest(FACET_VALUES_MAX, counter, key=lambda value: (-counter[value], value))
        values = [self._describe_value(name, value, counter[value]) for value in common]
        return Facet(name.capitalize(), values, len(counter) - len(values))

    def _describe_value(self, name: str, value: str, facts: int) -> FacetValue:
        chosen = self.tags if name == "tag" else [self.values.get(name, "")]
        others = [one for one in chosen if fold_case(one) != fold_case(value)]
        is_selected = others != chosen
        changes = {name: others if name == "tag" else []}
        if not is_selected:
            changes[name].append(value)
        if name == "project":
            changes["project_prefix"] = []
        return FacetValue(value, facts, self.link("facts", **changes), is_selected)

    def to_list_fields(self) -> dict[str, Any]:
        """Return the fields of a ListFacts request. Pages show times in UTC, so a date is a day in UTC."""
        return {
            "project": self.values.get("project"),
            "all_projects": "project" not in self.values,
            "project_prefix": self.values.get("project_prefix"),
            "meta": forms.parse_meta(self.values.get("meta")),
            "agent": self.values.get("agent"),
            "types": forms.split_words(self.values.get("type")),
            "tags": self.tags,
            "since": self._read_start("since"),
            "until": self._read_end("until"),
            **{name: name in self.values for name in _SWITCHES if name != "edited"},
        }

    def _read_start(self, name: str) -> Instant | None:
        start = self.values.get(name)
        if start is None:
            return None
        return Instant(f"{start}T00:00:00Z" if _DATE.fullmatch(start) else start)

    def _read_end(self, name: str) -> LastInstant | None:
        end = self.values.get(name)
        if end is None:
            return None
        return LastInstant(f"{end}T23:59:59.999999Z" if _DATE.fullmatch(end) else end)

    def to_browse_fields(self) -> dict[str, Any]:
        fields = self.to_list_fields()
        if "," in self.values.get("type", ""):  # It is a list of types, or one type with a comma.
            fields["types"].append(self.values["type"])
        return fields | {
            "words": self.values.get("q"),
            "author": self.values.get("author"),
            "sharing": self.values.get("sharing"),
            "file": self.values.get("file"),
            "use": self.values.get("use"),
            "edited": "edited" in self.values,
            "changed_since": self._read_start("changed_since"),
            "added_since": self._read_start("added_since"),
            "added_until": self._read_end("added_until"),
            "sort": self.sort,
        }


def _describe_filter(name: str, value: str) -> str:
    if name == "use" and value in _USES:
        return _USES[value]
    return _SWITCHES.get(name) or f"{name.replace('_', ' ')}: {value}"


def read_filters(request: PageRequest) -> FactFilters:
    values = {name: value for name in _SINGLE if (value := request.get_query_value(name))}
    return FactFilters(values, [tag for tag in dict.fromkeys(request.query.getlist("tag")) if tag.strip()])


def read_position(request: PageRequest) -> Any:
    try:
        return msgspec.json.decode(request.get_query_value("after") or "null")
    except msgspec.DecodeError, RecursionError:
        raise Invalid("the URL does not identify a page of the list", "open Facts from the menu") from None
