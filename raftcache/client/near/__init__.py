"""Near caches: copies of keys in the memory of the process, which a watch keeps current.

``cache`` has the public classes. ``memory`` holds the copies and decides when they may be read.
``reads`` has the requests, as steps that both clients and the threads of ``background`` run.
"""
