"""The commands with which `.ci/run` and the Makefile choose tests."""

import argparse
import sys
from pathlib import Path

from tests.tiers import durations
from tests.tiers.groups import Groups
from tests.tiers.selection import advance_rotation, choose_groups


def print_choice(groups: Groups) -> None:
    choices = choose_groups(groups)
    width = max(map(len, choices))
    for name, choice in sorted(choices.items(), key=lambda item: not item[1].runs):
        print(f"{'run ' if choice.runs else 'skip'}  {name:{width}}  {choice.reason}", file=sys.stderr)
    print(*(name for name, choice in choices.items() if choice.runs))


def main() -> None:
    groups = Groups(Path.cwd())
    parser = argparse.ArgumentParser(prog="python -m tests.tiers", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("list", help="print the names of all groups")
    commands.add_parser("choose", help="print the groups that this run needs, and the reasons to standard error")
    commands.add_parser("rotate", help="give the next groups their turn, after a run has passed")
    commands.add_parser("record", help="record the durations that the last runs measured")
    programs = commands.add_parser("programs", help="print the make targets that install what the groups need")
    programs.add_argument("groups", nargs="*", help="by default, all groups")
    arguments = parser.parse_args()

    match arguments.command:
        case "list":
            print(*groups.by_name)
        case "choose":
            print_choice(groups)
        case "rotate":
            advance_rotation(groups.root)
        case "programs":
            try:
                print(*dict.fromkeys(target for group in groups.select(arguments.groups) for target in group.programs))
            except LookupError as error:
                sys.exit(str(error))
        case "record":
            if not durations.read_measurements(groups.root):
                sys.exit("no test has been measured in this checkout: run `make test` or `make test-all` first")
            slower, quicker = durations.update_record(groups.root)
            print(f"Updated {durations.RECORD}: {slower} test functions became slow, and {quicker} became quick.")


if __name__ == "__main__":
    main()
