"""Fixtures for the tests of documents."""

from tests.hooks.conftest import home, team  # noqa: F401 - fixtures
