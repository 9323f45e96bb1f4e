/* Mounts the parts of the page that work with the data of the cluster. */

import { DataBrowser } from "./data_browser.js";
import { byId } from "./dom.js";

export function mount(page) {
  const browser = new DataBrowser(byId("browser"), page.access, (prefix) => page.watch(prefix));
  page.onEvents((events) => browser.onEvents(events));
}
