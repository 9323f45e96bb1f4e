"""Types the commands that a message suggests."""

import re
import shlex


def follow_advice(shell, message):
    """Run the first line of commands in a message, each of which must succeed."""
    line = re.search(r"  (bin/cluster .*?)(   |$)", message, re.MULTILINE)[1]
    for command in line.split(" && "):
        code, out, err = shell(*shlex.split(command)[1:])
        assert code == 0, (command, out, err)
