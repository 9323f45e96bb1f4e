/* The elections, each with its messages. */

const OPEN_MESSAGES_MAX = 14;
const SVG = "http://www.w3.org/2000/svg";
function shape(name, attributes, parent, text = "") {
  const made = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.textContent = text;
  parent.append(made);
  return made;
}

/* Messages of an election: time runs down, and each node has a line. A pre-vote ends in a hollow diamond. */
function diagram(election, parent) {
  const names = election.nodes;
  const step = Math.max(30, 420 / names.length);
  const whole = 80 + step * names.length;
  const column = (node) => 70 + step * (names.indexOf(node) + 0.5);
  const height = 46 + 24 * election.messages.length;
  const side = (at) => {
    if (at > whole - 80) return { x: whole, "text-anchor": "end" };
    return at < 150 ? { x: 96, "text-anchor": "start" } : { x: at, "text-anchor": "middle" };
  };
  const svg = shape("svg", { viewBox: `0 0 ${whole} ${height}`, role: "img", "aria-label": "messages of the election" }, parent);
  for (const name of names) {
    shape("text", { x: column(name), y: 14, "text-anchor": "middle" }, svg, name);
    shape("line", { x1: column(name), y1: 20, x2: column(name), y2: height, stroke: "var(--line)" }, svg);
  }
  election.messages.forEach((message, index) => {
    const y = 40 + 24 * index;
    const [from, to] = [column(message.from), column(message.to)];
    const away = from < to ? -7 : 7;
    const stroke = message.granted ? "var(--text)" : "var(--soft)";
    const dashes = message.granted ? "none" : "4 3";
    shape("text", { x: 0, y: y + 4, class: "soft" }, svg, seconds(message.at));
    if (from !== to) {
      shape("line", { x1: from, y1: y, x2: to, y2: y, stroke, "stroke-width": message.is_pre_vote ? 1 : 2, "stroke-dasharray": dashes }, svg);
      const head = message.is_pre_vote ? `l${away} -4 l${away} 4 l${-away} 4` : `l${away} -4 v8`;
      shape("path", { d: `M${to} ${y} ${head} z`, stroke, fill: message.is_pre_vote ? "var(--back)" : stroke }, svg);
    }
    shape("text", { ...side((from + to) / 2), y: y - 5, class: message.is_pre_vote ? "soft" : "" }, svg, message.text);
  });
}

function writeElections() {
  const parent = byId("elections");
  if (!run.elections.length) element("p", "No leader was elected during the run.", parent);
  for (const election of run.elections) {
    const figure = element("figure", "", parent);
    const [title, ...lines] = election.lines;
    element("h3", `${seconds(election.won)}: ${title}`, figure);
    for (const line of lines) element("p", line, figure);
    goTo(figure, "Show on the time axis", election.began);
    if (!election.messages.length) continue;
    const details = element("details", "", figure);
    details.open = election.messages.length <= OPEN_MESSAGES_MAX;
    element("summary", `Requests and votes of the last ${milliseconds(election.won - election.began)}`, details);
    diagram(election, details);
  }
  fold(parent, run.elections.map(({ began, won }) => Math.max(won - began, longestGap(began, won))), "after the longest interruptions");
}
