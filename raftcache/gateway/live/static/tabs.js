/* The tabs of the page. The address names the one that is shown, so that it survives a reload. */

import { byId, set } from "./dom.js";

export class Tabs {
  constructor(onChange) {
    this.buttons = new Map([...byId("tabs").children].map((button) => [button.getAttribute("aria-controls"), button]));
    this.names = [...this.buttons.keys()];
    this.name = null;
    this.onChange = () => {};
    this.show(this.inAddress() ?? this.names[0]);
    this.onChange = onChange;
    for (const [name, button] of this.buttons) button.addEventListener("click", () => this.show(name));
    byId("tabs").addEventListener("keydown", (event) => this.onKey(event));
    window.addEventListener("hashchange", () => this.show(this.inAddress() ?? this.name));
  }

  inAddress() {
    return this.names.find((name) => location.hash === `#/${name}`);
  }

  show(name) {
    if (name === this.name) return;
    if (this.name !== null) history.replaceState(null, "", `#/${name}`);
    this.name = name;
    for (const [other, button] of this.buttons) {
      set(button, { "aria-selected": String(other === name), tabindex: other === name ? 0 : -1 });
      byId(other).hidden = other !== name;
    }
    this.onChange();
  }

  onKey(event) {
    const now = this.names.indexOf(this.name);
    const next = { ArrowLeft: now - 1, ArrowRight: now + 1, Home: 0, End: -1 }[event.key];
    if (next === undefined) return;
    event.preventDefault();
    this.show(this.names.at(next % this.names.length));
    this.buttons.get(this.name).focus();
  }
}
