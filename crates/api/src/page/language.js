// Sets up the language buttons, and translates the static texts of a page.

import { byId, setText } from "./dom.js";
import { say, speak, tag } from "./words.js";

/** Translates the static texts and calls `show`, now and whenever the user picks a language. */
export function offerLanguages(show) {
    for (const choice of document.querySelectorAll("[data-language]")) {
        choice.addEventListener("click", () => {
            speak(choice.dataset.language);
            translate();
            show();
        });
    }
    translate();
    show();
}

function translate() {
    document.documentElement.lang = tag();
    for (const node of document.querySelectorAll("[data-say]")) setText(node, say(node.dataset.say));
    for (const node of document.querySelectorAll("[data-hint]")) {
        node.placeholder = say(node.dataset.hint);
    }
    byId("languages").setAttribute("aria-label", say("language"));
    for (const choice of document.querySelectorAll("[data-language]")) {
        choice.setAttribute("aria-pressed", String(tag().startsWith(choice.dataset.language)));
    }
}
