/* The buttons that change the cluster. Each runs a command, and shows it. */

import { Access, messageOf } from "./access.js";
import { byId, element, write } from "./dom.js";

/* `needs`: how many nodes a command takes; `0` also works without a choice. */
const COMMANDS = [
  { verb: "kill", label: "Kill", needs: 1, tip: "End the process at once, as a crash does" },
  { verb: "stop", label: "Stop", needs: 1, tip: "End the process in order; a leader hands over first" },
  { verb: "start", label: "Start", needs: 0, tip: "Start nodes that are down" },
  { verb: "pause", label: "Pause", needs: 1, tip: "Suspend the process, as on a host that hangs" },
  { verb: "resume", label: "Resume", needs: 0, tip: "Continue paused nodes" },
  { verb: "isolate", label: "Isolate", needs: 1, tip: "Cut the links to all other nodes" },
  { verb: "partition", label: "Partition", needs: 1, tip: "Cut the links between the chosen nodes and the rest" },
  { verb: "heal", label: "Heal links", needs: 0, tip: "Remove all faults of links" },
  { verb: "transfer", label: "Make leader", needs: 1, most: 1, tip: "Transfer the leadership to this node" },
  { verb: "add", label: "Add a node", needs: 0, takesNone: true, tip: "Start a new node, which copies the data" },
  { verb: "remove", label: "Remove", needs: 1, tip: "Remove nodes permanently", isFinal: true },
];

export class Controls {
  constructor(panel) {
    this.panel = panel;
    this.access = new Access();
    this.access.listeners.push(() => this.update());
    this.chosen = new Set();
    this.view = null;
    this.running = "";
    this.chips = new Map();
    this.build(byId("buttons"));
    this.access.check();
  }

  build(place) {
    this.killLeader = element("button", { type: "button", class: "primary" }, "Kill the leader");
    this.killLeader.addEventListener("click", () => this.run("kill", [this.view.leader.id]));
    this.repair = element("button", { type: "button" }, "Repair everything");
    this.repair.addEventListener("click", () => this.repairAll());
    this.list = element("div", { class: "chips", role: "group", "aria-label": "Chosen nodes" });
    this.buttons = COMMANDS.map((command) => {
      const button = element("button", { type: "button", title: command.tip, "data-verb": command.verb }, command.label);
      button.addEventListener("click", () => this.press(command));
      for (const kind of ["pointerenter", "focus"]) button.addEventListener(kind, () => this.preview(command));
      for (const kind of ["pointerleave", "blur"]) button.addEventListener(kind, () => write(byId("preview"), ""));
      return { command, button };
    });
    place.append(
      element("div", { class: "buttons" }, this.killLeader, this.repair),
      element("p", { class: "hint" }, "Or choose nodes, here or in the picture:"),
      this.list,
      element("div", { class: "buttons verbs" }, ...this.buttons.map(({ button }) => button)),
    );
  }

  /* Chooses a node, or ends that. */
  choose(id) {
    if (!this.chosen.delete(id)) this.chosen.add(id);
    this.update();
  }

  show(view) {
    const ids = view.nodes.map((node) => node.id);
    const before = this.view?.nodes.map((node) => node.id).join(" ");
    const hadLeader = Boolean(this.view?.leader);
    this.view = view;
    for (const id of this.chosen) if (!ids.includes(id)) this.chosen.delete(id);
    if (before !== ids.join(" ")) this.drawChips(ids);
    if (before !== ids.join(" ") || hadLeader !== Boolean(view.leader)) this.update();
  }

  drawChips(ids) {
    this.chips = new Map(ids.map((id) => {
      const chip = element("button", { type: "button", class: "chip" }, id);
      chip.addEventListener("click", () => this.choose(id));
      return [id, chip];
    }));
    this.list.replaceChildren(...this.chips.values());
  }

  update() {
    const isReady = this.access.isAllowed && !this.running && this.view !== null;
    write(byId("access"), this.access.isAllowed ? this.introduction() : this.access.reason);
    this.killLeader.hidden = this.repair.hidden = !this.access.offers("kill");
    this.killLeader.disabled = !isReady || !this.view.leader;
    this.repair.disabled = !isReady;
    for (const [id, chip] of this.chips) chip.setAttribute("aria-pressed", String(this.chosen.has(id)));
    for (const { command, button } of this.buttons) {
      button.hidden = !this.access.offers(command.verb);
      const isTooMany = this.chosen.size > (command.most ?? Infinity);
      button.disabled = !isReady || this.chosen.size < command.needs || isTooMany;
    }
  }

  introduction() {
    if (this.access.offers("kill")) return "Break the cluster, and watch what it does. No acknowledged write is lost.";
    return "The nodes run on other hosts, so their processes can't be controlled here.";
  }

  disable(reason) {
    this.access.isAllowed = false;
    this.access.reason = reason;
    this.update();
  }

  onEvents() {
    if (!this.access.isAllowed && this.access.reason === "The gateway does not answer.") this.access.check();
  }

  nodesFor(command) {
    return command.takesNone ? [] : [...this.chosen].sort();
  }

  preview(command) {
    write(byId("preview"), `$ ${commandLine(command.verb, this.nodesFor(command), this.view)}`);
  }

  press(command) {
    const nodes = this.nodesFor(command);
    const question = `Remove ${nodes.join(", ")} permanently?`;
    if (command.isFinal && !window.confirm(question)) return;
    this.run(command.verb, nodes);
  }

  async repairAll() {
    for (const verb of ["resume", "heal", "start"]) if (!(await this.run(verb, []))) return;
  }

  /* Runs a command; returns whether it has succeeded. */
  async run(verb, nodes) {
    const line = commandLine(verb, nodes, this.view);
    this.running = line;
    this.update();
    write(byId("command"), `${line}   …`);
    let failure = "";
    let done = line;
    try {
      const response = await this.access.request("POST", `api/v1/command/${verb}`, JSON.stringify({ nodes }));
      if (response.ok) done = (await response.json()).command;
      else failure = await messageOf(response);
    } catch {
      failure = "the connection was lost: the command may have taken effect";
    }
    this.running = "";
    this.panel.classList.toggle("failed", Boolean(failure));
    write(byId("command"), failure ? `${line}   failed: ${failure}` : `${done}   done`);
    this.update();
    return !failure;
  }
}

/* Returns the equivalent command for a terminal. */
function commandLine(verb, nodes, view) {
  const words = ["bin/cluster", verb];
  if (verb === "partition") {
    const rest = view.nodes.map((node) => node.id).filter((id) => !nodes.includes(id));
    words.push(`'${nodes.join(",")}|${rest.join(",")}'`);
  } else if (nodes.length) {
    words.push(nodes.join(","));
  }
  return words.join(" ");
}
