/* The live page: creates its parts, and draws each as often as it needs. */

import { captionOf } from "./caption.js";
import { ClusterPicture } from "./cluster_picture.js";
import { Controls } from "./controls.js";
import { offerTokenDialog } from "./dialogs.js";
import { byId, once, set, write } from "./dom.js";
import { Feed } from "./feed.js";
import { drawHeader } from "./header.js";
import { LogLines } from "./log_lines.js";
import { LogPicture } from "./log_picture.js";
import { mount } from "./mounts.js";
import { NodeTable } from "./node_table.js";
import { PageContext } from "./page_context.js";
import { BACKLOG_CHARTS, CACHE_CHARTS, CLUSTER_CHARTS, Plots, TRAFFIC_CHARTS } from "./plots.js";
import { ScenarioBanner } from "./scenario.js";
import { Selection } from "./selection.js";
import { TimeControls } from "./time_controls.js";

const IDLE_FRAME_MS = 20; // heartbeats never end, so they get half the frames
const TEXTS_MS = 100;
const CHARTS_MS = 1000;
const SCENARIO_SPAN_MS = 120000; // in the chart of an hour, the steps of a scenario could not be told apart
const SLOWEST_WITH_SAMPLES = 0.05;

const page = new PageContext();
const selection = new Selection(page);
const controls = new Controls(page, selection);
const scenario = new ScenarioBanner(page);
const time = new TimeControls(page);
const ring = new ClusterPicture(byId("ring"), selection);
const log = new LogPicture(byId("log"));
const feed = new Feed(byId("feed"), page);
const plots = {
  cluster: [new Plots(byId("traffic"), TRAFFIC_CHARTS), new Plots(byId("plots"), CLUSTER_CHARTS, selection)],
  cache: [new Plots(byId("cache-plots"), CACHE_CHARTS)],
  queues: [new Plots(byId("queue-plots"), BACKLOG_CHARTS)],
};
const lines = new LogLines(byId("logs"), page);
const table = new NodeTable(byId("nodes"), (id) => {
  selection.select([id]);
  page.tabs.show("cluster");
});
const drawn = { texts: -Infinity, charts: -Infinity, health: null, state: null };
const requestFrame = once(drawFrame);
let idleTimer = null;

/* Draws what is due. Requests the next frame while something moves. */
function drawFrame() {
  const { player, recording } = page;
  clearTimeout(idleTimer);
  if (player.hasReplayed && !page.isRecording) player.goLive();
  if (page.isRecording && player.isPlaying && (player.hasReplayed || player.time() > recording.last_ms)) player.seek(page.view().t);
  const view = page.view();
  const now = performance.now();
  const hasMessages = drawPicture(view);
  if (now - drawn.texts >= TEXTS_MS || view.t_ms !== drawn.health) { // the verdict never lags behind the picture
    Object.assign(drawn, { texts: now, health: view.t_ms });
    drawTexts(view);
  }
  const state = `${view.verdict} ${view.writes} ${view.leader?.id}`;
  if (now - drawn.charts >= CHARTS_MS || state !== drawn.state) {
    Object.assign(drawn, { charts: now, state });
    drawCharts(view);
  }
  if (ring.isMoving || (page.isPast && player.isPlaying)) requestFrame();
  else if (hasMessages && player.isPlaying) idleTimer = setTimeout(requestFrame, IDLE_FRAME_MS);
}

/* Returns whether messages are on their way. */
function drawPicture(view) {
  const { player, recording } = page;
  const isSlow = player.script !== null || player.pace.speed < SLOWEST_WITH_SAMPLES;
  const isWanted = player.script?.only ?? ((message) => isSlow || message.isSample);
  const flights = page.tab === "cluster" ? recording.messages.at(view.t, player.pace.toScreen, isWanted) : [];
  ring.draw(view, flights, { isSlow: isSlow || !player.isPlaying, isStill: !player.isPlaying });
  return flights.length > 0;
}

function drawTexts(view) {
  drawHeader(page, view);
  scenario.draw(view.t);
  time.draw(view);
  controls.draw(view);
  selection.draw(view);
  feed.draw(view.t);
  log.draw(view);
  const caption = page.player.script ? page.player.caption(view.t) : captionOf(view, page.recording);
  write(set(byId("caption"), { class: page.player.script ? "step" : null }), caption);
  if (page.tab === "nodes") table.draw(view);
}

function drawCharts(view) {
  time.drawAxis();
  for (const group of plots[page.tab] ?? []) group.draw(page.recording, view, scenario.isShown ? SCENARIO_SPAN_MS : undefined);
  if (page.tab === "logs") lines.draw(view.t);
}

function drawAll() {
  drawn.texts = drawn.charts = -Infinity;
  requestFrame();
}

page.onChange(drawAll);
page.onChange(() => controls.draw());
page.onEvents(requestFrame);
setInterval(requestFrame, CHARTS_MS); // the state becomes unknown when no events arrive
window.addEventListener("resize", drawAll);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawAll);
offerTokenDialog(page.access);
mount(page);
page.start();
