"""Explains the events of nodes to people.

``elections`` derives elections from events, ``sentences`` describes single events, and ``stream``
adds both to a stream of events. The command line, reports and the live page use the same texts.
"""
