"""The list of members, which heartbeats spread. Entries are only added or marked removed, so lists always merge."""

from collections.abc import Iterable

from msgspec import Struct, structs

MEMBERS_MAX = 7


class RosterEntry(Struct, frozen=True, kw_only=True):
    """One member. `id` is the SHA-256 of its public key: a node that joins again under its old name has a new one."""

    id: str
    node: str
    host: str
    port: int
    etcd_port: int
    region: str | None = None
    removed: bool = False

    @property
    def address(self) -> str:
        """Where other members reach this one."""
        return format_address(self.host, self.port)

    @property
    def etcd_url(self) -> str:
        """Where other members' etcd reaches this one's."""
        return f"https://{format_address(self.host, self.etcd_port)}"


class Roster(Struct, frozen=True, kw_only=True):
    """A cluster and all members that it ever had.

    The member `first` ran `cluster init`. It alone changes the roster until there are `size` members, and then names
    them as the `founders`, with which etcd starts. `etcd_endpoints` is empty where Cortex supervises etcd.
    """

    cluster: str
    size: int
    first: str
    entries: tuple[RosterEntry, ...]
    founders: tuple[str, ...] = ()
    etcd_endpoints: tuple[str, ...] = ()

    @property
    def members(self) -> list[RosterEntry]:
        """The current members, by name."""
        return sorted((entry for entry in self.entries if not entry.removed), key=lambda entry: entry.node)

    @property
    def forming(self) -> bool:
        """Whether etcd still waits for founding members."""
        return not self.founders and not self.etcd_endpoints

    @property
    def first_node(self) -> str:
        """The name of the first member. A node that replaces it under that name goes on forming the cluster."""
        return self.get_entry(self.first).node

    def get_entry(self, member_id: str) -> RosterEntry:
        """The entry with an id that is known to be listed."""
        return next(entry for entry in self.entries if entry.id == member_id)

    def find_member(self, node: str) -> RosterEntry | None:
        """The current member of this name."""
        return next((entry for entry in self.members if entry.node == node), None)

    def add_member(self, entry: RosterEntry) -> "Roster":
        """The roster with one more member, and with its founders if that was the last one missing."""
        roster = self._merge_entries([entry])
        if roster.forming and len(roster.members) >= roster.size:
            return structs.replace(roster, founders=tuple(member.id for member in roster.members))
        return roster

    def remove_member(self, entry: RosterEntry) -> "Roster":
        """The roster in which this member is removed for good."""
        return self._merge_entries([structs.replace(entry, removed=True)])

    def merge(self, other: "Roster") -> "Roster":
        """What this roster and another member's say together."""
        return structs.replace(self._merge_entries(other.entries), founders=self.founders or other.founders)

    def _merge_entries(self, entries: Iterable[RosterEntry]) -> "Roster":
        by_id = {entry.id: entry for entry in self.entries}
        by_id |= {entry.id: entry for entry in entries if entry.removed or entry.id not in by_id}
        merged, names = [], set()
        for _, entry in sorted(by_id.items()):
            # Two members may admit the same name at the same moment: the smaller id stays.
            merged.append(structs.replace(entry, removed=True) if entry.node in names else entry)
            if not entry.removed:
                names.add(entry.node)
        return structs.replace(self, entries=tuple(merged))


def format_address(host: str, port: int) -> str:
    """Host and port as they stand in a URL."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
