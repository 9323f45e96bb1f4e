"""Describes the build of Python, on which the results of benchmarks depend."""

import platform
import sysconfig

_OPTIONS = ("--enable-optimizations", "--with-lto", "--enable-shared", "--with-pydebug")


def describe_python() -> str:
    """Return the version and compiler of this Python, and the options that affect its speed."""
    configured = str(sysconfig.get_config_var("CONFIG_ARGS") or "").replace("'", "").split()
    options = dict.fromkeys(one for one in configured if one.partition("=")[0] in _OPTIONS)
    build = ", ".join([platform.python_compiler().strip(), *options])
    return f"{platform.python_implementation()} {platform.python_version()} ({build})"
