"""The consensus core: Raft without I/O, clock or randomness of its own.

Raft makes several servers apply the same commands in the same order, as long as a majority of them
runs. Section numbers refer to the extended Raft paper, or to Ongaro's thesis where they say so.

Time is divided into numbered *terms*, each with at most one leader. A follower that hears no leader
becomes a candidate, and leads the next term if a majority votes for it. A server votes once per
term, and only for a candidate whose log is at least as up to date as its own.

The leader appends each command to its log, and sends it to the followers, which discard entries
that conflict with it. An entry of the leader's term is *committed*, with all earlier entries, once
a majority has stored it. Any two majorities share a server, so every later leader has that entry.
Servers apply only committed entries.

The caller passes messages and ticks to ``core.Raft``. It gets back a ``core.Ready``, which says
what to write, send and apply. Read the modules in this order:

- The interface: ``core``.
- The data (Figure 2): ``types``, ``messages``, ``state``, ``log``, and ``configuration``, which
  says who votes.
- Elections (§5.2): ``roles``, ``election_timeout`` and ``election``.
- Replication and commitment (§5.3, §5.4): ``replication``.
- Changes of the members (§6): ``membership`` and ``learners``.
- Log compaction (§7): ``snapshot``.
- Reads without a log entry (thesis §6.4): ``read_index`` and ``lease``.
- Leadership transfer (thesis §3.10): ``transfer``.
- Optimisations beyond the paper: ``early_election``, ``fast_quorum`` and ``deferred_writes``.

docs/internals/raft.md lists the tests of each rule, and the deviations from the paper.
"""
