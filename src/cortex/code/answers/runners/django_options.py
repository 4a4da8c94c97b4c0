"""The options with which a project's own scripts run `manage.py test`. Without them, its tests may fail."""

import re
from collections.abc import Iterator

from cortex.code.answers.runners.project import ProjectFiles

EXCLUDE_TAG = "--exclude-tag="

_SCRIPT = re.compile(r"(?i)(makefile|justfile|gulpfile\.js|package\.json|(tasks|noxfile)\.py|\.(sh|ya?ml|toml|ini))$")
# Between two words of a command that is written as a list, or that continues on the next line.
_WORD_BREAK = re.compile(r"""["'],\s*["'](?![\w:-]+["']:)|\\\r?\n""")
_SETTINGS = re.compile(r"(?:--settings[= ]|DJANGO_SETTINGS_MODULE=)[\"']?([\w.]+)")
_TAG = re.compile(r"--exclude-tag[= ][\"']?(\w[\w-]*)")
_SELECTS_TESTS = re.compile(r"--tag\b|\+\s*$|manage\.py test +\w")


def find_django_options(files: ProjectFiles, site: str) -> list[str]:
    """Return the settings module that the scripts name, and the tags that they exclude from every full run."""
    commands = list(_list_commands(files, site))
    modules = [module for command in commands for module in _SETTINGS.findall(command)]
    settings = [f"--settings={module}" for module in modules if files.find_in(site, f"{module.replace('.', '/')}.py")]
    tags = [set(_TAG.findall(command)) for command in commands if not _SELECTS_TESTS.search(command)]
    excluded = sorted(set.intersection(*tags)) if tags else []
    return settings[:1] + [EXCLUDE_TAG + tag for tag in excluded]


def _list_commands(files: ProjectFiles, site: str) -> Iterator[str]:
    for folder in dict.fromkeys([site, "", "scripts", ".github/workflows"]):
        for path in filter(_SCRIPT.search, files.view.files_in(folder)):
            for line in _WORD_BREAK.sub(" ", files.read_text(path)).splitlines():
                if "manage.py test" in line and not line.lstrip().startswith(("#", "//")):
                    yield from (command for command in re.split(r"&&|;", line) if "manage.py test" in command)
