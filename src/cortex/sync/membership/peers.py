"""A running member's roster, and the last heartbeat from each member."""

import logging
import time
from dataclasses import dataclass

from cortex.base import times
from cortex.errors import CortexError, Forbidden, Unauthenticated
from cortex.sync.membership.client import MemberClient
from cortex.sync.membership.folder import MemberFolder
from cortex.sync.membership.messages import Heartbeat, decode_message
from cortex.sync.membership.roster import Roster, RosterEntry

HEARTBEAT_TIMEOUT_SECONDS = 2
# A member with no heartbeat for this long counts as unreachable.
SILENCE_SECONDS = 5

logger = logging.getLogger("cortex.cluster")


@dataclass
class PeerContact:
    """A member's last heartbeat, with its arrival time on the wall clock and on the monotonic clock."""

    heartbeat: Heartbeat
    seen_at: str
    received: float
    failed: bool = False

    @property
    def reachable(self) -> bool:
        """True if the heartbeat is recent and no call has failed since."""
        return not self.failed and time.monotonic() - self.received < SILENCE_SECONDS


class PeerDirectory:
    """The roster, and the contacts by member id."""

    def __init__(self, folder: MemberFolder) -> None:
        self.folder = folder
        self.roster = folder.read_roster()
        self.contacts: dict[str, PeerContact] = {}
        # The refusal of each member whose last response showed another protocol, by member id.
        self.mismatches: dict[str, CortexError] = {}
        self._own_id = folder.read_own_id()
        self.client = MemberClient(folder)

    @property
    def own(self) -> RosterEntry:
        return self.roster.get_entry(self._own_id)

    def list_others(self) -> list[RosterEntry]:
        """Return the other members, reachable ones first. A removed member has none."""
        others = [] if self.own.removed else [member for member in self.roster.members if member.id != self._own_id]
        return sorted(others, key=lambda member: not self.is_reachable(member))

    def is_reachable(self, member: RosterEntry) -> bool:
        return member.id in self.contacts and self.contacts[member.id].reachable

    def authenticate(self, member_id: str | None) -> RosterEntry:
        """Return the member with this id.

        Forbidden is raised only for removed members, because that error is how they learn of their removal.
        """
        entry = next((entry for entry in self.roster.entries if entry.id == member_id), None)
        if entry is None:
            raise Unauthenticated(f"{self.own.node} does not recognize this node as a member")
        if entry.removed and entry.id != self._own_id:
            raise Forbidden(f"{entry.node} was removed from the cluster", "run `cortex cluster leave` on it")
        return entry

    def save_roster(self, roster: Roster) -> None:
        if roster != self.roster:
            self.folder.write_roster(roster)
            self.roster = roster
            logger.info("the members are now %s", ", ".join(member.node for member in roster.members))

    def record_heartbeat(self, member: RosterEntry, heartbeat: Heartbeat) -> None:
        self.mismatches.pop(member.id, None)
        self.contacts[member.id] = PeerContact(heartbeat, times.now(), time.monotonic())
        self.save_roster(self.roster.merge(heartbeat.roster))

    async def send_heartbeat(self, member: RosterEntry, own: Heartbeat) -> Heartbeat | None:
        """Send this member's heartbeat and return the response. On failure, record that and return None."""
        try:
            response = await self.client.call(member, "heartbeat", own, HEARTBEAT_TIMEOUT_SECONDS)
            return decode_message(response, Heartbeat)
        except Forbidden:
            self.save_roster(self.roster.remove_member(self.own))
        except CortexError as error:
            if error.reason == "protocol_mismatch":
                self.mismatches[member.id] = error
            contact = self.contacts.get(member.id)
            if contact is not None and not contact.failed:
                contact.failed = True
                logger.warning("%s", error.message)
        return None
