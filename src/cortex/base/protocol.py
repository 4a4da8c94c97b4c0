"""The number of the protocol between Cortex's own programs: clients, servers, devices, hubs and cluster members.

Raise it with any change that the other side would misread. Programs with different numbers refuse each other before
anything is written, so no code serves an earlier program. Plain REST and MCP callers are never checked.
"""

from urllib.parse import quote

from cortex.errors import Unavailable

PROTOCOL = 2
# Cortex 0.4.0 and earlier name no number.
UNNUMBERED = 1
PROJECT_HEADER = "cortex-project"


def build_project_header(project: str = "") -> dict[str, str]:
    """Return the header that names this program's protocol, and its current project if it has one.

    A server without a number would ignore a separate header, but refuses a project that begins with a dash.
    """
    return {PROJECT_HEADER: f"-protocol-{PROTOCOL}/{quote(project, safe='')}"}


def make_mismatch_error(own: str, other: str, other_protocol: int) -> Unavailable:
    """Return the refusal, which names the side to upgrade. Both sides are named as the user who reads it knows them."""
    older, newer = (other, own) if other_protocol < PROTOCOL else (own, other)
    return Unavailable(
        f"{older} runs an older Cortex than {newer}, and their protocols differ",
        f"upgrade Cortex on {older}",
        reason="protocol_mismatch",
    )
