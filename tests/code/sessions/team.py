"""A remote and a teammate for the project that sessions are started in."""

from tests.repositories import Repository

from cortex.code.sessions import jobs


def add_teammate(shop: Repository) -> Repository:
    """Publish the project on a new remote, and return the teammate's clone."""
    remote = shop.root.parent / "remote.git"
    clone = shop.root.parent / "teammate"
    shop.git("init", "-q", "--bare", "-b", "main", str(remote))
    shop.git("remote", "add", "origin", str(remote))
    shop.git("push", "-q", "-u", "origin", "main")
    shop.git("clone", "-q", str(remote), str(clone))
    return Repository(clone, shop.home)


def publish(mate: Repository, files: dict[str, str], branch: str = "main") -> None:
    mate.write(files).commit("Teammate's change").git("push", "-q", "origin", f"HEAD:{branch}")


def list_changed(shop: Repository, name: str = "task") -> list[str]:
    return [file.path for file in shop.ask(jobs.ShowSessionStatus(session=name)).files]


def list_warnings(shop: Repository, name: str = "task") -> list[str]:
    return [one.message for one in shop.ask(jobs.ShowSessionStatus(session=name)).collisions]
