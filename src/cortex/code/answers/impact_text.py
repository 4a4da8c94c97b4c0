"""The text of impact and test reports. The budget goes to commands first, then to affected symbols and tests."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, groupby, takewhile

from msgspec.structs import replace

from cortex.base import token_count
from cortex.base.plurals import format_count
from cortex.code.answers.calls_text import cut_file_names, cut_page, format_remaining, list_page_items
from cortex.code.answers.phrases import format_addresses, format_empty_result, format_name, format_related, join_some
from cortex.code.answers.questions import IMPACT_TOKENS, ITEMS_DEFAULT, ITEMS_MAX
from cortex.code.answers.results import CallReport, RelatedUnit

# The number of tests that are named for each file. A smaller one is used if that lets more files fit.
_NAMES_PER_FILE = (8, 4, 2, 1, 0)
# Kept free for the lines that MCP servers and their clients add.
_SPARE_SHARE = 0.04
# The largest share of a budget for the title, the risk and the notes.
_FRAME_SHARE = 0.45
# Affected symbols may take this share of the room for lists, because the commands also run the unlisted tests.
_AFFECTED_SHARE = 0.85
_CUT_LINE_TOKENS_MIN = 12
# Commands are replaced by shorter ones if they take more than this share, or leave less than this for the frame.
_COMMAND_SHARE = 0.6
_FRAME_TOKENS_MIN = 130
_NAMED_FILES_MAX = 5
# A brief report names this many tests, and as many changed symbols.
_BRIEF_ITEMS_MAX = 3
_BARE_NOTE = "The notes did not fit. Tests may be missing."
_SHORTER_NOTE = "Widened the command to shorten it."


def keep_nearest_tests(report: CallReport) -> CallReport:
    """Reduce a report to its nearest tests, from different files if possible, and without their class names."""
    tests = report.tests or []
    if len(tests) <= _BRIEF_ITEMS_MAX:
        return report
    files = _group_by_file(tests)
    nearest = sorted(tests, key=lambda test: test is not files[test.path][0])[:_BRIEF_ITEMS_MAX]
    total = report.tests_total or 0
    limit = total + 1 if total == ITEMS_DEFAULT else total
    return replace(
        report,
        tests=[replace(test, qualified_name=test.qualified_name and test.name) for test in nearest],
        omitted=report.omitted - (total - len(tests)),
        notes=[*report.notes, f"To list all tests, set the limit to {limit}."],
    )


def format_impact(report: CallReport) -> Iterator[str]:
    yield _format_title(report)
    if report.changes != []:
        yield from _format_tests(report, ITEMS_MAX if report.mode == "tests" else _NAMES_PER_FILE[0])
        yield from _format_commands(report)
        yield from _format_risk(report)
        yield from _format_affected(report.affected or ())
        yield from format_remaining(report)


def fit_impact(report: CallReport, format_footer: Callable[[CallReport], list[str]], max_tokens: int) -> list[str]:
    """Format a report and its footer within a budget. A command is shown completely or not at all."""
    room = int(max_tokens * (1 - _SPARE_SHARE))
    whole = [*format_impact(report), *format_footer(report)]
    if _count_tokens(whole) <= room:
        return whole
    command_room = min(int(room * _COMMAND_SHARE), room - _FRAME_TOKENS_MIN)
    report = shorten_commands(report, lambda short: _count_tokens(_format_commands(short)) <= command_room)
    commands = _format_commands(report)
    tests = report.tests or []
    tests_total = report.tests_total or 0
    affected = report.affected or []
    affected_total = max(0, (report.affected_total or 0) - report.offset)
    over_limit = tests_total - len(tests) + affected_total - len(affected)
    footer = format_footer(replace(report, omitted=max(0, report.omitted - over_limit)))
    longest_omission = _describe_omissions(report, len(commands), len(tests), tests_total, affected_total)
    frame_room = int(room * _FRAME_SHARE)
    # Shorten the notes further if that lets the commands fit.
    if (spare := room - _count_tokens([*commands, longest_omission])) >= frame_room // 2:
        frame_room = min(frame_room, spare)
    title, *closing = _cut_lines([_format_title(report), *_format_risk(report), *footer], frame_room)
    risk = closing[: len(closing) - len(footer)]
    notes = closing[len(closing) - len(footer) :]
    room -= _count_tokens([title, *closing, longest_omission])
    if commands and room < _count_tokens(commands[:1]):
        # The first command is worth more than the title and the notes.
        others = _describe_omissions(report, len(commands) - 1, 0, tests_total, affected_total)
        bare = [commands[0], *filter(None, [others]), _BARE_NOTE]
        if _count_tokens(bare) <= max_tokens:
            return bare

    command_lines = []
    for line in commands:
        if _count_tokens([line]) <= room:
            command_lines.append(line)
            room -= _count_tokens([line])
    test_room = room - _count_tokens(_fit_affected(report, int(room * _AFFECTED_SHARE)))
    for names_max in _NAMES_PER_FILE:
        if _count_tokens(test_lines := list(_format_tests(report, names_max))) <= test_room:
            break
    test_lines = _take_lines(test_lines, test_room)
    affected_lines = _fit_affected(report, room - _count_tokens(test_lines))

    files = list(_group_by_file(tests).values())
    shown = files[: max(0, len(test_lines) - 1)]
    omission = _describe_omissions(
        report,
        commands=len(commands) - len(command_lines),
        files=len(files) - len(shown),
        names=tests_total - sum(min(len(names), names_max) for names in shown),
        symbols=affected_total - sum(line.startswith(" ") for line in affected_lines),
    )
    return [title, *test_lines, *command_lines, *risk, *affected_lines, *filter(None, [omission]), *notes]


def shorten_commands(report: CallReport, fits: Callable[[CallReport], bool]) -> CallReport:
    """Replace the commands by the first of their shorter forms that fits, or else by the shortest."""
    short = replace(report, shorter_commands=[])
    for commands in report.shorter_commands:
        if fits(short):
            break
        wider = [command for command in report.wider_commands if command not in commands]
        short = replace(short, commands=commands, wider_commands=wider, notes=[*report.notes, _SHORTER_NOTE])
    return short


def _fit_affected(report: CallReport, max_tokens: int) -> list[str]:
    """Format as many affected symbols as fit, followed by the counts of the others and the next offset."""
    lines = _take_lines(list(_format_affected(report.affected or ())), max_tokens)
    items = list_page_items(report)
    for count in range(sum(line.startswith(" ") for line in lines), 0, -1):
        page = cut_file_names(cut_page(report, items, count), min(count - 1, _NAMED_FILES_MAX), 0)
        lines = [*_format_affected(page.affected or ()), *format_remaining(page)]
        if _count_tokens(lines) <= max_tokens:
            return lines
    return []


def _format_title(report: CallReport) -> str:
    if report.changes is None:
        return f"{report.mode.capitalize()} of {format_addresses(report.units)}, to depth {report.depth}"
    if not report.changes:
        subject = f"changes to code since {report.since}" if report.since else "uncommitted changes to code"
        return format_empty_result(report, subject)
    title = f"Changes since {report.since}" if report.since else "Uncommitted changes"
    names = [f"{unit.address} ({unit.change})" for unit in report.changes]
    return f"{title}: {join_some(names, _BRIEF_ITEMS_MAX) if report.is_brief else join_some(names)}"


def _format_risk(report: CallReport) -> list[str]:
    return [] if report.risk is None else [f"Risk: {report.risk.level} ({'; '.join(report.risk.reasons)})"]


def _format_commands(report: CallReport) -> list[str]:
    lines = [f"Run from the root: {command}" for command in report.commands or ()]
    return lines + [f"To be sure, run the whole suite: {command}" for command in report.wider_commands]


def _format_affected(affected: Sequence[RelatedUnit]) -> Iterator[str]:
    for (role, depth), units in groupby(affected, lambda unit: (unit.role or "production", unit.depth)):
        yield f"Depth {depth}:" if role == "production" else f"Depth {depth}, in {role}s:"
        yield from (format_related(unit, via=True) for unit in units)


def _format_tests(report: CallReport, names_max: int) -> Iterator[str]:
    tests = report.tests or ()
    total = report.tests_total or 0
    if tests:
        share = f"{len(tests):,} of {total:,}, " if names_max and len(tests) < total else ""
        yield f"Tests to run ({share}nearest first; there may be others):"
    for path, members in _group_by_file(tests).items():
        if names_max:
            yield f"  {path}: {join_some(list(map(_format_test, members)), names_max)}"
        else:
            count = "at least " * (len(tests) < total) + format_count(len(members), "test")
            count = count if members[0].qualified_name else "the whole file"
            yield f"  {path}: {count}{' (possible)' * all(test.certainty == 'possible' for test in members)}"


def _format_test(test: RelatedUnit) -> str:
    name = format_name(test) if test.qualified_name else "the whole file"
    return name + " (possible)" * (test.certainty == "possible")


def _group_by_file(tests: Sequence[RelatedUnit]) -> dict[str, list[RelatedUnit]]:
    files = defaultdict(list)
    for test in tests:
        files[test.path].append(test)
    return files


def _describe_omissions(report: CallReport, commands: int, files: int, names: int, symbols: int) -> str:
    counts = {"command": commands, "test file": files, "test name": names, "affected symbol": symbols}
    parts = {noun: format_count(count, noun) for noun, count in counts.items() if count}
    # The files of the tests that are over the report's limit are not known.
    if files and len(report.tests or ()) != report.tests_total:
        parts["test file"] = f"at least {parts['test file']}"
    limit = max(report.tests_total or 0, report.affected_total or 0, ITEMS_DEFAULT + 1)
    is_default = report.mode == "impact" and report.max_tokens == IMPACT_TOKENS
    advice = f"Set the limit to {limit} for the full report." if is_default else "Allow more tokens."
    return f"Left out to fit {report.max_tokens:,} tokens: {', '.join(parts.values())}. {advice}" if parts else ""


def _count_tokens(lines: Sequence[str]) -> int:
    # A line that cannot be printed is escaped later, which makes it longer.
    return sum(token_count.count(line if line.isprintable() else ascii(line)) + 1 for line in lines)


def _take_lines(lines: Sequence[str], max_tokens: int) -> list[str]:
    """Take as many lines as fit, but no heading without an indented line below it."""
    totals = takewhile(lambda total: total <= max_tokens, accumulate(_count_tokens([line]) for line in lines))
    taken = list(lines[: len(list(totals))])
    return taken if taken and taken[-1].startswith(" ") else taken[:-1]


def _cut_lines(lines: Sequence[str], max_tokens: int) -> list[str]:
    """Cut the longest lines until all fit, or until they are too short to cut."""
    cut = list(lines)
    tokens = max_tokens
    while _count_tokens(cut) > max_tokens and tokens > _CUT_LINE_TOKENS_MIN:
        tokens = tokens * 3 // 4
        cut = [line if token_count.count(line) <= tokens else f"{token_count.cut(line, tokens)}…" for line in lines]
    return cut
