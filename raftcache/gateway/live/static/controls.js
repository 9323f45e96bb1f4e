/* The buttons that change the cluster. Each runs a command, and shows it. */

import { messageOf } from "./access.js";
import { byId, element, prose, set } from "./dom.js";

const runs = (node) => node.condition !== "down";
const may = (condition) => (node) => [condition, "unknown"].includes(node.condition);

/* The actions on selected nodes. `fits` tells to which nodes one applies; `done` is its report; `effects` are the
   lines of the history that it causes. */
const GROUPS = {
  Process: [
    { verb: "kill", label: "Kill", done: "Killed %", effects: ["down"], fits: runs, tip: "End the process at once, as a crash does" },
    { verb: "stop", label: "Stop", done: "Stopped %", effects: ["down"], fits: runs, tip: "End the process in order; a leader hands over first" },
    { verb: "start", label: "Start", done: "Started %", effects: ["started"], fits: may("down"), tip: "Start the process again" },
    { verb: "pause", label: "Pause", done: "Paused %", effects: ["paused"], fits: (node) => runs(node) && node.condition !== "paused", tip: "Suspend the process, as on a host that hangs" },
    { verb: "resume", label: "Resume", done: "Resumed %", effects: ["resumed"], fits: may("paused"), tip: "Continue the paused process" },
  ],
  Links: [
    { verb: "isolate", label: "Isolate", done: "Isolated %", effects: ["cut"], tip: "Cut the links to all other nodes" },
    { verb: "partition", label: "Partition", done: "Separated % from the rest", effects: ["cut"], tip: "Cut the links between the selected nodes and the rest" },
    { verb: "slow", label: "Slow", done: "Slowed down the links of %", effects: ["disturbed"], tip: "Delay the messages on all links of one node, or between several nodes" },
    { verb: "lossy", label: "Lossy", done: "The links of % lose messages", effects: ["disturbed"], tip: "Lose messages on all links of one node, or between several nodes" },
    { verb: "heal", label: "Heal", done: "Healed %", effects: ["healed"], tip: "Remove the faults of the links and disks of these nodes" },
  ],
  Membership: [
    { verb: "transfer", label: "Make leader", done: "Transferred the leadership to %", effects: ["election"], most: 1, fits: (node) => node.isUp && node.role !== "leader", tip: "Transfer the leadership to this node" },
    { verb: "remove", label: "Remove…", done: "Removed %", effects: ["removed", "down"], isFinal: true, tip: "Remove from the cluster permanently" },
  ],
};
const KILL = GROUPS.Process[0];
const ADD = { verb: "add", label: "Add a node", done: "Added a node", effects: ["added"] };
const REPAIR = { label: "Repair everything", done: "Resumed and started all nodes, and healed all links", effects: ["resumed", "started", "healed"] };
const NOISE = ["alarm", "alarm ended", "silent", "answers", "election", "transfer", "log repaired"]; // these may follow any action
const REPORT_MS = 30000; // a page that was hidden or disconnected has missed changes
const INVITATION = "Select a node for its details and more actions.";
const REMOTE = "The nodes run on other hosts, so their processes and links can't be controlled here.";

export class Controls {
  /* `selection` has the names of the selected nodes. */
  constructor(page, selection) {
    this.page = page;
    this.selection = selection;
    this.isRunning = false;
    this.report = null; // of the last command: its state, a sentence, the command line, and what it has done since when
    this.killLeader = this.button({ class: "danger" }, "Kill the leader", () => this.perform(KILL, [this.presentLeader()]));
    this.repair = this.button({}, REPAIR.label, () => this.repairAll());
    this.add = this.button({ "data-verb": "add" }, ADD.label, () => this.perform(ADD, []));
    byId("controls").append(this.killLeader, this.repair, this.add);
    this.groups = Object.entries(GROUPS).map(([title, actions]) => this.group(title, actions));
  }

  button(attributes, label, action) {
    const button = element("button", { type: "button", disabled: "", ...attributes }, label);
    button.addEventListener("click", async () => {
      if (this.refusal() || this.isRunning) return;
      await action();
      if (document.activeElement === document.body) button.focus({ preventScroll: true }); // lost while it was disabled
    });
    return button;
  }

  group(title, actions) {
    const buttons = new Map(actions.map((action) => {
      const attributes = { title: action.tip, "data-verb": action.verb, class: action.isFinal ? "danger" : null };
      return [action, this.button(attributes, action.label, () => this.press(action))];
    }));
    const row = element("div", { class: "buttons", role: "group", "aria-label": title }, ...buttons.values());
    byId("actions").append(row);
    return { row, buttons };
  }

  /* Commands need a higher role than other changes. */
  refusal() {
    return this.page.refusal() || this.page.access.commandReason;
  }

  /* The picture is a moment behind the last event. */
  presentLeader() {
    return this.page.recording.healths.at(-1)?.leader ?? null;
  }

  draw(view = this.page.view()) {
    const { access } = this.page;
    const refusal = this.refusal();
    const isReady = !refusal && !this.isRunning;
    const chosen = this.selection.nodesIn(view);
    this.killLeader.hidden = this.repair.hidden = !access.offers("kill");
    this.add.hidden = !access.offers("add");
    this.killLeader.disabled = !isReady || !view.leader || !this.presentLeader();
    this.repair.disabled = this.add.disabled = !isReady;
    for (const { row, buttons } of this.groups) {
      for (const [{ verb, most = Infinity, fits = () => true }, button] of buttons) {
        button.hidden = !access.offers(verb);
        button.disabled = !isReady || chosen.length > most || !chosen.some(fits);
      }
      row.hidden = [...buttons.values()].every((button) => button.hidden);
    }
    if (this.report && !this.isRunning && this.isOutdated(this.report)) this.report = null;
    this.say(refusal ? { text: refusal } : this.report ?? { text: access.offers("kill") ? INVITATION : REMOTE });
  }

  /* Tells whether the cluster has changed in another way than the report says. */
  isOutdated({ since_ms, ended_ms, effects, names }) {
    return Date.now() > ended_ms + REPORT_MS || this.page.recording.feed.some(({ t_ms, kind, what = kind, node, nodes = [node] }) => {
      if (t_ms <= since_ms) return false;
      return effects.includes(what) ? names.length > 0 && !nodes.some((name) => names.includes(name)) : !NOISE.includes(what);
    });
  }

  say({ state = "", text, command = "" }) {
    const line = byId("command");
    const said = command ? `${text} \`${command}\`` : text;
    if (this.said !== said) line.replaceChildren(...prose(said));
    this.said = said;
    set(line, { "data-state": state });
  }

  async press(action) {
    const names = this.selection.nodesIn(this.page.view()).filter(action.fits ?? (() => true)).map((node) => node.id);
    const text = "A removed node leaves the cluster for good and can't be started again. The other nodes keep all data.";
    if (action.isFinal && !(await this.page.confirm({ title: `Remove ${names.join(", ")}?`, text, action: "Remove" }))) return;
    await this.perform(action, names);
  }

  repairAll() {
    const { links, nodes } = this.page.view();
    const needsHealing = links.length > 0 || nodes.some((node) => node.disk_fault);
    return this.perform(REPAIR, [], async () => {
      await this.send("resume", []);
      // A cluster that allows no faults of links refuses `heal`.
      await this.send("heal", []).catch((error) => (needsHealing ? Promise.reject(error) : null));
      await this.send("start", []);
    });
  }

  /* Reports on work while it runs, and on its end. */
  async perform({ verb, label, done, effects }, names, work = () => this.send(verb, names)) {
    const doing = `${label.replace("…", "")}${names.length ? ` (${names.join(", ")})` : ""}`;
    const since_ms = this.page.recording.last_ms;
    this.isRunning = true;
    this.report = { state: "running", text: `${doing}: running…` };
    this.draw();
    try {
      this.report = { state: "done", text: `${done.replace("%", () => names.join(", "))}.`, command: await work(), since_ms };
    } catch (error) {
      this.report = { state: "failed", text: `${doing} failed: ${error.message}`, since_ms: this.page.recording.last_ms };
    }
    Object.assign(this.report, { ended_ms: Date.now(), effects, names });
    this.isRunning = false;
    this.draw();
  }

  /* Runs a command; returns it as it is typed in a terminal. */
  async send(verb, nodes) {
    const response = await this.page.access.request("POST", `api/v1/command/${verb}`, JSON.stringify({ nodes })).catch(() => null);
    if (response?.ok) return (await response.json()).command;
    throw new Error(response ? await messageOf(response) : "the connection was lost, so it may have taken effect");
  }
}
