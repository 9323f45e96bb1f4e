"""Sends the steps of a large transaction to a store."""


def step(store, name, number=1, **fields):
    return store(op="redis_transaction", step=name, transaction=number, **fields)


def begin(store, number=1, databases=(0,), **fields):
    return step(store, "begin", number, databases=databases, **fields)["succeeded"]


def execute(store, *operations, number=1):
    return step(store, "execute", number, do=operations)["results"]


def put(key, value=b"1", **fields):
    return {"op": "set", "key": key, "value": value, **fields}
