// The top of the pages that a client node serves: the links to other views, and whether the page is
// up to date.

import { byId, setText, visible } from "./dom.js";
import { say } from "./words.js";

/** Offers the views of the whole cluster, unless the caller is limited to the prefixes `roots`. */
export function showViews(roots) {
    for (const link of document.querySelectorAll("[data-unlimited]")) link.hidden = roots.length > 0;
}

/**
 * Shows whether the page is up to date. `error` is the reason why it is not, or null. `sentence`
 * names the text that reports the error.
 */
export function showConnection(error, sentence) {
    byId("connection").className = error ? "" : "is-live";
    setText(byId("connection"), say(error ? "keys_old" : "live"));
    byId("lost").hidden = !error;
    document.body.classList.toggle("is-old", error !== null);
    if (error) setText(byId("lost-detail"), say(sentence, { reason: reasonText(error) }));
}

/** Returns why a request has failed, for use in a sentence. */
export function reasonText(error) {
    return visible(error.message || say("no_answer"));
}
