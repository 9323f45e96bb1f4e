"""Names of 2 KiB, also in namespaces and recipes."""

NAME = "n" * 2_048


def test_keys_are_written_read_listed_and_deleted(client):
    values = {f"{number}{NAME}".encode(): b"v" for number in range(3)}

    client.set_many(values)

    assert client.get_many(values) == values
    assert client.collect(client.keys()) == list(values)
    assert client.incr(NAME) == 1
    assert client.clear() == 4


def test_recipes_have_room_for_their_prefixes(client):
    held = client.recipe("Lock", NAME, delay=1).acquire()
    client.set(NAME, "fenced", fence=held.fence)

    assert client.recipe("WorkQueue", NAME).put_many(["job"] * 2) == [1, 2]
