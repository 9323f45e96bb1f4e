/* The table of all nodes. */

import { element, reconcile, set, write } from "./dom.js";
import { NODE_FIELDS } from "./node_fields.js";
import { signOfCondition } from "./signs.js";

const COLUMNS = ["state", "role", "address", "version", "term", "lag", "keys", "memory", "CPU", "uptime", "alarms"];
const NUMBERS = new Set(["term", "lag", "keys", "memory", "CPU", "uptime"]);

const classOf = (name) => (NUMBERS.has(name) ? "number" : name);

export class NodeTable {
  /* `onChoose` takes the name of a node that was clicked. */
  constructor(place, onChoose) {
    this.onChoose = onChoose;
    this.body = element("tbody");
    const titles = COLUMNS.map((name) => element("th", { scope: "col", class: classOf(name) }, name[0].toUpperCase() + name.slice(1)));
    const table = element("table", {}, element("thead", {}, element("tr", {}, element("th", { scope: "col" }, "Node"), ...titles)), this.body);
    place.append(element("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": "All nodes" }, table));
  }

  draw(view) {
    reconcile(this.body, new Map(view.nodes.map((node) => [node.id, node])), (node) => this.row(node.id), (row, node) => {
      const cell = (name) => row.cells[COLUMNS.indexOf(name) + 1].firstChild;
      for (const name of COLUMNS) write(cell(name), NODE_FIELDS[name](node));
      set(cell("state"), { class: `badge ${signOfCondition(node.condition).tone}` });
      set(cell("role"), { "data-role": node.role });
      set(cell("alarms"), { class: node.alarms?.length ? "bad" : null });
    });
  }

  row(id) {
    const button = element("button", { type: "button", class: "quiet", title: "Select it in the picture" }, id);
    button.addEventListener("click", () => this.onChoose(id));
    const cells = COLUMNS.map((name) => element("td", { class: classOf(name), "data-label": name }, element("span")));
    return element("tr", {}, element("th", { scope: "row" }, button), ...cells);
  }
}
