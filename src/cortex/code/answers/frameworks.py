"""The symbols that Vue, Nuxt, SvelteKit and Astro use by convention, without an import or a tag."""

import re

from cortex.code.answers.inquiry import Inquiry
from cortex.code.languages.paths import join_path, list_ancestors
from cortex.code.syntax.detection import COMPONENT_LANGUAGES
from cortex.code.units import UnitId

# For each framework, the scripts whose exports it calls, relative to the folder of its configuration file.
_LOADED_FILES = {
    "astro": re.compile(r"(^|/)(pages/|actions/|middleware[./]|(content|live)\.config\.|content/config\.)"),
    "nuxt": re.compile(r"(^|/)(server/(api|routes|middleware|plugins|tasks)|middleware|plugins|modules|store)/"),
    "svelte": re.compile(r"(^|/)(\+[^/]*$|hooks[./]|params/|service-worker[./]|instrumentation\.)"),
    "vite": re.compile(r"(^|/)(\+[^/]*$|src/(hooks(\.server|\.client)?\.[jt]s$|params/))"),
}
_SCRIPT = re.compile(r"\.[cm]?[jt]sx?$")
_SUFFIXES = ("ts", "js", "mjs", "mts")
_PROPERTY_TYPES = frozenset({"Props", "$$Props", "$$Events", "$$Slots"})


def find_framework_exemption(inquiry: Inquiry, unit_id: UnitId) -> str | None:
    """Return the reason why a web framework may use a symbol that no code refers to, or None."""
    path = unit_id.path
    unit = inquiry.get_unit(unit_id)
    if inquiry.view.language(path) in COMPONENT_LANGUAGES:
        if unit.kind == "component":
            return "component, which a framework may load by its path"
        return "part of a component's interface" if unit.exported or unit.name in _PROPERTY_TYPES else None
    if not unit.exported or not _SCRIPT.search(path):
        return None
    for folder in list_ancestors(path):
        for framework, pattern in _LOADED_FILES.items():
            if pattern.search(path[len(folder) :]) and _has_configuration(inquiry, folder, framework):
                return "exported to a framework"
    return None


def _has_configuration(inquiry: Inquiry, folder: str, framework: str) -> bool:
    return any(inquiry.view.has_file(join_path(folder, f"{framework}.config.{suffix}")) for suffix in _SUFFIXES)
