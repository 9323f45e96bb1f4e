"""Connections of a simulated cluster on which a frame waits for the earlier ones, as with TCP."""


def limit_bandwidth(cluster, bytes_per_ms, only_to=None):
    """Limit the rate of each connection, or of those to one node.

    Return a list that records the frames sent over the bulk connections.
    """
    send, scheduler = cluster.network.send, cluster.scheduler
    busy_until_us, bulk_frames = {}, []

    def send_slowly(source, target, data, *, bulk=False):
        if only_to not in (None, target):
            send(source, target, data, bulk=bulk)
            return
        link = (source, target, bulk)
        start_us = max(scheduler.now_us, busy_until_us.get(link, 0))
        busy_until_us[link] = start_us + len(data) * 1_000 // bytes_per_ms
        delay_us = busy_until_us[link] - scheduler.now_us
        scheduler.after(delay_us, lambda: send(source, target, data, bulk=bulk))
        if bulk:
            bulk_frames.append(data)

    cluster.network.send = send_slowly
    return bulk_frames


def lose_large_packets(cluster, node, packet_bytes, reconnect_ms):
    """Let each connection of a node hang at a large frame, until a new connection replaces it."""
    send, scheduler = cluster.network.send, cluster.scheduler
    hangs_until_ms = {}

    def send_if_small(source, target, data, *, bulk=False):
        link = (source, target, bulk)
        if scheduler.now_ms < hangs_until_ms.get(link, 0):
            return
        if node in (source, target) and len(data) > packet_bytes:
            hangs_until_ms[link] = scheduler.now_ms + reconnect_ms
        else:
            send(source, target, data, bulk=bulk)

    cluster.network.send = send_if_small
