/* Nodes report their states at different moments. Side by side, their logs could show what Raft forbids, such as a
   follower that is ahead of its leader. So they are moved to the moment of the leader's report. */

/* Takes the last state of each node, as a map by name, and returns such a map. `leader`: the present one, or null. */
export function agreeingStates(reported, leader) {
  const states = new Map(reported);
  const change = (update) => {
    for (const [id, state] of states) if (state?.log) states.set(id, update(state, id));
  };
  const leaders = [...states.values()].filter((state) => state?.role === "leader" && state.log).sort((a, b) => a.term - b.term);
  for (const source of leaders) change((state, id) => withConfirmed(state, source, source.match?.[id] ?? 0));
  const own = states.get(leader?.id);
  if (!own?.log) return states;
  change((state) => (state === own || state.term > leader.term ? state : notAhead(state, own, leader.term)));
  const match = Object.entries(own.match ?? {}).map(([id, index]) => [id, Math.min(index, states.get(id)?.last_index ?? 0)]);
  return states.set(leader.id, { ...own, match: Object.fromEntries(match) });
}

/* If a node's report is older than the leader's, adds the entries that the node has acknowledged since. */
function withConfirmed(state, leader, confirmed) {
  if (state.t_ms > leader.t_ms || state.term > leader.term) return state;
  const terms = new Map(leader.log);
  const isReplaced = state.log.some(([index, term]) => index <= confirmed && (terms.get(index) ?? term) !== term);
  return isReplaced || confirmed > state.last_index ? withLogOf(leader, state, confirmed) : state;
}

/* Only the leader creates and commits the entries of its term. What it has not reported yet is left out. */
function notAhead(state, leader, term) {
  const hasItsTerm = state.log.at(-1)?.[1] === term;
  const shown = hasItsTerm && state.last_index > leader.last_index ? withLogOf(leader, state, leader.last_index) : state;
  const commit = Math.min(shown.commit, leader.commit);
  return { ...shown, commit, applied: Math.min(shown.applied, commit) };
}

function withLogOf(leader, state, last_index) {
  return { ...state, last_index, term_starts: leader.term_starts, log: leader.log.filter(([index]) => index <= last_index) };
}
