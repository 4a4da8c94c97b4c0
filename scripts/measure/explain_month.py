"""Play a story of the month suite in a folder that is kept, and explain each question that failed.

    python scripts/measure/explain_month.py FOLDER [--story FILE] [--agent KIND] [--all] [--verbose]

If FOLDER holds a played month already, only the questions are asked again. That takes seconds, and is enough after a
change to what hooks select or print. The memory is in FOLDER/month/home/.cortex.
"""

import argparse
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from cortex.bench import table
from cortex.bench.month import suite
from cortex.bench.month.story import AGENTS, ORDER, PLAYED, PlayOrder, Story, read_order, read_story
from cortex.bench.month.suite import JudgedQuestion
from cortex.errors import CortexError


def explain_question(question: JudgedQuestion, story: Story, *, verbose: bool) -> Iterator[str]:
    """Yield the question's result, the versions of its subject, and the labelled lines that the agent was shown."""
    alone = f"; outdated alone: {', '.join(question.outdated_alone)}" if question.outdated_alone else ""
    yield f"\n{question.result.upper()} ({question.subject}{alone}): {question.prompt}"
    for store in story.list_stores():
        if store.subject == question.subject and store.role != "repeat":
            yield f"  version {store.version}: {store.text}"
    for line in question.lines:
        if verbose or line.place == "prompt" or question.subject in line.current + line.outdated:
            labels = [*line.current, *(f"OUTDATED {subject}" for subject in line.outdated)]
            labels += ["captured"] * line.is_captured + [f"NOISE {line.noise}"] * bool(line.noise)
            yield f"  {line.place:6} {line.id} [{', '.join(labels)}] {line.text}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--story", type=Path, help="default: the development story")
    parser.add_argument("--agent", choices=AGENTS, help="default: noisy")
    parser.add_argument("--all", action="store_true", help="also explain the questions that were answered")
    parser.add_argument("--verbose", action="store_true", help="show every line of the briefing too")
    options = parser.parse_args()
    folder = options.folder / "month"
    if not (folder / PLAYED).exists():
        story = read_story(options.story or suite.STORIES / "development.json")
        if (folder / ORDER).exists():
            shutil.rmtree(folder)  # left by an interrupted run
        options.folder.mkdir(parents=True, exist_ok=True)
        suite.play_story(PlayOrder(story=story, agent=options.agent or "noisy"), folder)
    order = read_order(folder)
    if options.agent not in {None, order.agent} or (options.story and read_story(options.story) != order.story):
        parser.error(
            f"{options.folder} already contains {order.story.name} with the {order.agent} agent; use another folder"
        )
    score, questions = suite.ask_questions(folder)
    for question in questions:
        if options.all or question.result != "right" or question.outdated_alone:
            print("\n".join(explain_question(question, order.story, verbose=options.verbose)))
    print("\n".join(table.format_month([score])))
    return int(bool(score.problems))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except CortexError as error:
        sys.exit(f"error: {error}")
