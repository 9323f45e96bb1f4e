/* Finds the messages of one write in the recording, and tells its way in four steps. */

import { milliseconds } from "./format.js";
import { insert, lastUntil } from "./search.js";

const STEP_SECONDS = 2.5;

const names = new Intl.ListFormat("en");
const lastIndex = ({ details }) => details[0] + details[1];

/* Returns the arguments for a replay, and `progress` for `addStates`. `health` is the judgement of the cluster. */
export function storyOf(written, messages, { nodes, quorum, joint }) {
  const voters = nodes.filter((node) => node.voter).map((node) => node.id);
  const { key, leader, term, sent_ms, answered_ms } = written;
  const later = messages.filter((message) => message.term === term && message.sent_ms >= sent_ms);
  const appends = later.filter((message) => message.type === "AppendEntries" && message.from === leader && !message.isHeartbeat);
  const during = appends.filter((message) => message.sent_ms <= answered_ms);
  const indexes = new Set(during.map(lastIndex));
  const index = Math.min(...indexes);
  const sent = firstOfEach(appends.filter((message) => message.details[0] < index && lastIndex(message) >= index), "to");
  const stored = firstOfEach(later.filter((message) =>
    message.type === "AppendEntriesResponse" && message.to === leader && message.details[0] && message.details[1] >= index), "from");
  const confirmed = stored
    .filter((message) => voters.includes(message.from) && (message.received_ms ?? Infinity) <= answered_ms)
    .sort((a, b) => a.received_ms - b.received_ms);

  // Replies do not name their entry, so it is known only if the leader has sent no other meanwhile.
  const isCertain = indexes.size === 1 && during.every((message) => message.details[1] === 1);
  const entry = isCertain ? `entry ${index}` : "the entry";
  const isCounted = quorum !== null && !joint; // while the voters change, two majorities are needed
  const majority = isCertain && isCounted && confirmed.length >= quorum - 1 ? confirmed.slice(0, quorum - 1) : null;
  const took = answered_ms - sent_ms;
  const appended_ms = during[0]?.sent_ms ?? sent_ms + took / 3;
  const committed_ms = majority?.at(-1)?.received_ms ?? (appended_ms + answered_ms) / 2;
  const who = majority && quorum <= 4 ? ` (${names.format([leader, ...majority.map((message) => message.from)])})` : "";
  const steps = [
    [sent_ms, `To the leader: the write of ${key} goes to ${leader}, which appends it to its log.`],
    [appended_ms, voters.length !== 1
      ? `To the followers' logs: ${leader} sends ${entry} to the followers. Each stores it, and confirms that.${isCertain ? "" : " With other traffic, the messages of this write can't be singled out."}`
      : `To the followers' logs: no other node votes, so ${leader} only waits for its own log.`],
    [committed_ms, `Committed: a majority${isCounted ? `, ${quorum} of ${voters.length}${who},` : ""} has stored ${entry}. Every future leader will have it.`],
    [answered_ms, `Answered: ${leader} has applied the write, and acknowledges it after ${milliseconds(took)}.`],
  ];
  const captions = steps.map(([t_ms, text], n) => ({ t_ms, text: `${n + 1} of 4. ${text}` }));
  // Each caption gets the same time. Otherwise the messages would pass quickly, and the disk take the rest.
  const decisive = majority?.at(-1);
  const inner = decisive ? [sent.find((message) => message.to === decisive.from)?.received_ms, decisive.sent_ms] : [];
  captions.splice(2, 0, ...inner.filter((t) => t > appended_ms && t < committed_ms).map((t_ms) => ({ ...captions[1], t_ms })));
  const own = new Set([...sent, ...stored].map(idOf));
  return {
    from_ms: sent_ms,
    to_ms: answered_ms + took / 4,
    seconds: STEP_SECONDS * captions.length,
    captions,
    only: isCertain ? (message) => own.has(idOf(message)) : null,
    progress: isCertain ? [
      { t_ms: appended_ms, id: leader },
      ...stored.map((message) => ({ t_ms: message.sent_ms, id: message.from })),
      ...stored.filter((message) => message.received_ms !== null).map((message) => ({ t_ms: message.received_ms, id: leader, confirmed: message.from })),
      { t_ms: committed_ms, id: leader, isCommitted: true },
    ].map((step) => ({ ...step, index, term })) : [],
  };
}

/* Adds the states that the messages of a write prove. Nodes report their logs only ten times per
   second, which is too seldom to show where the entry is. */
export function addStates(recording, progress) {
  for (const { t_ms, id, index, term, confirmed, isCommitted } of progress.toSorted((a, b) => a.t_ms - b.t_ms)) {
    const { states } = recording.node(id);
    const state = lastUntil(states, t_ms);
    if (!state || ![index - 1, index].includes(state.last_index)) continue;
    const log = state.last_index < index ? [...state.log, [index, term, "commands"]] : state.log;
    const match = confirmed ? { ...state.match, [confirmed]: index } : state.match;
    insert(states, { ...state, t_ms, log, match, last_index: index, commit: isCommitted ? index : state.commit });
  }
}

const idOf = ({ from, to, sent_ms }) => `${from} ${to} ${sent_ms}`;

/* Returns the first message for each value of a field. */
function firstOfEach(messages, field) {
  return [...new Map(messages.toReversed().map((message) => [message[field], message])).values()];
}
