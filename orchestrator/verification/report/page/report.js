/* The head of the page, the legend, the list of faults, and the explanations of terms. */

/* Each is explained once, below the first part of the page that uses it. */
const TERMS = [
  [/acknowledged/i, "Acknowledged", "the client was told that its write succeeded."],
  [/lineariz/i, "Linearizable", "the answers are those of a single copy of the data on which each operation takes effect at one moment between its request and its answer. So no read returns an outdated value."],
  [/refused writes/, "Refused", "the client was told that its write had no effect, for example because a disk was full. Writes whose condition did not hold are not counted."],
  [/unknown outcome|outcome unknown/i, "Unknown outcome", "the client got no definite answer. Such a write took effect once or never; both are correct."],
  [/\bterm \d/, "Term", "a numbered period with at most one leader. Each election begins a new one."],
  [/\brevision/, "Revision", "the number of a change of the data. It only rises."],
  [/virtual time/, "Virtual time", "the clock of the simulator, which runs the code of the nodes on simulated disks and links."],
  [/election timeout/, "Election timeout", "how long a node waits without hearing from a leader before it stands for election."],
  [/pre-vote/, "Pre-vote", "a node first asks whether it could win, so that it does not disturb a working leader."],
];

/* The name of a colour, what it stands for, and whether the run has that. */
function legend() {
  const looks = new Set(run.roles.map((span) => lookOf(span).name));
  const { outcome, point } = run.operations;
  const ofNodes = [
    ["leader", "leader"], ["follower", run.roles.some((span) => span.role === "learner") ? "follower, or learner: a new node that catches up before it votes" : "follower"], ["candidate", "candidate: asks for pre-votes or votes"],
    ["cut-off", "cut off: can't reach a majority, so it can commit nothing"],
    ["paused", "paused: the process is suspended"], ["down", "down: no process runs"],
    ["starting", "starting"], ["unknown", "unknown: nothing was heard of the node"],
  ].filter(([name]) => looks.has(name));
  const ofClients = [
    ["read", "read", outcome.length], ["write", "write", outcome.length],
    ["failed", "without effect: refused, or its condition did not hold", outcome.includes(1)],
    ["unanswered", "unknown outcome: no definite answer", outcome.includes(2)],
    ["point", "the earliest moment at which the operation can have taken effect", point.some((at) => at >= 0)],
    ["blamed", "answers that contradict each other", run.blamed.length],
  ].filter(([, , has]) => has);
  const ofRun = [
    ["fault", "injected fault", run.faults.some((fault) => !fault.is_harmless)],
    ["step", "step that is no fault", run.faults.some((fault) => fault.is_harmless)],
    ["wait", "the step waited for the cluster", run.faults.some((fault) => fault.waited)],
    ["gap", "no write was acknowledged", run.gaps.length],
    ["unrecorded", "not recorded: the load continued during a long wait", run.unrecorded.length],
  ];
  return { run: ofRun.filter(([, , has]) => has), nodes: ofNodes, clients: ofClients };
}

function writeLegend() {
  for (const [group, items] of Object.entries(legend())) {
    if (!items.length) continue;
    element("dt", group, byId("legend"));
    const line = element("dd", "", byId("legend"));
    for (const [name, text] of items) {
      const item = element("span", "", line);
      element("i", "", item).className = `swatch ${name}`;
      item.append(text);
    }
  }
}

function writeHead() {
  byId("title").textContent = run.title;
  byId("summary").textContent = run.summary;
  byId("about").textContent = run.about;
  byId("verdict").textContent = run.verdict.sentence;
  byId("verdict").className = run.verdict.state;
  for (const text of run.verdict.violations) element("li", text, byId("violations"));
  for (const [name, value] of run.facts) {
    const pair = element("div", "", byId("facts"));
    element("dt", name, pair);
    element("dd", value, pair);
  }
  for (const expectation of run.expectations) {
    const row = element("tr", "", byId("expectations"));
    row.className = expectation.met ? "met" : "missed";
    for (const text of [expectation.name, expectation.limit, expectation.measured, row.className]) element("td", text, row);
    if (expectation.output) element("pre", expectation.output, row.firstChild);
  }
  byId("expectations").hidden = !run.expectations.length;
  byId("output").textContent = run.output;
  byId("program").hidden = !run.output;
  canvas.setAttribute("aria-label", `${run.summary} The lists below have all faults and elections.`);
}

function writeFaults() {
  byId("no-faults").hidden = run.faults.some((fault) => !fault.is_harmless);
  if (run.faults.some((fault) => fault.is_harmless)) byId("faults-title").append(" and other steps");
  for (const text of run.skipped) element("li", text, byId("skipped"));
  for (const fault of run.faults) {
    const item = element("li", "", byId("faults"));
    item.value = byId("faults").children.length;
    goTo(item, seconds(fault.from), fault.from, 200, Math.max(600, fault.to - fault.from + 600));
    item.append(` ${fault.text}${fault.to > fault.from ? `, for ${milliseconds(fault.to - fault.from)}` : ""}${aroundMark(fault)}`);
    if (fault.caption) element("q", fault.caption, element("p", "", item));
    for (const { at, text } of fault.course) element("p", `${seconds(at)}: ${text}`, item);
  }
  const severityOf = ({ from, to, is_harmless }) => (is_harmless ? -1 : run.gaps.length ? longestGap(from, to) : to - from);
  fold(byId("faults"), run.faults.map(severityOf), run.gaps.length ? "with the longest times without a write" : "longest");
  fold(byId("skipped"), run.skipped.map(() => 0), "earliest skipped steps");
}

function writeGaps() {
  byId("outages").hidden = !run.gaps.length;
  for (const gap of run.gaps) {
    const item = element("li", "", byId("gaps"));
    goTo(item, seconds(gap.from), gap.from, 200, gap.to - gap.from + 600);
    item.append(` for ${milliseconds(gap.to - gap.from)}: ${gap.cause || "no fault was near"}`);
  }
  fold(byId("gaps"), run.gaps.map((gap) => gap.to - gap.from), "longest");
}

function writeRepairs() {
  byId("repaired").hidden = !run.repairs.length;
  for (const { at, text } of run.repairs) {
    const item = element("li", "", byId("repairs"));
    goTo(item, seconds(at), at);
    item.append(` ${text}`);
  }
  fold(byId("repairs"), run.repairs.map(() => 0), "earliest");
}

function writeTerms() {
  let open = TERMS;
  for (const place of document.querySelectorAll(".terms")) {
    const text = place.parentElement.hidden ? "" : place.parentElement.innerText;
    const used = open.filter(([pattern]) => pattern.test(text));
    open = open.filter((term) => !used.includes(term));
    for (const [, name, meaning] of used) {
      const line = element("p", "", place);
      element("dfn", name, line);
      line.append(`: ${meaning}`);
    }
  }
}

writeHead();
writeSteps();
writeLegend();
writeFaults();
writeGaps();
writeRepairs();
writeElections();
writeTerms();
startChart();
