/* The live page: connects the stream of events, the player and the pictures. */

import { ClusterPicture, pictureLegend } from "./cluster_picture.js";
import { Connection } from "./connection.js";
import { Controls } from "./controls.js";
import { DataBrowser } from "./data_browser.js";
import { byId, once, write } from "./dom.js";
import { Feed } from "./feed.js";
import { LogLines } from "./log_lines.js";
import { LogPicture } from "./log_picture.js";
import { Player } from "./player.js";
import { Plots } from "./plots.js";
import { Recording, summary } from "./recording.js";
import { readRecording, saveRecording } from "./recording_file.js";
import { drawTimeAxis } from "./time_axis.js";

const SHOWN_MS = 450; // how long a message is drawn on the screen at least
const SLOWEST_WITH_SAMPLES = 0.05;
const BEFORE_MS = 30;
const STATES = {
  connecting: "connecting",
  connected: "live",
  lost: "connection lost: trying again",
  refused: "open the address with a token",
  closed: "a recorded run",
};

let recording = new Recording();
const player = new Player(() => changed());
const controls = new Controls(byId("controls"));
const ring = new ClusterPicture(byId("ring"), (id) => {
  controls.choose(id);
  changed();
});
const log = new LogPicture(byId("log"));
const feed = new Feed(byId("feed"), replay);
const plots = new Plots(byId("plots"));
const lines = new LogLines(byId("lines"), (t) => player.seek(t, { play: false }));
const data = new DataBrowser(byId("browser"), controls.access, (prefix) => connection.watch(prefix));
let drawnAt = 0;
let connectionState = "connecting";

const changed = once(drawAll);
const animate = once(drawMoving);

/* Draws what moves: the cluster. Requests the next frame while something is on its way. */
function drawMoving() {
  if (recording.last_ms === null) return;
  const t = player.isLive ? player.time() : Math.min(player.time(), recording.last_ms);
  const view = recording.at(t);
  const speed = player.isPlaying ? player.speed : 0.001;
  const messages = recording.messages.at(t, SHOWN_MS * speed, speed > SLOWEST_WITH_SAMPLES);
  ring.draw(view, messages, controls.chosen);
  if (performance.now() - drawnAt > 100) drawSlowly(view, t);
  const isPlaying = player.isPlaying && (!player.isLive || messages.length > 0);
  if (isPlaying && t < recording.last_ms + 1000 && !document.hidden) animate();
}

/* Draws what needs no 60 frames per second. */
function drawSlowly(view, t) {
  drawnAt = performance.now();
  log.draw(view);
  write(byId("name"), view.cluster);
  write(byId("summary"), summary(view));
  write(byId("clock"), clock(t, player.isLive ? 1 : player.speed));
  feed.draw(recording, t, clock);
  controls.show(view);
  const slider = byId("slider");
  slider.value = String((1000 * (t - recording.first_ms)) / Math.max(1, recording.last_ms - recording.first_ms));
  slider.setAttribute("aria-valuetext", clock(t));
}

function drawAll() {
  drawnAt = 0;
  drawMoving();
  drawRest();
}

/* Draws what changes once a second. */
function drawRest() {
  if (recording.last_ms === null) return;
  const t = Math.min(player.time(), recording.last_ms);
  drawTimeAxis(byId("axis"), recording, recording.at(t).nodes, recording.first_ms, recording.last_ms);
  plots.draw(recording, player.isLive ? recording.last_ms : t);
  lines.draw(recording, t, clock);
  drawButtons();
}

function drawConnection() {
  const isPast = connectionState === "connected" && !player.isLive;
  write(byId("connection"), isPast ? "showing the past" : STATES[connectionState]);
  byId("connection").className = isPast ? "past" : connectionState;
}

function drawButtons() {
  drawConnection();
  byId("live").setAttribute("aria-pressed", String(player.isLive));
  const word = player.isPlaying ? "Pause" : "Play";
  write(byId("play"), player.isPlaying ? "❚❚" : "▶");
  byId("play").setAttribute("aria-label", word);
  byId("play").title = word;
  byId("speed").value = String(player.speed);
}

/* Returns a time as text: of the day if it is known, with microseconds in slow motion. */
function clock(t, speed = 1) {
  const wall = recording.wallOffset_ms === null ? null : new Date(t + recording.wallOffset_ms);
  const fraction = speed < 0.1 ? ((t % 1) + 1) % 1 : 0;
  const finer = speed < 0.1 ? String(Math.floor(fraction * 1000)).padStart(3, "0") : "";
  if (wall === null) return `${((t - recording.first_ms) / 1000).toFixed(speed < 0.1 ? 6 : 3)} s`;
  const two = (value) => String(value).padStart(2, "0");
  const day = `${two(wall.getHours())}:${two(wall.getMinutes())}:${two(wall.getSeconds())}`;
  return `${day}.${String(wall.getMilliseconds()).padStart(3, "0")}${finer}`;
}

function replay(event) {
  player.seek((event.began_ms ?? event.t_ms) - BEFORE_MS, { play: true, speed: 0.01 });
  byId("ring").scrollIntoView({ block: "nearest", behavior: "smooth" });
}

function step(direction) {
  const event = recording.neighbour(player.time(), direction);
  if (event) player.seek(event.t_ms, { play: false });
}

let lastRest = 0;
const connection = new Connection("api/v1/events", controls.access, (events) => {
  recording.addAll(events);
  recording.trim();
  if (recording.last_ms === null) return;
  player.synchronize(recording.last_ms);
  controls.onEvents(events);
  data.onEvents(events);
  animate();
  if (performance.now() - lastRest > 1000) {
    lastRest = performance.now();
    drawRest();
  }
}, (state) => {
  connectionState = state;
  drawConnection();
});

async function open(file) {
  const found = await readRecording(file);
  byId("notice").hidden = found !== null;
  if (found === null) {
    write(byId("notice"), `${file.name} is not a recorded run: expected lines of JSON with \`t_ms\` and \`kind\`.`);
    return;
  }
  connection.end();
  controls.disable("This is a recorded run. Load the page again to return to the cluster.");
  recording = found;
  player.seek(recording.first_ms, { play: true, speed: 1 });
}

byId("legend").append(pictureLegend());
byId("live").addEventListener("click", () => player.goLive());
byId("play").addEventListener("click", () => player.toggle());
byId("back").addEventListener("click", () => step(-1));
byId("next").addEventListener("click", () => step(1));
byId("speed").addEventListener("change", (event) => player.setSpeed(Number(event.target.value)));
byId("slider").addEventListener("input", (event) => {
  const share = Number(event.target.value) / 1000;
  player.seek(recording.first_ms + share * (recording.last_ms - recording.first_ms), { play: false });
});
byId("save").addEventListener("click", () => saveRecording(recording));
byId("open").addEventListener("change", (event) => event.target.files[0] && open(event.target.files[0]));
new ResizeObserver(() => changed()).observe(document.body);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => changed());
