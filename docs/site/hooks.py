"""Adapts pages that are written for a source browser to MkDocs."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from pymdownx.slugs import slugify

ROOT = Path(__file__).resolve().parents[2]
OUTSIDE_DOCS = (
    "CHANGELOG.md",
    "benchmarks/results/soak.md",
    "benchmarks/results/soak.svg",
    "tests/mutation/RESULTS.md",
)
"""The files of the project that pages link to. They keep their paths on the site."""

_INDEX_ENTRY = re.compile(r"^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
_RELATIVE_LINK = re.compile(r"(?<=\]\()(?:\.\.|docs)/[^)#\s]+")
_MARKED_FENCE = re.compile(r"^( *```\w+) .+$", re.MULTILINE)
"""Words after the language tell the tests how to run a block of code."""


def on_config(config: MkDocsConfig) -> None:
    """Take the navigation from the index, and give headings the same anchors as GitHub does."""
    config.mdx_configs["toc"]["slugify"] = slugify(case="lower")
    config.nav = [{"Contents": "README.md"}]
    for section in (ROOT / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        title, _, entries = section.partition("\n")
        config.nav.append({title: [{name: path} for name, path in _INDEX_ENTRY.findall(entries)]})
    config.nav.append({"Changelog": "CHANGELOG.md"})


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the files outside ``docs``."""
    for path in OUTSIDE_DOCS:
        file = File.generated(config, path, abs_src_path=str(ROOT / path))
        if path != "CHANGELOG.md":
            file.inclusion = InclusionLevel.NOT_IN_NAV
        files.append(file)


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Rewrite the links that enter or leave ``docs``, and remove the marks for the tests."""
    site_folder = posixpath.dirname(page.file.src_uri) or "."
    project_folder = site_folder if page.file.src_uri in OUTSIDE_DOCS else f"docs/{site_folder}"

    def on_site(link: re.Match[str]) -> str:
        target = posixpath.normpath(f"{project_folder}/{link[0]}")
        if not (ROOT / target).exists():
            return link[0]  # MkDocs reports it.
        return posixpath.relpath(target.removeprefix("docs/"), site_folder)

    return _MARKED_FENCE.sub(r"\1", _RELATIVE_LINK.sub(on_site, markdown))
