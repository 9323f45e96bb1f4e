"use strict";
/* What all parts of the page use. Texts from the run are set with textContent or drawn on the canvas. */

const run = JSON.parse(document.getElementById("run").textContent);

const byId = (id) => document.getElementById(id);
const seconds = (ms) => `${(ms / 1000).toFixed(3)} s`;
const WHOLE = { maximumFractionDigits: 0, roundingMode: "halfEven", signDisplay: "negative" }; // as Python rounds the summary
const milliseconds = (ms) => `${Number(ms.toFixed(2)).toLocaleString("en", WHOLE)} ms`;
const element = (name, text, parent) => {
  const made = document.createElement(name);
  made.textContent = text;
  if (parent) parent.append(made);
  return made;
};

const UNFOLDED_MAX = 15;
const FOLDED_ROWS = 10;

/* Hides all but the worst rows of a long list, until a button is pressed. `which` describes the rows that stay. */
function fold(list, severities, which) {
  const rows = [...list.children];
  if (rows.length <= UNFOLDED_MAX) return;
  const others = [...rows.keys()].sort((a, b) => severities[b] - severities[a]).slice(FOLDED_ROWS);
  const line = element("p", "");
  const [note, button] = [element("span", "", line), element("button", "", line)];
  const show = (isAll) => {
    for (const index of others) rows[index].hidden = !isAll;
    note.textContent = isAll ? "" : `Only the ${FOLDED_ROWS} ${which} are shown. `;
    button.textContent = isAll ? "Show fewer" : `Show all ${rows.length.toLocaleString("en")}`;
    button.ariaExpanded = isAll;
    button.onclick = () => show(!isAll);
  };
  line.className = "hint";
  list.before(line);
  show(false);
}

/* Returns the length of the longest time without a write that overlaps a period. */
const longestGap = (from, to) => run.gaps.reduce((most, gap) => (gap.from <= to && gap.to >= from ? Math.max(most, gap.to - gap.from) : most), 0);

/* How a node is drawn: the name of its colour, and its label. */
function lookOf({ role, condition, term, cause }) {
  if (condition === "cut off") {
    const leads = { leader: `, can't commit as leader of term ${term}`, "former leader": `, former leader of term ${term}` };
    return { name: "cut-off", label: `cut off${leads[role] || ""}`, short: "cut off" };
  }
  if (role === "leader") return { name: "leader", label: `leader, term ${term}`, short: `term ${term}` };
  if (role === "former leader") return { name: "follower", label: `former leader of term ${term}`, short: role };
  const name = ["candidate", "down", "starting", "paused", "unknown", "removed"].includes(role) ? role : "follower";
  return { name, label: cause || role, short: cause || role };
}
