"""The notes of `cortex recall` on the facts that a client reads in its own files. Hooks do not send those."""

import re
import sys

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.quoting import format_label
from cortex.base.system.invocation import ENVIRON, get_current_folder
from cortex.hooks.instruction_files import InstructionFiles
from cortex.integrations.config_paths import MachinePaths, find_clients
from cortex.memory.recall.briefings import Briefing, Recalled, restore_fact
from cortex.sessions.kept import captured
from cortex.settings import Settings, document_naming
from cortex.settings.project_detection import USER

# The headings with which an imported section begins. A briefing does not have them separately.
_HEADINGS = re.compile(r"(.*):\n\n|(.*?): ")


def describe_known_facts(settings: Settings, briefing: Briefing, project: str) -> list[str]:
    """Return a line for each client on this machine that has some of the facts. Clients with the same share a line."""
    place = document_naming.build_place_naming(settings, get_current_folder(), project)
    words = {word.rstrip(";.") for note in briefing.notes for word in note.split()}
    titles: dict[str, list[str]] = {}
    for client in find_clients(MachinePaths(place.home, place.root or place.folder, ENVIRON, sys.platform)):
        files = InstructionFiles(client.name, place)
        own_tag = captured.find_own_tag(client.name)
        known = [fact.id for fact in briefing.facts if own_tag in fact.tags or _is_in_files(fact, files, project)]
        # A rule file that is too long to show has a note instead of facts.
        named = [name for name in map(format_label, files.documents) if name in words]
        if parts := ", ".join([*named, *_name_facts(known, briefing)]):
            titles.setdefault(parts, []).append(client.title)
    return [
        f"{', '.join(names)} {'gets these from its' if len(names) == 1 else 'get these from their'} own files, "
        f"not from hooks: {parts}"
        for parts, names in titles.items()
    ]


def _is_in_files(recalled: Recalled, files: InstructionFiles, project: str) -> bool:
    document, is_section, _ = (recalled.key or "").partition("#")
    # A corrected section differs from its file, and an included project has its own files of the same names.
    if is_section and document in files.documents and recalled.revision == 1 and recalled.project in (project, USER):
        return True
    fact = restore_fact(recalled)
    if is_section and (headings := _HEADINGS.match(fact.content)):
        fact = structs.replace(fact, meta={"path": [headings[1] or headings[2]]})
    return files.contain(fact)


def _name_facts(known: list[str], briefing: Briefing) -> list[str]:
    others = [shorten_id(fact.id) for fact in briefing.facts if fact.id not in known]
    if len(others) >= len(known):
        return list(map(shorten_id, known))
    return [f"every fact except {', '.join(others)}" if others else "every fact above"]
