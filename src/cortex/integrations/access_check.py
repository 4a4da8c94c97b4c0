"""The `cortex doctor` check of whether a client's model can see the tools and may use them."""

from collections.abc import Collection
from typing import NamedTuple

from cortex.integrations.clients import ClientProgram
from cortex.integrations.tool_access import ToolAccess


class AccessReport(NamedTuple):
    """Findings, and the commands that fix them. A deliberate choice by the user is a finding but not a failure."""

    ok: bool
    findings: list[str]
    hints: list[str]


def check_access(
    host: ClientProgram, access: ToolAccess, granted: Collection[str], install: str, *, is_own: bool
) -> AccessReport:
    """Evaluate tool access, given the tools that the user allowed and the `install` command for this client.

    If `is_own` is false, the entry came with the project, so the user is not expected to upgrade it.
    """
    visibility = {
        "visible": ["the tools are visible"],
        "deferred": ["the tools are not visible until the model searches for them"],
        "declined": [f"the tools are not visible, because you set {' and '.join(host.servers.visible)}"],
        "too_many": ["the tools are not visible, because the tool set `all` is too large to send with every request"],
        "unknown": [],
    }
    findings = visibility[access.visibility]
    hints = [f"`{install}` makes them visible"] if access.visibility == "deferred" else []
    undecided = access.list_tools(None) if host.approvals is not None else ()
    lost = [tool for tool in undecided if tool in granted]
    if lost:
        findings.append(f"you allowed {', '.join(lost)}, but the permission is gone")
        hints.append(f"`{install} --allow-tools` restores the permission, and --no-allow-tools withdraws your consent")
    elif undecided and not access.asks_by_default:
        findings.append(f"{host.title} allows the tools without a prompt by default")
        hints.append(f"`{install} --allow-tools` keeps storing allowed if you choose a stricter approval mode")
    elif undecided:
        is_all = len(undecided) == len(access.rules)
        findings.append(f"{'none is' if is_all else ', '.join(undecided) + ' not'} allowed without a prompt")
        hints.append(f"`{install} --allow-tools` allows reading, storing, revising and voting")
    elif host.approvals is None:
        findings.append("only the client knows whether the tools are allowed")
    elif allowed := access.list_tools("allow"):
        findings.append(f"{len(allowed)} are allowed without a prompt")
    findings += access.describe_restrictions()
    findings += [f"the entry {name!r} starts Cortex too, so each tool appears twice" for name in access.other_names]
    return AccessReport(not (lost or (is_own and access.visibility == "deferred")), findings, hints)
