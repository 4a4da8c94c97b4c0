"""The questions that `cortex install` asks at a terminal. Each one explains its effect and defaults to no."""

from collections.abc import Callable
from typing import NamedTuple

from cortex.base.plurals import format_count
from cortex.cli import terminal
from cortex.cli.commands.install_history import count_past_sessions
from cortex.cli.commands.install_plan import Choices, Plan, can_allow_tools, can_keep_conversations, describe_plan
from cortex.cli.commands.install_results import PlanItem, format_plan


class _Offer(NamedTuple):
    """A question about an optional feature.

    `is_open` checks whether a plan still needs the answer, `accept` applies a yes, and `topics` selects the plan items
    that explain the feature. `describe_extra` returns the part of the question that depends on the accepted plans.
    """

    question: str
    is_open: Callable[[Plan], bool]
    accept: Callable[[Choices], Choices]
    topics: tuple[str, ...]
    describe_extra: Callable[[list[Plan]], str] = lambda _plans: ""


def _describe_history(plans: list[Plan]) -> str:
    count = count_past_sessions(plans)
    return f", and read this project's {format_count(count, 'existing session')}" if count else ""


_OFFERS = (
    _Offer(
        "Add these hooks to {}?",
        lambda plan: plan.choices.hooks is None and plan.host.hooks is not None and not plan.hooks,
        lambda choices: choices._replace(hooks=True),
        ("hooks", "sessions", "rules", "nudge", "privacy"),
    ),
    _Offer(
        "Keep conversations in {}{extra}?",
        lambda plan: (
            plan.choices.keep_conversations is None
            and can_keep_conversations(plan.host)
            and plan.launch.keep
            and not plan.launch.keep_conversations
        ),
        lambda choices: choices._replace(keep_conversations=True),
        ("conversations",),
        _describe_history,
    ),
    _Offer(
        "Allow these tools without a prompt in {}?",
        lambda plan: (
            plan.choices.allow_tools is None
            and can_allow_tools(plan.host, plan.scope)
            and bool(plan.access.list_tools(None))
        ),
        lambda choices: choices._replace(allow_tools=True),
        ("tools allowed",),
    ),
    _Offer(
        "Follow these memory folders in {}?",
        lambda plan: plan.choices.follow_memory is None and plan.launch.keep and not plan.launch.follow_memory,
        lambda choices: choices._replace(follow_memory=True),
        ("memory folders",),
    ),
)


def confirm_clients(plans: list[Plan], shown: set[PlanItem]) -> bool:
    """Ask whether to connect the detected clients. Confirming enables only the options on the command line."""
    explained = {plan.host.name: [item for item in describe_plan(plan) if _is_news(plan, item)] for plan in plans}
    terminal.note(_explain_items(explained, shown))
    hooks = ", with hooks" if any(plan.hooks for plan in plans) else ""
    return terminal.confirm(f"Connect Cortex to {_list_titles(plans)}{hooks}?")


def _is_news(plan: Plan, item: PlanItem) -> bool:
    return item.enabled or (item.topic == "conversations" and plan.choices.keep_conversations is False)


def ask_for_consent(plans: list[Plan], replan: Callable[[Plan, Choices], Plan], shown: set[PlanItem]) -> list[Plan]:
    """Ask each unanswered question once for all clients. Return the plans with the answers applied."""
    for offer in _OFFERS:
        accepted = {plan.host.name: replan(plan, offer.accept(plan.choices)) for plan in plans if offer.is_open(plan)}
        if not accepted:
            continue
        explained = {
            name: [item for item in describe_plan(plan) if item.topic in offer.topics]
            for name, plan in accepted.items()
        }
        terminal.note(["", "If you agree:", *_explain_items(explained, shown)])
        offered = list(accepted.values())
        if terminal.confirm(offer.question.format(_list_titles(offered), extra=offer.describe_extra(offered))):
            plans = [accepted.get(plan.host.name, plan) for plan in plans]
    return plans


def _explain_items(items: dict[str, list[PlanItem]], shown: set[PlanItem]) -> list[str]:
    """Format the items, and add them to `shown` so that the report need not repeat them."""
    shown.update(*items.values())
    return format_plan(items)


def _list_titles(plans: list[Plan]) -> str:
    return ", ".join(plan.host.title for plan in plans)
