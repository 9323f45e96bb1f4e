/* The top of the page: the verdict of the gateway, and the state of the connection to it. */

import { byId, set, write } from "./dom.js";
import { icon, shownVerdict, signOfVerdict, wordOfVerdict } from "./signs.js";
import { counted } from "./widgets.js";

const CONNECTION = {
  connecting: ["idle", "connecting"],
  connected: ["good", "live"],
  lost: ["bad", "connection lost"],
  refused: ["warn", "token needed"],
  forbidden: ["bad", "no access"],
  closed: ["warn", "a recorded run"],
  past: ["warn", "showing the past"],
};

export function drawHeader(page, view) {
  const [tone, text] = CONNECTION[page.isPast && !page.isRecording ? "past" : page.connectionState];
  write(set(byId("connection"), { class: `badge ${tone}` }), page.recording.isCut ? `${text}, without its incomplete last line` : text);
  write(byId("name"), page.recording.cluster);
  const needsToken = page.connectionState === "refused" || (page.access.isReadOnly && page.connectionState !== "forbidden");
  set(byId("token-button"), { class: needsToken ? "primary" : null });
  drawVerdict(view, sentenceOf(page, view));
  byId("slow-badge").hidden = !view.isSlowMotion;
  drawAdvice(page, view);
  drawFailedJobs(page, view);
  drawWarnings(page, view);
}

/* Only the present state of a live cluster can be repaired. A play undoes its faults itself. */
function drawAdvice(page, { t, next_command = "", advice = [] }) {
  const isPlaying = page.recording.playAt(t)?.phase === "playing";
  const command = page.isPast || page.isRecording || isPlaying ? "" : next_command;
  write(set(byId("next-command"), { title: advice.join("\n") }), command).hidden = !command;
}

/* A recording may lack the field `warnings`. */
function drawWarnings(page, { warnings = [] }) {
  const text = warnings.map((warning) => `Warning: ${warning.replaceAll("`", '"')}`).join("\n");
  write(byId("job-warning"), text).hidden = !text;
  const areJobsAtRisk = warnings.some((warning) => /^database \d+ (holds|may hold) jobs/.test(warning));
  const badge = write(set(byId("warning-badge"), { title: text }), areJobsAtRisk ? "Jobs at risk" : "Warning");
  badge.hidden = !text;
  badge.onclick = () => {
    page.tabs.show("queues");
    byId("job-warning").scrollIntoView({ block: "center" });
  };
}

/* The verdict is about the nodes. Failed jobs need attention even if it is OK. */
function drawFailedJobs(page, { leader, nodes, queues }) {
  const native = [leader, ...nodes].find((node) => node?.isUp && node.status?.jobs)?.status.jobs.failed ?? 0;
  const ofLibraries = (queues?.job_queues ?? []).reduce((sum, queue) => sum + (queue.failed ?? 0), 0);
  const failed = native + ofLibraries;
  const badge = write(byId("failed-badge"), counted(failed, "failed job"));
  badge.hidden = !failed;
  badge.onclick = () => page.tabs.show("queues");
}

function sentenceOf(page, { summary, tolerance }) {
  if (summary) return `${[summary, tolerance].filter(Boolean).join("; ")}.`;
  if (page.isPast) return "The state of the cluster at this time was not recorded.";
  return page.outage || "Waiting for the gateway to report the state of the cluster.";
}

/* The problems of users come first. With a problem, the banner is not green, even if all nodes are well. */
function drawVerdict({ verdict, writes, leader, may_fail, problems = [], evictions = "", queues }, sentence) {
  const allProblems = [...problems, ...(queues?.problems ?? [])];
  const shown = shownVerdict({ verdict, writes });
  const needsAttention = shown === "ok" && allProblems.length > 0;
  const sign = signOfVerdict(needsAttention ? "degraded" : shown);
  const headlines = [...allProblems, evictions].filter(Boolean);
  const banner = byId("verdict");
  if (banner.dataset.icon !== sign.icon) byId("verdict-icon").replaceChildren(icon(sign.icon));
  set(banner, {
    class: sign.tone, title: [...headlines, sentence].join("\n"),
    "data-icon": sign.icon, "data-verdict": verdict, "data-leader": leader?.id ?? "", "data-may-fail": may_fail ?? "",
  });
  const word = shown === "ok" ? "OK" : wordOfVerdict(shown).replace(/^./, (letter) => letter.toUpperCase());
  write(byId("verdict-word"), needsAttention ? (problems.length ? "Degraded" : "Backlog") : word);
  write(byId("problems"), headlines.length ? `${headlines.join("; ")}.` : "");
  write(byId("summary"), sentence);
}
