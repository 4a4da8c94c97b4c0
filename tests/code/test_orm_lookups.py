"""`references` lists the ORM queries that name a field."""

import pytest

from cortex.requests import FindCallers, FindReferences
from repositories import Repository

MODELS = """class Device(models.Model):
    last_seen = models.DateTimeField()
    owner = models.ForeignKey(User)
"""


def list_files(repository: Repository, name: str) -> set[str]:
    report = repository.ask(FindReferences(name=name))
    return {use.path for use in (*(report.references or ()), *(report.text_matches or ()))}


def test_django_lookups_are_listed(repository: Repository) -> None:
    uses = {
        "last_seen": ["q.exclude(last_seen__gt=1)", "Q(device__last_seen=1)", 'ordering = ["-device__last_seen"]'],
        "owner": [
            "q.filter(\n    day=max(now(), 1),\n    owner=user,\n)",
            "q.filter(device__owner__name=1)",
            "q.get(owner_id=1)",
            "Device(owner=user)",
            'q.values("device__owner")',
        ],
        "unrelated": [
            "q.filter(last_seen_by__gt=1, co_owner__in=2)",
            "q.filter(day=pick(owner=1))",
            "def get(owner=None): ...",
            "owner = q.get()",
            "# last_seen__gt is slow",
        ],
    }
    files = {f"{name}{number}.py": code for name, lines in uses.items() for number, code in enumerate(lines)}
    repository.write({"models.py": MODELS, **files})

    for name in ("last_seen", "owner"):
        assert list_files(repository, f"Device.{name}") == {path for path in files if path.startswith(name)}
    assert "a query names it at last_seen0.py:1" in " ".join(repository.ask(FindCallers(name="last_seen")).notes)


@pytest.mark.parametrize(
    ("suffix", "model", "query"),
    [
        ("java", "class Device { private Date lastSeen; }", "interface Q { Device findByIdAndLastSeenAfter(); }"),
        ("ts", "export class Device { lastSeen: Date; }", "devices.find({ where: { lastSeen: MoreThan(1) } });"),
    ],
)
def test_lookups_in_other_languages(repository: Repository, suffix: str, model: str, query: str) -> None:
    repository.write({f"Device.{suffix}": model, f"Q.{suffix}": query})

    assert list_files(repository, "Device.lastSeen") == {f"Q.{suffix}"}
