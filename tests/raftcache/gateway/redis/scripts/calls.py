"""A script that calls the commands in its arguments."""

CALL_ALL = """
    local replies = {}
    for n, text in ipairs(ARGV) do
        local words = {}
        for word in text:gmatch('%S+') do words[#words + 1] = word end
        replies[n] = redis.pcall(unpack(words))
    end
    return replies
"""


def script(*texts):
    """Return an ``EVAL`` that calls these commands. It declares only the key `lock`."""
    return ["EVAL", CALL_ALL, 1, "lock", *texts]


def array(*replies):
    """Return a RESP array of these replies, which are given without their final CRLF."""
    return b"\r\n".join([b"*%d" % len(replies), *replies, b""])
