/* The token that allows changes, and requests that use it. */

const NAME = "raftcache-token";

/* Takes the token out of the address, so that it does not stay in the history of the browser. */
function takeToken() {
  const found = /^#token=([!-~]+)$/.exec(location.hash);
  if (found) {
    sessionStorage.setItem(NAME, found[1]);
    history.replaceState(null, "", location.pathname + location.search);
  }
  return sessionStorage.getItem(NAME);
}

export class Access {
  constructor() {
    this.token = takeToken();
    this.isAllowed = false;
    this.commands = null; // the names of those that the gateway offers, once it has told them
    this.reason = "";
    this.listeners = [];
  }

  /* Asks the gateway whether this page may change the cluster. */
  async check() {
    try {
      const response = await this.request("GET", "api/v1/command");
      const answer = await response.json();
      this.isAllowed = response.ok;
      this.commands = response.ok ? answer.commands : null;
      this.reason = response.ok ? "" : answer.message;
      if (response.status === 401) {
        this.reason = "Read-only. To control the cluster, open the address with a token that `bin/cluster up` prints.";
      }
    } catch {
      this.isAllowed = false;
      this.reason = "The gateway does not answer.";
    }
    for (const listener of this.listeners) listener();
  }

  /* Tells whether the gateway offers a command. */
  offers(verb) {
    return this.commands === null || this.commands.includes(verb);
  }

  /* Sends a request with the token, if there is one. */
  request(method, path, body = undefined, signal = undefined) {
    const headers = this.token ? { Authorization: `Bearer ${this.token}` } : {};
    return fetch(path, { method, headers, body, signal, cache: "no-store" });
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
