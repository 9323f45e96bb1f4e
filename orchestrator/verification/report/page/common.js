"use strict";
/* What all parts of the page use. Texts from the run are set with textContent or drawn on the canvas. */

const run = JSON.parse(document.getElementById("run").textContent);

const byId = (id) => document.getElementById(id);
const seconds = (ms) => `${(ms / 1000).toFixed(3)} s`;
const milliseconds = (ms) => `${Math.round(ms).toLocaleString("en")} ms`;
const element = (name, text, parent) => {
  const made = document.createElement(name);
  made.textContent = text;
  if (parent) parent.append(made);
  return made;
};

/* How a node is drawn: the name of its colour, and its label. */
function lookOf({ role, condition, term }) {
  if (condition === "cut off") {
    const leads = { leader: `, can't commit as leader of term ${term}`, "former leader": `, former leader of term ${term}` };
    return { name: "cut-off", label: `cut off${leads[role] || ""}`, short: "cut off" };
  }
  if (role === "leader") return { name: "leader", label: `leader, term ${term}`, short: `term ${term}` };
  if (role === "former leader") return { name: "follower", label: `former leader of term ${term}`, short: role };
  const name = ["candidate", "down", "starting", "paused", "unknown", "removed"].includes(role) ? role : "follower";
  return { name, label: role, short: role };
}
