/* The dialogs: a question before something is lost, and the field for a token. */

import { byId, write } from "./dom.js";

/* Asks a question; resolves to whether the viewer has pressed the button named `action`. Without
   an action, it only tells something. `details` are elements that follow the text. */
export function confirm({ title, text, action = "", details = [] }) {
  const dialog = byId("confirm");
  write(byId("confirm-title"), title);
  write(byId("confirm-text"), text);
  byId("confirm-details").replaceChildren(...details);
  write(byId("confirm-no"), action ? "Cancel" : "Close").onclick = () => dialog.close();
  write(byId("confirm-yes"), action).onclick = () => dialog.close("yes");
  byId("confirm-yes").hidden = !action;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

/* Lets the viewer enter a token, or forget it. */
export function offerTokenDialog(access) {
  const [dialog, field, result] = ["token-dialog", "token", "token-result"].map(byId);
  const use = (token) => {
    access.keep(token);
    access.check();
    dialog.close();
  };
  byId("token-button").addEventListener("click", () => {
    write(result, "");
    byId("token-forget").hidden = !access.token;
    dialog.showModal();
  });
  dialog.addEventListener("close", () => (field.value = ""));
  byId("token-cancel").addEventListener("click", () => dialog.close());
  byId("token-forget").addEventListener("click", () => use(null));
  byId("token-form").addEventListener("submit", async (event) => {
    event.preventDefault();
    const token = field.value.trim().split("#token=").pop();
    try {
      if (await access.knows(token)) use(token);
      else write(result, "The gateway does not know this token.");
    } catch {
      write(result, "The gateway does not answer. Try again.");
    }
  });
}
