"""Judges a cluster. `status`, `top`, the live page and reports only display the result.

``observations`` is what is known about each node, and ``verdict`` derives the ``model`` from it,
with the help of ``links``. ``load`` computes rates, and ``history`` describes changes. ``tracker``
does all that for a stream of events. Nothing here has a clock or does I/O.
"""
