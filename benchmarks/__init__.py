"""The benchmarks, which ``benchmarks/run`` starts.

``cli`` selects a module of ``commands``. The commands share ``options``, ``rounds`` and
``versions``, and start the systems under test through ``peers``.
"""
