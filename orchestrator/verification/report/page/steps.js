/* The steps of a lesson, each with a picture of the logs. */

const TERM_COLOURS = 5;

function writeLogs(step, indexes, parent) {
  const table = element("table", "", element("div", "", parent));
  table.className = "logs";
  const head = element("tr", "", table);
  for (const text of ["node", "role", "term", "vote"]) element("th", text, head);
  indexes.forEach((index, number) => element("th", number ? index : `index ${index}`, head));
  for (const node of step.nodes) {
    const row = element("tr", "", table);
    const look = lookOf(node);
    row.className = node.role === "down" ? "is-down" : "";
    element("th", node.name, row).scope = "row";
    const role = element("td", "", row);
    element("i", "", role).className = `swatch ${look.name}`;
    role.append(node.condition === "cut off" ? `${node.role}, cut off` : node.role);
    element("td", node.term, row);
    element("td", node.voted_for || "–", row);
    for (const index of indexes) writeEntry(node.log.find((entry) => entry.index === index), element("td", "", row));
  }
}

function writeEntry(entry, cell) {
  cell.className = "slot";
  if (!entry) return;
  const box = element("div", "", cell);
  box.className = `entry term-${((entry.term - 1) % TERM_COLOURS) + 1}${entry.is_committed ? " committed" : ""}`;
  box.title = entry.is_committed ? "committed" : "not known to be committed";
  element("small", `term ${entry.term}`, box);
  element("b", entry.text, box);
}

function writeSteps() {
  byId("lesson").hidden = !run.steps.length;
  const entries = run.steps.flatMap((step) => step.nodes.flatMap((node) => node.log));
  const indexes = [...new Set(entries.map((entry) => entry.index))].sort((index, other) => index - other);
  for (const step of run.steps) {
    const item = element("li", "", byId("steps"));
    item.className = step.is_wrong ? "wrong" : "";
    const words = element("div", "", item);
    element("h3", step.title, words);
    element("p", step.text, words);
    if (step.rule) element("p", `${step.is_wrong ? "Broken" : "Rule"}: ${step.rule}`, words).className = "rule";
    if (step.requests.length) {
      const requests = element("ul", "", words);
      for (const text of step.requests) element("li", text, requests);
    }
    if (step.at_ms !== null) goTo(words, `${seconds(step.at_ms)} on the time axis`, step.at_ms, 60, 60);
    writeLogs(step, indexes, item);
  }
}
