"""Tests of `import` and `export` with a Redis server."""
