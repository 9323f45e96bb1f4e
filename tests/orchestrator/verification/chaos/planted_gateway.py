"""A gateway with three seeded bugs. It prints the name of a bug whenever the bug is triggered."""

import itertools
import os
import sys

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.gateway.main import main
from raftcache.gateway.redis.blocking.unacknowledged import UnacknowledgedPops
from raftcache.gateway.redis.pubsub.channels import Channels

DELIVERIES, MESSAGES = itertools.count(1), itertools.count(1)


def resolve(pops, number, is_delivered, original=UnacknowledgedPops.resolve):
    """Drop undelivered elements, and requeue every fifth pop that was delivered."""
    if not is_delivered:
        os.write(1, b"lost\n")
        original(pops, number, True)
    elif next(DELIVERIES) % 5 == 0:
        os.write(1, b"repeated\n")
        original(pops, number, False)
    else:
        original(pops, number, True)


def deliver(channels, event, original=Channels._deliver):
    """Skip every fifth message."""
    if event.get("value") is not None and next(MESSAGES) % 5 == 0:
        os.write(1, b"skipped\n")
        return 1
    return original(channels, event)


if __name__ == "__main__":
    UnacknowledgedPops.resolve, Channels._deliver = resolve, deliver
    sys.exit(main(sys.argv[1:], ParentWatch()))
