/* The banner that follows `chaos play`: the caption, the present and the next step, and the verdict. */

import { byId, set, write } from "./dom.js";

const FONT_PX_MIN = 14;
/* The tone and the headline of each way in which a play can end. */
const ENDS = {
  ok: ["good", "Passed"],
  unchecked: [null, "Done"],
  violated: ["bad", "Failed"],
  unknown: ["warn", "Undecided"],
  interrupted: ["warn", "No verdict"],
  killed: ["bad", "The play was killed"],
};

const idOf = ({ process }) => `${process?.pid} ${process?.created}`;

export class ScenarioBanner {
  constructor(page) {
    Object.assign(this, { page, play: null, closedId: null, drawn: "" });
    byId("scenario-close").addEventListener("click", () => {
      this.closedId = idOf(this.play);
      page.changed();
    });
  }

  get isShown() {
    return !byId("scenario").hidden;
  }

  /* While the gateway is down, the last known step stays, and is marked as such. */
  draw(t) {
    const { page } = this;
    const play = (this.play = page.recording.playAt(t, !page.isPast));
    const isHidden = !play || idOf(play) === this.closedId;
    if (byId("scenario").hidden !== isHidden) {
      byId("scenario").hidden = isHidden;
      page.changed(); // the panels have other sizes
    }
    const isStale = !page.isPast && Boolean(page.outage);
    const state = JSON.stringify([play, isStale, innerWidth, innerHeight]);
    if (isHidden || state === this.drawn) return;
    this.drawn = state;
    drawPlay(play, isStale);
  }
}

function drawPlay(play, isStale) {
  const hasLoad = Boolean(play.prefix);
  const end = play.verdict === "ok" && !hasLoad ? "unchecked" : play.verdict || play.phase;
  const [tone, headline] = ENDS[end] ?? [isStale ? "idle" : null, ""];
  set(byId("scenario"), { class: tone, "data-phase": play.phase, "data-number": play.number });
  byId("scenario").toggleAttribute("data-mentions-logs", !headline && /\blogs?\b/i.test(play.caption));
  writeLine("scenario-name", play.name);
  write(byId("scenario-count"), play.number ? `step ${play.number} of ${play.steps}` : "");
  set(byId("scenario-progress"), { max: play.steps || 1, value: play.number });
  write(byId("scenario-note"), headline ? "" : noteOf(play, isStale));
  write(byId("scenario-result"), headline && `${headline}.`);
  write(byId("scenario-caption"), headline ? afterHeadline(play.sentence) : play.caption || play.step || "The scenario begins.");
  writeLine("scenario-step", play.step || "no step yet");
  writeLine("scenario-next", play.next_step || "the verdict");
  byId("scenario-steps").hidden = Boolean(headline);
  shrinkToFit(byId("scenario-text"));
}

/* The headline replaces the word with which the terminal begins the verdict. */
function afterHeadline(sentence) {
  return sentence.replace(/^[A-Z]+: (.)/, (_, first) => first.toUpperCase()).replaceAll("`", '"');
}

function noteOf({ phase, waits_for_enter }, isStale) {
  if (isStale) return "not up to date";
  if (phase === "checking") return "checking";
  return waits_for_enter ? "waits for Enter" : "";
}

function writeLine(id, text) {
  write(set(byId(id), { title: text }), text);
}

/* The banner keeps its height, so a long text gets smaller type. What still does not fit can be scrolled. */
function shrinkToFit(box) {
  box.style.fontSize = "";
  let size = Math.floor(parseFloat(getComputedStyle(box).fontSize));
  while (box.scrollHeight > box.clientHeight && size > FONT_PX_MIN) box.style.fontSize = `${--size}px`;
}
