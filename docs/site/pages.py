"""Adapts pages that are written for a source browser to the site, and checks their links."""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INDEX = "README.md"
OUTSIDE_DOCS = (
    "CHANGELOG.md",
    "benchmarks/results/soak.md",
    "benchmarks/results/soak.svg",
    "tests/mutation/RESULTS.md",
)
"""The files of the project that pages link to. They keep their paths on the site."""

_INDEX_ENTRY = re.compile(r"^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
_CODE = re.compile(r"(`+).+?\1", re.DOTALL)
_LOCAL_LINK = re.compile(r"\]\(([^)#:\s]+)[)#\s]")
_LINK_ACROSS_FOLDERS = re.compile(r"(?<=\]\()(?:\.\.|docs)/[^)#\s]+")
_MARKED_FENCE = re.compile(r"^( *```\w+) .+$", re.MULTILINE)
"""Words after the language tell the tests how to run a block of code."""
_SETTINGS = re.compile(r"\| setting \| default \| allowed \| meaning \|\n.+\n((?:\|.+\n)+)")


def read_files() -> dict[str, bytes]:
    """Return the content of each page and of each other file, by its path on the site."""
    paths = [*ROOT.glob("docs/**/[!.]*"), *(ROOT / name for name in OUTSIDE_DOCS)]
    files = {}
    for path in paths:
        is_tool = path.parent == ROOT / "docs/site" and path.suffix != ".css"
        if path.is_file() and path.suffix != ".pyc" and not is_tool:
            name = path.relative_to(ROOT).as_posix()
            content = _adapted(name).encode() if path.suffix == ".md" else path.read_bytes()
            files[name.removeprefix("docs/")] = content
    return files


def _adapted(page: str) -> str:
    """Rewrite the links that enter or leave ``docs``, and remove the marks for the tests."""
    site_folder = posixpath.dirname(page.removeprefix("docs/")) or "."

    def on_site(link: re.Match[str]) -> str:
        target = _target(page, link[0])
        if not (ROOT / target).exists():
            return link[0]  # The build reports it.
        return posixpath.relpath(target.removeprefix("docs/"), site_folder)

    markdown = _SETTINGS.sub(_as_sections, (ROOT / page).read_text("utf-8"))
    return _MARKED_FENCE.sub(r"\1", _LINK_ACROSS_FOLDERS.sub(on_site, markdown))


def _as_sections(settings: re.Match[str]) -> str:
    """Give each setting of a table a heading, because the search lists headings first."""
    rows = (row.strip("| ").split(" | ") for row in settings[1].splitlines())
    return "\n".join(
        f"### {name}\n\n{meaning}\n\n**Default:** {default}. **Allowed:** {allowed}.\n"
        for name, default, allowed, meaning in rows
    )


def _target(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


def navigation(files: dict[str, bytes]) -> list[object]:
    """Return the navigation, which has the sections and the lists of the index."""
    sections = []
    for section in files[INDEX].decode().split("\n## ")[1:]:
        title, _, entries = section.partition("\n")
        sections.append({title: [{name: path} for name, path in _INDEX_ENTRY.findall(entries)]})
    return [{"Home": INDEX}, *sections, {"Changelog": "CHANGELOG.md"}]


def mistakes(files: dict[str, bytes]) -> Iterator[str]:
    """Yield what Zensical does not check: pages outside the index, and links to any file."""
    listed = {path for _, path in _INDEX_ENTRY.findall(files[INDEX].decode())}
    for page in sorted(name for name in files if name.endswith(".md")):
        if page not in {INDEX, *OUTSIDE_DOCS, *listed}:
            yield f"{page}: add this page to docs/{INDEX}"
        for link in _LOCAL_LINK.findall(_CODE.sub("", files[page].decode())):
            if _target(page, link) not in files:
                yield f"{page}: {link} is not a relative link to a file of the site"
