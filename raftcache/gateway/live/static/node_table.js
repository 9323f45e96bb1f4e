/* The table of all nodes, and of the gateway that serves the page. */

import { element, reconcile, set, write } from "./dom.js";
import { GATEWAY_FIELDS, NODE_FIELDS } from "./node_fields.js";
import { signOfNode } from "./signs.js";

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
    const gateways = view.gateway ? [{ ...view.gateway, id: "gateway", isGateway: true, role: null, condition: view.gateway.isUp ? "ready" : "unknown" }] : [];
    reconcile(this.body, new Map([...view.nodes, ...gateways].map((node) => [node.id, node])), (node) => this.row(node), (row, node) => {
      const cell = (name) => row.cells[COLUMNS.indexOf(name) + 1].firstChild;
      const fields = node.isGateway ? GATEWAY_FIELDS : NODE_FIELDS;
      for (const name of COLUMNS) write(cell(name), fields[name]?.(node) ?? "");
      set(cell("state"), { class: `badge ${signOfNode(node).tone}` });
      set(cell("role"), { "data-role": node.role });
      set(cell("alarms"), { class: node.alarms?.length ? "bad" : null });
    });
  }

  row({ id, isGateway }) {
    const button = element("button", { type: "button", class: "quiet", title: "Select it in the picture" }, id);
    button.addEventListener("click", () => this.onChoose(id));
    const cells = COLUMNS.map((name) => element("td", { class: classOf(name), "data-label": name }, element("span")));
    return element("tr", {}, element("th", { scope: "row" }, isGateway ? element("span", {}, id) : button), ...cells);
  }
}
