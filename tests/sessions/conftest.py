"""Fixtures for the tests of agent sessions."""

from tests.hooks.conftest import home, team  # noqa: F401 - fixtures
