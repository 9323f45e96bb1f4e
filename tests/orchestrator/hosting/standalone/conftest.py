from tests.support.standalone_nodes import hosts

__all__ = ["hosts"]
