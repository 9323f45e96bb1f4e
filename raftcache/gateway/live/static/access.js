/* The token that allows changes, and requests that use it. */

const NAME = "raftcache-token";
const COMMANDS = "api/v1/command";
const MAY_WRITE = "api/v1/browser/may-write";

export class Access {
  constructor() {
    this.token = sessionStorage.getItem(NAME);
    this.isReadOnly = false; // the gateway has answered, and allows no changes
    this.commands = null; // the names of the commands that the gateway offers, once it has told them
    this.reason = "Connecting to the gateway."; // why keys and jobs can't be changed; empty if they can
    this.commandReason = this.reason; // likewise for the cluster
    this.isUnanswered = false;
    this.listeners = [];
    this.takeFromAddress();
    window.addEventListener("hashchange", () => this.takeFromAddress() && this.check());
  }

  /* Takes the token out of the address, so that it does not stay in the history of the browser. */
  takeFromAddress() {
    const found = /^#token=([!-~]+)$/.exec(location.hash);
    if (!found) return false;
    history.replaceState(null, "", location.pathname + location.search);
    this.keep(found[1]);
    return true;
  }

  /* Uses a token from now on; null: none. */
  keep(token) {
    this.token = token;
    if (token === null) sessionStorage.removeItem(NAME);
    else sessionStorage.setItem(NAME, token);
  }

  /* Tells whether the gateway knows a token, with any role. */
  async knows(token) {
    if (!/^[!-~]+$/.test(token)) return false;
    const response = await this.request("GET", COMMANDS, undefined, undefined, { Authorization: `Bearer ${token}` });
    return response.status !== 401;
  }

  /* Asks the gateway what this page may change. */
  async check() {
    const token = this.token;
    this.isUnanswered = false;
    const found = await this.ask();
    if (token !== this.token) return;
    Object.assign(this, found);
    for (const listener of this.listeners) listener();
  }

  async ask() {
    const refused = (reason) => ({ isReadOnly: true, commands: null, reason, commandReason: reason });
    try {
      const response = await this.request("GET", COMMANDS);
      if (response.ok) return { ...refused(""), isReadOnly: false, commands: (await response.json()).commands };
      if (response.status === 401) return refused(`Read-only: ${this.token ? "the gateway does not accept the token. Enter another one" : "enter a token"} to make changes.`);
      const writing = await this.request("GET", MAY_WRITE);
      if (!writing.ok) return refused(`Read-only: ${await messageOf(writing)}`);
      return { ...refused(""), isReadOnly: false, commandReason: `Only keys and jobs can be changed: ${await messageOf(response)}` };
    } catch {
      return { ...refused("The gateway does not answer."), isReadOnly: false, isUnanswered: true };
    }
  }

  /* Tells whether the gateway offers a command. */
  offers(verb) {
    return this.commands === null || this.commands.includes(verb);
  }

  /* Sends a request with the token, if there is one. */
  request(method, path, body = undefined, signal = undefined, headers = {}) {
    const credential = this.token ? { Authorization: `Bearer ${this.token}` } : {};
    return fetch(path, { method, headers: { ...credential, ...headers }, body, signal, cache: "no-store" });
  }
}

/* Returns the message of an error response. */
export async function messageOf(response) {
  try {
    return (await response.json()).message;
  } catch {
    return `${response.status} ${response.statusText}`;
  }
}
