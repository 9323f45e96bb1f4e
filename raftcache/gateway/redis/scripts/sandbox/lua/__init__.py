"""The security boundary: Lua, and every global and library that a script can reach.

``environment.lua`` lists the globals. ``interpreter`` has the limits and the calls into Python.
"""
