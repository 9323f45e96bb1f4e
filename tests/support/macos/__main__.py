"""Creates the imitation of macOS in a folder."""

import argparse
from pathlib import Path

from . import make_macos_python

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.support.macos", description=__doc__)
    parser.add_argument("folder", type=Path)
    make_macos_python(parser.parse_args().folder.resolve())
