"""A running member's roster, and what it last heard from each of the others."""

import logging
import time
from dataclasses import dataclass

from cortex.base import times
from cortex.cluster.membership.client import MemberClient
from cortex.cluster.membership.folder import MemberFolder
from cortex.cluster.membership.messages import Heartbeat, decode_message
from cortex.cluster.membership.roster import Roster, RosterEntry
from cortex.errors import CortexError, Forbidden, Unauthenticated

HEARTBEAT_TIMEOUT_SECONDS = 2
# A member not heard for this long counts as unreachable.
SILENCE_SECONDS = 5

logger = logging.getLogger("cortex.cluster")


@dataclass
class PeerContact:
    """A member's last heartbeat, and when it came by the wall clock and by the monotonic one."""

    heartbeat: Heartbeat
    seen_at: str
    received: float
    failed: bool = False

    @property
    def reachable(self) -> bool:
        """Whether it is recent, and no attempt has failed since."""
        return not self.failed and time.monotonic() - self.received < SILENCE_SECONDS


class PeerDirectory:
    """Keeps the roster, and the contacts by member id."""

    def __init__(self, folder: MemberFolder) -> None:
        self.folder = folder
        self.roster = folder.read_roster()
        self.contacts: dict[str, PeerContact] = {}
        self._own_id = folder.read_own_id()
        self.client = MemberClient(folder)

    @property
    def own(self) -> RosterEntry:
        """The entry of this member."""
        return self.roster.get_entry(self._own_id)

    def list_others(self) -> list[RosterEntry]:
        """The other members, reachable ones first; none once this one is removed."""
        others = [] if self.own.removed else [member for member in self.roster.members if member.id != self._own_id]
        return sorted(others, key=lambda member: not self.is_reachable(member))

    def is_reachable(self, member: RosterEntry) -> bool:
        """Whether a member answered its last heartbeat."""
        return member.id in self.contacts and self.contacts[member.id].reachable

    def authenticate(self, member_id: str | None) -> RosterEntry:
        """The member with this key. Forbidden is reserved for removed members, which learn of their removal by it."""
        entry = next((entry for entry in self.roster.entries if entry.id == member_id), None)
        if entry is None:
            raise Unauthenticated(f"{self.own.node} does not know this node as a member")
        if entry.removed and entry.id != self._own_id:
            raise Forbidden(f"{entry.node} was removed from the cluster", "run `cortex cluster leave` on it")
        return entry

    def save_roster(self, roster: Roster) -> None:
        """Take a changed roster."""
        if roster != self.roster:
            self.folder.write_roster(roster)
            self.roster = roster
            logger.info("the members are now %s", ", ".join(member.node for member in roster.members))

    def record_heartbeat(self, member: RosterEntry, heartbeat: Heartbeat) -> None:
        """Note what a member says of itself and of the roster."""
        self.contacts[member.id] = PeerContact(heartbeat, times.now(), time.monotonic())
        self.save_roster(self.roster.merge(heartbeat.roster))

    async def send_heartbeat(self, member: RosterEntry, own: Heartbeat) -> Heartbeat | None:
        """Send this member's heartbeat and return the other's, or record that there was none."""
        try:
            answer = await self.client.call(member, "heartbeat", own, HEARTBEAT_TIMEOUT_SECONDS)
            return decode_message(answer, Heartbeat)
        except Forbidden:
            self.save_roster(self.roster.remove_member(self.own))
        except CortexError as error:
            contact = self.contacts.get(member.id)
            if contact is not None and not contact.failed:
                contact.failed = True
                logger.warning("%s", error.message)
        return None
