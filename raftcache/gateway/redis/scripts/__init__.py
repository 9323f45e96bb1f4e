"""Lua scripts (docs/reference/redis.md#scripts).

``commands`` has EVAL and SCRIPT. ``scheduler`` runs scripts on a scratch copy of the keys that they
use, and ``commit`` applies their writes if these keys are unchanged. ``large_runs`` runs a long or
large script in a large transaction instead, and ``attempts`` chooses between the two. ``workers``
starts the processes that interpret Lua; ``sandbox`` is their code, which ``program`` saves when the
gateway starts and ``sandbox.launcher`` imports.
"""
