"""The keys of sample sites, and a user who does exactly what a dry run prints."""

import json
import re
from pathlib import Path

from orchestrator.hosting.config.example import example
from tests.support.shell import run_here

PAGE = bytes(30_000)
JOB = '{"class":"Mail","jid":"0123456789abcdef01234567"}'
DAY = 86_400


def limit_memory(server, policy, max_bytes="100mb"):
    server.run(f"CONFIG SET maxmemory {max_bytes}", f"CONFIG SET maxmemory-policy {policy}")
    server.run("CONFIG RESETSTAT")


def pages(count, *expiry, first=0):
    return [("SET", f"page:{number}", PAGE, *expiry) for number in range(first, first + count)]


def write_shipped_file(**settings):
    """Write the shipped cluster.yaml to the current folder, with other values."""
    text = example()
    for name, value in settings.items():
        text = re.sub(rf"(?m)^( *{name}): .*", rf"\g<1>: {value}", text)
    Path("cluster.yaml").write_text(text)


def dry_run(url, *options, code=0):
    actual, out, err = run_here("import", url, "--dry-run", "--json", *options)
    assert actual == code, out + err
    return json.loads(out)


def printed(url, *options):
    return run_here("import", url, "--dry-run", *options)[1]


def suggested_lines(output):
    found = re.search(r"lines for cluster.yaml:\n\n(.*?)\n\n", output, re.DOTALL)
    return found[1].splitlines() if found else []


def apply_suggestion(url, *options):
    """Edit cluster.yaml as the comments of the suggested lines say, and return these lines."""
    suggestion = suggested_lines(printed(url, *options))
    file = Path("cluster.yaml")
    lines = file.read_text().splitlines()
    # A line without a comment belongs to the previous line, unless it only names a section.
    for edit in re.finditer(
        r"(.*)  # (.*)((?:\n(?!.*(?:  # |:$)).*)*)", "\n".join(suggestion), re.MULTILINE
    ):
        text, place = edit[1] + edit[3], edit[2]
        numbers = list(map(int, re.findall(r"\d+", place)))
        if place == "add this section":
            lines.append(text)
        elif place == "replaces the whole file":
            lines = suggestion
        elif place.startswith("replaces"):
            lines[numbers[0] - 1 : numbers[-1]] = [text] + [""] * (numbers[-1] - numbers[0])
        else:
            lines[numbers[0] - 1] += f"\n{text}"
    file.write_text("\n".join(lines) + "\n")
    return suggestion


def warning_about(report, words):
    [warning] = [warning for warning in report["warnings"] if words in warning]
    return warning
