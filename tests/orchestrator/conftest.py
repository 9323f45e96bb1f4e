from tests.support.described_cluster import described

__all__ = ["described"]
