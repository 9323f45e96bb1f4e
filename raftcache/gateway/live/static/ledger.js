/* The account of the writes of "Prove the claim".

   Write number n stores n in key n modulo the number of keys. It is lost if it was acknowledged,
   and its key is later read with a lower number or not at all. */

const CLOCK_MARGIN = 0.9;

export class Ledger {
  constructor() {
    this.acknowledged = 0;
    this.lost = 0;
    this.unknown = 0;
    this.refused = 0;
    this.unread = 0; // acknowledged since the keys were last read
    this.unverified = 0; // their session expired before they were read
    this.longestPause_ms = null;
    this.waitingSince_ms = null;
  }

  /* Begins with a new session, which was requested at this time. */
  open(session, asked_ms) {
    this.session = session;
    this.unverified += this.unread;
    this.unread = 0;
    this.renewed_ms = asked_ms;
    this.lastRevision = 0;
    this.isClosed = false; // by the page itself
    this.numbers = Array.from({ length: session.keys }, () => []); // of each key, the writes that it must reflect
  }

  /* Notes that a write is due. The pause lasts until one is acknowledged. */
  wait(now_ms) {
    this.waitingSince_ms ??= now_ms;
  }

  /* Returns the longest pause, which may be one that has not ended. */
  pause(now_ms) {
    if (this.waitingSince_ms === null) return this.longestPause_ms;
    return Math.max(this.longestPause_ms ?? 0, now_ms - this.waitingSince_ms);
  }

  endPause(now_ms) {
    this.longestPause_ms = this.pause(now_ms);
    this.waitingSince_ms = null;
  }

  acknowledge(number, revision, now_ms) {
    this.endPause(now_ms);
    this.acknowledged += 1;
    this.unread += 1;
    this.lastRevision = revision;
    this.numbers[number % this.numbers.length].push(number);
  }

  /* Compares what was read with what was acknowledged. Each lost write counts once. */
  compare(read, asked_ms, answered_ms) {
    if (!read.is_open && (this.isClosed || this.mayHaveExpired(read, answered_ms))) {
      this.unverified += this.unread;
    } else {
      this.numbers.forEach((numbers, key) => {
        for (; numbers.at(-1) > read.numbers[key]; numbers.pop()) this.lost += 1;
      });
    }
    this.unread = 0;
    this.renewed_ms = asked_ms;
  }

  /* Tells whether the cluster was entitled to end the session, and with it to delete the keys. */
  mayHaveExpired(read, now_ms) {
    const { cluster_id, ttl_ms } = this.session;
    const isReplaced = cluster_id && read.cluster_id && cluster_id !== read.cluster_id;
    return !isReplaced && read.at_rev >= this.lastRevision && now_ms - this.renewed_ms >= ttl_ms * CLOCK_MARGIN;
  }
}
