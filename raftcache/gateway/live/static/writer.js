/* Sends the writes of "Prove the claim" and reads them back. */

import { Ledger } from "./ledger.js";
import { ask, Failure, sleep } from "./requests.js";

const GAP_MS = 50;
const RETRY_MS = 200;
const READ_MS = 1000; // so a key is read several times before it is written again
const OVERLAP_MS = 75; // nodes notice a cut link at different times, up to 50 ms apart
const OVERLAPS = 2; // a browser has only six connections to the gateway
const UNAVAILABLE = [503, 504];
const QUIET_MS = 250; // before a single write, so that the nodes have reported all earlier ones

export class Writer {
  /* `onChange` is called after every request. */
  constructor(access, onChange) {
    this.access = access;
    this.onChange = onChange;
    this.ledger = new Ledger();
    this.isOn = false;
    this.isRunning = false;
    this.session = null;
    this.single = null;
    this.problem = "";
    this.isClean = true;
    window.addEventListener("pagehide", () => this.leave());
  }

  switch(isOn) {
    if (isOn && !this.isRunning) this.ledger = new Ledger();
    this.isOn = isOn;
    this.run();
  }

  /* Sends one write. Returns what the gateway tells about it; null if it has failed. */
  writeOne() {
    return new Promise((resolve) => {
      this.single = resolve;
      this.run();
    });
  }

  async run() {
    if (this.isRunning) return;
    this.isRunning = true;
    while (this.isOn || this.single || this.session) await (this.isOn || this.single ? this.step() : this.finish());
    this.ledger.endPause(performance.now());
    this.isRunning = false;
    this.onChange();
  }

  async step() {
    const single = this.single;
    this.single = null;
    let written = null;
    const began = performance.now();
    await this.attempt(async () => {
      this.ledger.wait(began);
      if (this.session && (this.problem || Date.now() - this.ledger.renewed_ms >= READ_MS)) await this.writeDuring(this.read());
      if (!this.session) await this.open();
      if (single) await this.keepQuiet();
      written = await this.writeDuring(this.account(this.write()));
    });
    single?.(written);
    await sleep(written ? GAP_MS : RETRY_MS);
  }

  /* Returns the result of a request. While that waits, a few more writes are sent, as other clients would do. So a
     leader that was just cut off gets some. They are accounted afterwards, because a read need not see them. */
  async writeDuring(request) {
    const writes = [];
    const timer = setInterval(() => {
      if (this.isOn && writes.length < OVERLAPS) writes.push(this.write(writes.length + 1));
    }, OVERLAP_MS);
    try {
      return await request;
    } finally {
      clearInterval(timer);
      await Promise.allSettled(writes.map((write) => this.account(write)));
    }
  }

  async keepQuiet() {
    const began = performance.now();
    await sleep(QUIET_MS);
    this.ledger.waitingSince_ms += performance.now() - began;
  }

  /* Tries to read the last writes back, and then to delete the keys. Otherwise their session expires. */
  async finish() {
    this.ledger.endPause(performance.now());
    await this.attempt(() => this.read());
    if (this.problem) {
      await sleep(READ_MS);
      return;
    }
    this.isClean = !this.session || await this.send("close").then(() => true, () => false);
    this.session = null;
  }

  async attempt(requests) {
    try {
      await requests();
      this.problem = "";
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      this.problem = UNAVAILABLE.includes(error.status) ? "the cluster confirms no writes at present" : error.message;
    }
    this.onChange();
  }

  /* Leases are timed with the wall clock, which also runs while the computer sleeps. */
  async open() {
    const asked_ms = Date.now();
    this.session = await ask(this.access, "POST", "proof/open");
    this.number = 0;
    this.ledger.open(this.session, asked_ms);
  }

  /* Sends a write, and resolves to its outcome. */
  write(overlaps = 0) {
    const number = ++this.number;
    return this.send("write", { number, overlaps }).then((written) => ({ number, written }), (error) => ({ error }));
  }

  /* Enters the outcome of a write in the ledger. Returns the answer, or throws the failure. */
  async account(outcome) {
    const { number, written, error } = await outcome;
    if (error) {
      this.ledger[error.isUnknown ? "unknown" : "refused"] += 1;
      throw error;
    }
    this.ledger.acknowledge(number, written.mod_rev, performance.now());
    return written;
  }

  async read() {
    const asked_ms = Date.now();
    const read = await this.send("read");
    this.ledger.compare(read, asked_ms, Date.now());
    if (!read.is_open) this.session = null;
  }

  send(verb, fields = {}) {
    return ask(this.access, "POST", `proof/${verb}`, { body: { session: this.session.session, ...fields } });
  }

  /* Ends the session with a request that outlives the page. */
  leave() {
    if (!this.session) return;
    const headers = this.access.token ? { Authorization: `Bearer ${this.access.token}` } : {};
    const body = JSON.stringify({ session: this.session.session });
    fetch("api/v1/proof/close", { method: "POST", headers, body, keepalive: true }).catch(() => {});
    this.ledger.isClosed = true; // the browser may show this page again
    this.isOn = false;
  }
}
