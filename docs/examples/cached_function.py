"""Share the results of a slow function: one process computes, the others wait for the result.

    bin/cluster up
    .venv/bin/python docs/examples/cached_function.py tea &
    .venv/bin/python docs/examples/cached_function.py tea

Only one of the two computes the price. It is used for a minute. For another half minute, processes
get the old price while one of them computes the new one.
"""

import sys
import time

import msgspec

from raftcache import Client
from raftcache.client.recipes import cached

FRESH_SECONDS, STALE_SECONDS = 60.0, 30.0
SLOW_SECONDS = 1.0
PATIENCE_SECONDS = 10.0  # wait this long for a busy cluster before computing without it


class Price(msgspec.Struct):
    """The result of the slow function; the cache returns it as the same type."""

    product: str
    cents: int


def compute_price(product: str) -> Price:
    """Compute a price, slowly."""
    print(f"computing the price of {product}", flush=True)
    time.sleep(SLOW_SECONDS)
    return Price(product, sum(product.encode()))


def main(arguments: list[str]) -> int:
    """Print the price of a product."""
    if len(arguments) != 1:
        print("usage: cached_function.py PRODUCT", file=sys.stderr)
        return 64
    with Client.local() as cache:
        decorate = cached(cache, ttl=FRESH_SECONDS, stale=STALE_SECONDS, patience=PATIENCE_SECONDS)
        price_of = decorate(compute_price)
        price = price_of(arguments[0])
    print(f"{price.product}: {price.cents} cents")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
