"""Benchmarks name the build of Python."""

import platform
import sysconfig

import pytest

from orchestrator.verification.bench.measure import describe_python


@pytest.mark.parametrize(
    ("configured", "shown"),
    [
        ("'--prefix=/usr' '--enable-optimizations'", "(GCC 12, --enable-optimizations)"),
        ("'--with-lto=thin' '--enable-shared'", "(GCC 12, --with-lto=thin, --enable-shared)"),
        (None, "(GCC 12)"),
    ],
)
def test_only_options_that_affect_the_speed_are_named(monkeypatch, configured, shown):
    monkeypatch.setattr(sysconfig, "get_config_var", {"CONFIG_ARGS": configured}.get)
    monkeypatch.setattr(platform, "python_compiler", lambda: "GCC 12")

    assert describe_python().endswith(f"{platform.python_version()} {shown}")
