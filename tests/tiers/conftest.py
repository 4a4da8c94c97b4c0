import pytest
from tests.tiers.sample_checkout import Checkout


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A sample repository on a contributor's machine that has never run its tests."""
    for name in ("CI", "CI_BASE_COMMIT", "GITHUB_RUN_NUMBER"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Checkout(tmp_path / "checkout")
