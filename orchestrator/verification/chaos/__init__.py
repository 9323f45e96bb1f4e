"""`bin/cluster chaos`: runs scenarios of faults under a recorded load, and checks the results.

``parser`` reads a ``scenario``, and ``runner`` runs it: ``workload`` is the load, ``operations``
draws its operations, ``recording`` records them, ``faults`` and ``link_faults`` inject the faults,
and ``event_log`` records the events. ``analysis`` judges the run, ``results`` writes its folder,
and ``printer`` prints it. ``near_load`` and ``queue_load`` are further loads with their own checks.
"""
