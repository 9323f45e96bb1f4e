"""A build depends on the names and contents of the code, and on nothing else."""

import shutil

import pytest

from raftcache import __version__
from raftcache.common.build import PACKAGE, build_in, running_build


@pytest.fixture
def package(tmp_path):
    (tmp_path / "one/static").mkdir(parents=True)
    (tmp_path / "one/main.py").write_text("a = 1\n")
    (tmp_path / "one/static/page.js").write_text("let a;\n")
    return tmp_path / "one"


def test_a_process_runs_the_build_of_its_package():
    assert running_build() == build_in(PACKAGE)
    assert running_build().startswith(f"{__version__}+")


def test_place_times_bytecode_and_files_of_editors_do_not_count(package):
    copy = shutil.copytree(package, package.with_name("two"), copy_function=shutil.copy)
    (copy / "__pycache__").mkdir()
    for name in ("__pycache__/main.cpython-311.pyc", "main.py~", ".#main.py"):
        (copy / name).write_text("other")
    (copy / "gone.py").symlink_to("nowhere")

    assert build_in(copy) == build_in(package)


@pytest.mark.parametrize(
    "change",
    [
        lambda package: (package / "main.py").write_text("a = 2\n"),
        lambda package: (package / "static/page.js").write_text("let b;\n"),
        lambda package: (package / "main.py").rename(package / "other.py"),
        lambda package: (package / "empty.py").touch(),
    ],
)
def test_each_change_of_the_code_is_another_build(package, change):
    before = build_in(package)
    change(package)

    assert build_in(package) != before


def test_every_kind_of_file_in_the_package_counts(package):
    files = [path for path in PACKAGE.rglob("*.*") if "__pycache__" not in path.parts]
    builds = [build_in(package)]
    for suffix in {path.suffix for path in files} - {".typed"}:
        (package / f"new{suffix}").touch()
        builds.append(build_in(package))

    assert len(set(builds)) == len(builds)
