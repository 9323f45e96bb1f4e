"""Lets the plugin load on Windows, where the modules that run a cluster can't be imported."""

import pytest

from ..errors import UnsupportedSystem


class Unsupported:
    """Takes the place of the plugin's classes. Only a test that needs an instance fails."""

    def __init__(self, *_arguments: object, **_options: object) -> None:
        error = UnsupportedSystem()
        pytest.fail(f"{error.message}: {error.hint}", pytrace=False)
