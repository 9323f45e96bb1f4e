"""Lists what files can be generated for."""

from collections.abc import Callable

from ..config.spec import Spec
from .compose import render_compose
from .kubernetes import render_kubernetes
from .systemd import render_systemd

TARGETS: dict[str, Callable[[Spec], dict[str, str]]] = {
    "systemd": render_systemd,
    "kubernetes": render_kubernetes,
    "compose": render_compose,
}
"""The function for each target. It returns the content of each file by its name."""
