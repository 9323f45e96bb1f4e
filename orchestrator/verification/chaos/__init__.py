"""`bin/cluster chaos`: runs scenarios of faults under a recorded load, and checks the results.

``parser`` reads a ``scenario``. ``runner`` runs it under the loads in ``load`` and ``jobs``, and
``command_faults`` runs it beside a command of the user. ``injection`` injects the faults, and
``reporting`` judges the run and writes its results. ``play`` uses them on a running cluster.
"""
