"""A Markdown extension that makes tables fit for copying and for phones."""

from xml.etree.ElementTree import Element

from markdown import Extension, Markdown
from markdown.treeprocessors import Treeprocessor
from typing_extensions import override

_AFTER_INLINE_MARKUP = 15


class _Cells(Treeprocessor):
    def run(self, root: Element) -> None:
        for table in root.iter("table"):
            # GitHub needs a backslash before a pipe in a cell, and removes it even from code.
            for code in table.iter("code"):
                code.text = (code.text or "").replace(r"\|", "|")
            headings = ["".join(heading.itertext()) for heading in table.iter("th")]
            for row in table.iterfind("tbody/tr"):
                for cell, heading in zip(row, headings, strict=True):
                    if heading:
                        cell.set("data-heading", heading)


class Tables(Extension):
    """Unescapes pipes in code, and gives each cell its column's heading for ``tables.css``."""

    @override
    def extendMarkdown(self, md: Markdown) -> None:
        """Register the extension."""
        md.treeprocessors.register(_Cells(md), "cells", _AFTER_INLINE_MARKUP)
