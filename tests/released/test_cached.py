"""``invalidate`` also deletes the results that clients of an earlier release have stored."""

import runpy
import subprocess
import sys

import pytest

from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .releases import check_out

pytestmark = pytest.mark.processes

SHOP = """
import dataclasses, datetime, os
from raftcache.client import Client
from raftcache.client.recipes import cached

cache = Client(os.environ["SHOP_ENDPOINT"], timeout=60)

@dataclasses.dataclass
class Order:
    items: dict
    at: datetime.datetime = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)

@cached(cache, ttl=600, patience=60)
def price(item, tax=1) -> int:
    return tax

@cached(cache, ttl=600, patience=60, key=str)
def stock(item) -> int:
    return 1

ORDER = Order({"tea": {1}, "café": [2]})
"""
CALLS = "price(1), price(1, 1), price(tax=2, item=1), price(ORDER), stock('a#'), price('other')"


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
def test_invalidate_deletes_the_results_of_a_released_client(tmp_path, monkeypatch, release):
    check_out(release, tmp_path)
    (tmp_path / "shop.py").write_text(SHOP)
    with MemoryNode() as node:
        monkeypatch.setenv("SHOP_ENDPOINT", node.endpoint)
        program = f"from shop import *; {CALLS}"
        subprocess.run([sys.executable, "-c", program], cwd=tmp_path, timeout=BOUND_S, check=True)
        shop = runpy.run_path(str(tmp_path / "shop.py"), run_name="shop")
        with shop["cache"] as cache:
            assert cache.count() == 6

            shop["price"].invalidate(item=1)
            shop["price"].invalidate(tax=2, item=1)
            shop["price"].invalidate(shop["ORDER"])
            shop["stock"].invalidate("a#")

            assert [key.rpartition(b"/")[2] for key in cache.keys("cached/")] == [b"('other',)"]
