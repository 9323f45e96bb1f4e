/* The fields of a node, as the table of nodes and the selection show them. */

import { UNKNOWN, bytes, count, duration, percent } from "./format.js";
import { roleName, signOfDisk } from "./signs.js";

/* What a node has said about itself only holds while it answers. */
const whileUp = (field) => (node) => (node.isUp ? field(node) : UNKNOWN);
const nameOf = (id) => (id === null ? "nobody" : id ?? UNKNOWN);

export const NODE_FIELDS = {
  state: (node) => node.label || (signOfDisk(node) ? `disk ${node.disk || "fault"}` : node.condition),
  role: (node) => roleName(node.role) || UNKNOWN,
  term: whileUp((node) => count(node.term)),
  follows: whileUp((node) => nameOf(node.leader)),
  "voted for": whileUp((node) => nameOf(node.voted_for)),
  "last index": whileUp((node) => count(node.last_index)),
  committed: whileUp((node) => count(node.commit)),
  applied: whileUp((node) => count(node.applied)),
  lag: (node) => count(node.lag),
  keys: (node) => count(node.load.keys),
  memory: (node) => bytes(node.load.memory_bytes),
  CPU: (node) => percent(node.load.cpu_percent),
  uptime: whileUp((node) => duration(node.status?.uptime_ms)),
  version: (node) => node.status?.build ?? UNKNOWN,
  address: (node) => node.address ?? UNKNOWN,
  alarms: whileUp((node) => node.alarms.join("\n") || (node.status ? "none" : UNKNOWN)),
  clients: whileUp((node) => node.client_faults || "no injected faults"),
  disk: whileUp((node) => node.disk_fault || node.disk || "no injected faults"),
};

/* The fields that also apply to a gateway. */
export const GATEWAY_FIELDS = {
  state: NODE_FIELDS.state,
  address: NODE_FIELDS.address,
  version: (gateway) => gateway.build,
  memory: whileUp((gateway) => bytes(gateway.memory_bytes)),
  CPU: whileUp((gateway) => percent(gateway.cpu_percent)),
  uptime: whileUp((gateway) => duration(gateway.uptime_ms)),
};
