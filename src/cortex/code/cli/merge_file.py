"""The `cortex merge-file` command, which works like `git merge-file` and also serves as git's merge driver."""

import stat
from collections.abc import Iterator
from pathlib import Path

import click
import msgspec

from cortex.base.system.files import read_up_to, replace_file
from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine, read_globals
from cortex.code.hooks import git_driver
from cortex.code.merge.lock_files import advise_on_lock_file
from cortex.code.merge.resolution import (
    MarkerStyle,
    format_auto_resolved,
    list_auto_resolved,
    render_markers,
    resolve_all,
)
from cortex.code.merge.results import AutoResolution, FileMerge, MergeConflict, MergeMethod, MergeWarning, Side
from cortex.code.syntax.decoding import detect_encoding, is_binary
from cortex.code.syntax.detection import detect_language
from cortex.errors import Invalid, NotFound, TooLarge, Unavailable

_CONFLICTS_IN_EXIT_CODE_MAX = 127
_CONFLICTS_SHOWN_MAX = 20
_MARKER_SIZE_MAX = 1_000
_FILE_BYTES_MAX = 128 * 1024 * 1024
# Git before 2.44 passes these placeholders literally instead of substituting branch names.
_UNFILLED_LABELS = {"%X": "ours", "%S": "base", "%Y": "theirs"}


class MergeFileReport(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `--json`. `text` holds the merged content, unless it is binary or was written to the file."""

    path: str
    clean: bool
    method: MergeMethod
    conflicts: list[MergeConflict]
    warnings: tuple[MergeWarning, ...]
    auto_resolved: list[AutoResolution]
    text: str | None


@click.command("merge-file", cls=CommandLine)
@click.argument("files", nargs=3, metavar="CURRENT BASE OTHER")
@click.option("-p", "--stdout", "prints", is_flag=True, help="Print the result instead of writing it into CURRENT.")
@click.option("--path", metavar="NAME", help="The file's real name, used to detect its language.")
@click.option(
    "-L", "labels", metavar="LABEL", multiple=True, help="Conflict marker label. Repeat for CURRENT, BASE and OTHER."
)
@click.option(
    "--marker-size", type=click.IntRange(1, _MARKER_SIZE_MAX), default=7, help="The length of conflict markers."
)
@click.option("--diff3", "--zdiff3", is_flag=True, help="Also show the base version in each conflict.")
@click.option("--ours", is_flag=True, help="Resolve conflicts with CURRENT's lines.")
@click.option("--theirs", is_flag=True, help="Resolve conflicts with OTHER's lines.")
@click.option("-q", "--quiet", is_flag=True, help="Do not describe conflicts, resolutions and warnings.")
@click.option("--driver", is_flag=True, hidden=True)
@click.pass_context
def merge_files(
    ctx: click.Context,
    files: tuple[str, str, str],
    path: str | None,
    labels: tuple[str, ...],
    marker_size: int,
    *,
    prints: bool,
    diff3: bool,
    ours: bool,
    theirs: bool,
    quiet: bool,
    driver: bool,
) -> int:
    """Merge three versions of a file by their syntax.

    Applies the changes between BASE and OTHER to CURRENT, as `git merge-file` does. The exit code is the number of
    conflicts (at most 127), or 255 for an error.
    """
    side = _choose_side(ours=ours, theirs=theirs)
    labels = _complete_labels(labels, files)
    current, base, other = map(_read_file, files)
    path = path or next((name for name in files if advise_on_lock_file(name) or _is_known_format(name)), files[0])
    advice = advise_on_lock_file(path)
    if driver and (advice or not _is_known_format(path, current)) and not _can_git_merge(base, current, other):
        terminal.note([terminal.one_line(f"{path}: {advice}")] if advice else [])
        return git_driver.EXIT_LEFT_TO_GIT
    merge = _run_merge(base, current, other, path)
    if driver and any(conflict.kind == "binary" for conflict in merge.conflicts):
        terminal.note(_describe_merge(merge, path))
        return git_driver.EXIT_LEFT_TO_GIT
    merge = resolve_all(merge, side) if side else merge
    shows_base = diff3 or (driver and bool(merge.conflicts) and git_driver.is_base_shown())
    style = MarkerStyle(*labels, size=marker_size, shows_base=shows_base)
    content = render_markers(merge, style)
    if not prints:
        _write_file(files[0], content)
    if read_globals(ctx).json:
        _print_json(merge, path, style, content if prints else None)
    else:
        if not quiet:
            terminal.note(_describe_merge(merge, path))
            terminal.note(format_auto_resolved(list_auto_resolved(merge, path, style)))
        terminal.emit(content if prints else b"")
    if driver and merge.conflicts:
        return git_driver.EXIT_CONFLICTS
    return min(len(merge.conflicts), _CONFLICTS_IN_EXIT_CODE_MAX)


def _is_known_format(path: str, content: bytes = b"") -> bool:
    # `cortex --help` imports every command, and must not compile the patterns of the formats.
    from cortex.code.merge.line_formats import find_line_format

    return bool(detect_language(path, content) or find_line_format(path))


def _can_git_merge(base: bytes, ours: bytes, theirs: bytes) -> bool:
    # Imported here to keep `cortex --help` fast.
    from cortex.code.merge.git_merge import merge_with_git
    from cortex.code.merge.versions import Three

    try:
        merge = merge_with_git(Three(base, ours, theirs))
    except OSError as error:
        raise Unavailable(f"cannot merge with git ({error})") from None
    return bool(merge and merge.results)


def _choose_side(*, ours: bool, theirs: bool) -> Side | None:
    if ours and theirs:
        raise Invalid("cannot combine --ours with --theirs")
    if ours:
        return "ours"
    return "theirs" if theirs else None


def _complete_labels(labels: tuple[str, ...], files: tuple[str, str, str]) -> tuple[str, str, str]:
    if len(labels) > len(files):
        raise Invalid(
            f"too many labels: -L was passed {len(labels)} times", "pass one each for CURRENT, BASE and OTHER"
        )
    ours, base, theirs = (_UNFILLED_LABELS.get(label, label) for label in (*labels, *files[len(labels) :]))
    return ours, base, theirs


def _run_merge(base: bytes, ours: bytes, theirs: bytes, path: str) -> FileMerge:
    # `cortex --help` imports every command, and must not load the parser.
    from cortex.code.merge.worktree.merge_orders import MergeOrder
    from cortex.code.merge.worktree.single_file import merge_in_child

    return merge_in_child(MergeOrder(path.encode(errors="replace").decode(), base, ours, theirs))


def _read_file(name: str) -> bytes:
    try:
        with Path(name).open("rb") as file:
            content = read_up_to(file, _FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        raise NotFound(f"no such file: {name}") from None
    except OSError as error:
        raise Unavailable(f"cannot read {name}: {error.strerror}") from None
    if len(content) > _FILE_BYTES_MAX:
        raise TooLarge(f"{name} is larger than {_FILE_BYTES_MAX:,} bytes", "merge it with `git merge-file`")
    return content


def _write_file(name: str, content: bytes) -> None:
    """Replace the file atomically, so that a crash leaves it unchanged. Preserve its mode and follow symlinks."""
    try:
        target = Path(name).resolve()
        if not target.is_file():
            raise Invalid(f"{name} is not a regular file", "print the result with -p")
        with replace_file(target) as file:
            file.write(content)
            Path(file.name).chmod(stat.S_IMODE(target.stat().st_mode))
    except OSError as error:
        raise Unavailable(f"cannot write {name}: {error.strerror}") from None


def _print_json(merge: FileMerge, path: str, style: MarkerStyle, content: bytes | None) -> None:
    path = path.encode(errors="backslashreplace").decode()
    report = MergeFileReport(
        path=path,
        clean=not merge.conflicts,
        method=merge.method,
        conflicts=[
            msgspec.structs.replace(conflict, base="", ours="", theirs="") if conflict.kind == "binary" else conflict
            for conflict in merge.conflicts
        ],
        warnings=merge.warnings,
        auto_resolved=list_auto_resolved(merge, path, style),
        text=None if content is None or is_binary(content) else content.decode(detect_encoding(content), "replace"),
    )
    terminal.say_json(terminal.printable_json(msgspec.json.encode(report).decode()))


def _describe_merge(merge: FileMerge, path: str) -> Iterator[str]:
    for conflict in merge.conflicts[:_CONFLICTS_SHOWN_MAX]:
        unit = f" in {conflict.unit}" if conflict.unit else ""
        yield terminal.one_line(f"{path}:{conflict.ours_lines.start}: conflict{unit}: {conflict.reason}")
        if conflict.proposal is not None:
            yield "  suggested resolution with both edits:"
            yield from terminal.format_block(conflict.proposal.removesuffix("\n"), "  | ")
    if len(merge.conflicts) > _CONFLICTS_SHOWN_MAX:
        yield terminal.one_line(f"{path}: {len(merge.conflicts)} conflicts in total")
    for warning in merge.warnings:
        yield terminal.one_line(f"{path}: warning: {warning.message}")
