/* Compares the logs of the nodes, and chooses the indexes that show where they diverge. */

const CONFLICTS_SHOWN = 5;

/* Returns the term of an entry, or undefined if the log has no such entry, or has not reported it. */
export function termAt(node, index) {
  if (!(index <= node.last_index)) return undefined;
  return (node.log.find(([own]) => own === index) ?? node.term_starts?.findLast(([first]) => first <= index))?.[1];
}

const lastTerm = (node) => termAt(node, node.last_index) ?? 0;

/* Returns the node with the most up-to-date log (§5.4.1). */
export function newestOf(nodes) {
  return nodes.toSorted((a, b) => lastTerm(a) - lastTerm(b) || (a.last_index ?? 0) - (b.last_index ?? 0)).at(-1);
}

/* Returns the first index at which a log conflicts with the newest one, or null. All later entries conflict too (§5.3).
   Unless `isCertain`, the log has uncommitted entries of an earlier term, which can't be compared. */
export function divergenceOf(node, newest) {
  if (!(node.commit < node.last_index) || lastTerm(node) === lastTerm(newest)) return null;
  const changes = [node, newest].flatMap(({ log, term_starts = [] }) => [...log, ...term_starts].map(([index]) => index));
  const indexes = [node.commit + 1, ...changes].filter((index) => index > node.commit && index <= node.last_index).sort((a, b) => a - b);
  const index = indexes.find((index) => termAt(node, index) !== termAt(newest, index) && termAt(node, index) && termAt(newest, index));
  if (index !== undefined) return { index, isCertain: true };
  return termAt(newest, node.last_index) ? null : { index: indexes.find((index) => termAt(node, index)) ?? indexes[0], isCertain: false };
}

/* Returns at most `count` columns, each an index, or null where indexes are left out. They show the entries around
   each index of `divergences`, and the last entries. */
export function chooseColumns(count, last, divergences) {
  const around = (offset) => divergences.map((index) => index + offset);
  const conflicts = Array.from({ length: CONFLICTS_SHOWN - 1 }, (_, n) => around(n + 1)).flat();
  const latest = Array.from({ length: count }, (_, n) => last - n);
  const chosen = new Set();
  for (const index of [last, ...around(0), ...around(-1), last - 1, ...conflicts, ...latest]) {
    if (index >= 1 && index <= last && withGaps([...chosen, index]).length <= count) chosen.add(index);
  }
  return withGaps(chosen);
}

function withGaps(indexes) {
  return [...new Set(indexes)].sort((a, b) => a - b).flatMap((index, n, all) => {
    const missing = n ? index - all[n - 1] - 1 : 0;
    return missing ? [missing === 1 ? index - 1 : null, index] : [index];
  });
}
