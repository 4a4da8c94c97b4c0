"""Fixtures for the tests of the installation into clients."""

from tests.hooks.conftest import home, team  # noqa: F401 - fixtures
