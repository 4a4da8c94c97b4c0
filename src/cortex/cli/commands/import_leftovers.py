"""The files and sections that `import --discover` skips, and the commands that import them."""

import os
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec import Struct

from cortex.base.plurals import format_count
from cortex.base.sensitive import credentials
from cortex.base.system.invocation import get_current_folder
from cortex.cli.terminal import one_line
from cortex.documents import privacy
from cortex.documents.following import listing
from cortex.documents.formats import discovery, note_paths, rule_imports
from cortex.documents.formats.discovery import Discovered
from cortex.documents.formats.sources.folders import SkippedFile
from cortex.settings import Settings, project_detection
from cortex.settings.connections import bind_settings
from cortex.settings.document_naming import NamingContext, escape_name

_PATHS_SHOWN = 6


class OtherMarkdown(Struct, frozen=True, kw_only=True):
    """A folder or file of tracked Markdown that was not taken for notes, and the command that imports it."""

    path: str
    files: int
    command: str


def list_other_markdown(
    settings: Settings, naming: NamingContext, discovered: Sequence[Discovered], skipped: Sequence[SkippedFile]
) -> list[OtherMarkdown]:
    """Return the Markdown that is neither discovered, skipped nor followed, with the largest folder first."""
    root = naming.root
    if root is None or (tracked := privacy.list_git_files(root, with_untracked=False)) is None:
        return []
    known = {escape_name(str(path)) for path in (*(each.path for each in discovered), *(one.path for one in skipped))}
    known |= listing.list_followed_files(bind_settings(settings, naming.project), naming.project)
    paths = note_paths.RepositoryPaths(tracked.names)
    unknown = (name for name in paths.list_markdown() if escape_name(str(root / name)) not in known)
    left = [name for name in unknown if os.access(root / name, os.F_OK)]
    return [
        OtherMarkdown(path=escape_name(str(root / name)), files=count, command=_build_command(root / name))
        for name, count in paths.count_by_folder(left).most_common()
    ]


def explain_secret(file: Discovered) -> str | None:
    """Return how to import a file with a token. With `--discover`, the option would allow secrets in every file."""
    if not credentials.find(rule_imports.read_rules(file.path)):
        return None
    options = ["--allow-secret"]
    if file.is_private:
        options.append("--private")
    if file.project == project_detection.USER:
        options += ["--project", file.project]
    if file.format == "decisions":
        options += ["--format", file.format]
    return f"remove the secret from the file, or if it is only an example, run `{_build_command(file.path, *options)}`"


def _build_command(path: Path, *options: str) -> str:
    folder = get_current_folder()
    name = escape_name((path.relative_to(folder) if path.is_relative_to(folder) else path).as_posix())
    return shlex.join(["cortex", "import", "--follow", f"./{name}" if name.startswith("-") else name, *options])


def format_skipped(skipped: Sequence[SkippedFile]) -> Iterator[str]:
    """List the skipped files. Whole folders can be untracked or test data, so only the first of those are named."""
    if skipped:
        yield "skipped:"
    counts = Counter[str]()
    for each in skipped:
        if each.reason in {discovery.UNTRACKED, discovery.TEST_DATA}:
            counts[each.reason] += 1
        if counts[each.reason] <= _PATHS_SHOWN:
            yield f"  {one_line(shorten_path(each.path))}: {one_line(each.reason)}"
    for reason, count in counts.items():
        if count > _PATHS_SHOWN:
            yield f"  and {count - _PATHS_SHOWN} more, which --json lists: {reason}"


def format_other_markdown(others: Sequence[OtherMarkdown]) -> Iterator[str]:
    if not others:
        return
    yield f"other Markdown, not imported (to add some, run for example `{one_line(others[0].command)}`):"
    for each in others[:_PATHS_SHOWN]:
        yield f"  {one_line(shorten_path(each.path))}  {format_count(each.files, 'file')}"
    if more := sum(each.files for each in others[_PATHS_SHOWN:]):
        yield f"  and {more} more, which --json lists"


def shorten_path(path: str) -> str:
    """Return the path relative to the working directory or the home folder, if it is inside one of them."""
    for base, prefix in ((get_current_folder(), ""), (project_detection.find_user_home(), "~/")):
        if base is not None and Path(path).is_relative_to(base):
            return f"{prefix}{Path(path).relative_to(base).as_posix()}"
    return path
