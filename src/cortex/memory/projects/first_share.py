"""The notice that a device shares a project for the first time. The project may be a personal one."""

from cortex.db.connect import Tx, query_value

# A project whose facts all became private or were forgotten keeps its name.
_WITH_TEXT = (
    "SELECT name FROM project AS p WHERE EXISTS"
    " (SELECT 1 FROM revision WHERE project_id = p.id AND content IS NOT NULL)"
)


def is_shared(tx: Tx, project: str) -> bool:
    return query_value(tx, f"{_WITH_TEXT} AND name = ?", (project,)) is not None


def list_shared(tx: Tx) -> set[str]:
    return {str(name) for (name,) in tx.execute(_WITH_TEXT)}


def describe_first_share(project: str) -> str:
    return (
        f"this device now shares the new project {project!r} with everyone who uses its hub; "
        "`cortex forget` erases a fact there too, and --private keeps new ones on this machine"
    )
