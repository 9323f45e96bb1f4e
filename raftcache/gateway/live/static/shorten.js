/* Shortens a list of events without losing its worst entries. */

/* Returns the latest `count` items, after up to half as many earlier items: the most severe, and of equals the
   latest. An earlier item with the severity 0 is left out. */
export function latestAndWorst(items, count, severityOf) {
  const earlier = items.slice(0, -count);
  const ranked = earlier.map((item) => [severityOf(item), item]).filter(([severity]) => severity > 0).sort(([a], [b]) => a - b);
  const worst = new Set(ranked.slice(-count / 2).map(([, item]) => item));
  return [...earlier.filter((item) => worst.has(item)), ...items.slice(-count)];
}
