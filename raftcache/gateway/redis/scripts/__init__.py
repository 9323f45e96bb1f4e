"""Lua scripts (docs/reference/redis.md#scripts).

``commands`` has EVAL and SCRIPT. ``commits`` runs scripts on a ``scratch`` copy of the keys
that they use, and commits their writes if those keys are unchanged. ``workers`` starts the
processes that interpret Lua; ``sandbox`` is their code, which ``program`` saves when the gateway
starts and ``launcher`` imports.
"""
