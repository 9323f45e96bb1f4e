"""Encoding and decoding of all messages (docs/reference/protocol.md).

The functions are pure: they use no sockets, no clock and no state. A node handles a request like
this::

    envelope, body = split_envelope(frames)             # as received from the ROUTER socket
    try:
        request = decode_request(request_frame(envelope, body), limits)
    except Refused as refused:                          # the only exception that can occur
        return [*envelope, encode_refused(refused, header)]
    if request.command is not None:                     # a write: goes through the log
        data = encode_commands([request.command])       # one entry, perhaps with other commands
        [result] = machine.apply(index, data)           # when it is committed
    elif request.query is not None:                     # a get, a range, or a batch of them
        result = machine.read(request.query)            # when the read index is confirmed
    else:                                               # ping, status, members, hash, admin
        result = {"field": "value"}                     # computed by the node, by request.op
    return [*envelope, encode_reply(request, header, result)]

``header`` is a :class:`~raftcache.protocol.replies.ReplyHeader` with the current state of the node.
Other errors are sent with ``encode_error(request, header, code, message, applied, **extra)``.
"""
