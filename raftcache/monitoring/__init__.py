"""What people see of a cluster: its ``health``, the ``narration`` of events, and ``inspection``.

The command line, reports and the live page only display the results of these packages.
"""
