"""Check for `cortex doctor` whether a client's model sees the tools and may use them."""

from collections.abc import Collection
from typing import NamedTuple

from cortex.integrations.clients import ClientProgram
from cortex.integrations.tool_access import ToolAccess


class AccessReport(NamedTuple):
    """Findings and the commands that change them. A choice of the user is a finding, but never a failure."""

    ok: bool
    findings: list[str]
    hints: list[str]


def check_access(
    host: ClientProgram, access: ToolAccess, granted: Collection[str], install: str, *, is_own: bool
) -> AccessReport:
    """Judge the access, given the tools that the user agreed to and the `install` command for this client.

    An entry that is not the user's own came with the project, so it is not theirs to upgrade.
    """
    visibility = {
        "visible": ["the tools are visible"],
        "deferred": ["the tools are not visible until the model searches for them"],
        "declined": [f"the tools are not visible, because you set {' and '.join(host.servers.visible)}"],
        "too_many": ["the tools are not visible, because the set `all` is too large for every request"],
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
        findings.append(f"they are allowed without a prompt by the defaults of {host.title}")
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
