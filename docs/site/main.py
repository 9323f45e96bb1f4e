"""Serves or builds the manual. Zensical has no hooks, so it gets an adapted copy of the pages."""

import argparse
import json
import shutil
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from zensical.main import cli as zensical

from docs.site.pages import ROOT, mistakes, navigation, read_files

CONFIG = "mkdocs.yml"
OUTPUT = ROOT / ".site"


def update_copy(folder: Path) -> None:
    """Write the pages and the configuration that have changed, and remove deleted pages."""
    files = read_files()
    config = Path(__file__).with_name(CONFIG).read_text("utf-8")
    wanted = {folder / "docs" / name: content for name, content in files.items()}
    wanted[folder / CONFIG] = f"{config}\nnav: {json.dumps(navigation(files))}\n".encode()
    for path in folder.glob("docs/**/*"):
        if path.is_file() and path not in wanted:
            path.unlink()
    for path, content in wanted.items():
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def follow_changes(folder: Path) -> None:
    """Keep the copy up to date, so that Zensical reloads a page when it is saved."""
    while True:
        time.sleep(1)
        with suppress(FileNotFoundError, KeyError):  # An editor is replacing a file.
            update_copy(folder)


def serve(folder: Path, arguments: list[str]) -> None:
    """Serve the site until the process is ended."""
    threading.Thread(target=follow_changes, args=(folder,), daemon=True).start()
    zensical(["serve", "--config-file", str(folder / CONFIG), *arguments], "bin/docs")


def build(folder: Path, arguments: list[str], output: Path) -> None:
    """Build the site, or exit with an error if a page has a mistake."""
    if found := list(mistakes(read_files())):
        sys.exit("\n".join(found))
    command = ["build", "--strict", "--clean", "--config-file", str(folder / CONFIG), *arguments]
    try:
        zensical(command, "bin/docs")
    except SystemExit as ended:
        if ended.code:
            raise
    if output == OUTPUT and output.exists():
        shutil.rmtree(output)
    shutil.copytree(folder / "site", output, dirs_exist_ok=True)
    sys.stdout.write(f"The site is in {output}\n")


def main() -> None:
    """Run the command that the arguments name."""
    parser = argparse.ArgumentParser("bin/docs", epilog="Other options are passed to Zensical.")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("serve", add_help=False, help="serve the manual (default)")
    builder = commands.add_parser("build", help="check the manual, and write its site")
    builder.add_argument("-d", "--site-dir", type=Path, default=OUTPUT, help="default: .site")
    options, arguments = parser.parse_known_args()
    folder = ROOT / ".venv/manual" / options.command
    try:
        update_copy(folder)
        if options.command == "serve":
            serve(folder, arguments)
        else:
            build(folder, arguments, options.site_dir)
    except (OSError, RuntimeError) as error:
        sys.exit(f"bin/docs: {error}")


if __name__ == "__main__":
    main()
