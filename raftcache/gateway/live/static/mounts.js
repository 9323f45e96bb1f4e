/* The parts of the page that read and write keys. */

import { mountCacheLists } from "./cache_lists.js";
import { DataBrowser } from "./data_browser.js";
import { byId } from "./dom.js";
import { LockList } from "./lock_list.js";
import { Proof } from "./proof.js";
import { QueueLists } from "./queue_lists.js";

export function mount(page) {
  new DataBrowser(byId("browser"), page);
  new LockList(byId("lock-list"), page);
  mountCacheLists(byId("cache-lists"), page);
  new QueueLists(byId("queue-lists"), page);
  new Proof(byId("proof"), page);
}
