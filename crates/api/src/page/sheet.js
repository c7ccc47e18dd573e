// The side panel ("sheet") that shows the details of one node or one slot.

import { byId, element, keep, replace, setText } from "./dom.js";

const sheet = byId("sheet");
let render = null;

byId("sheet-close").addEventListener("click", () => sheet.close());
// A click beside the sheet closes it, too.
sheet.addEventListener("click", (event) => {
    if (event.target === sheet) sheet.close();
});
sheet.addEventListener("close", () => {
    render = null;
});

/**
 * Opens the sheet. `describe()` returns its current content: `title`, `facts` (rows of a label and
 * a text or element), `story` (a title, and rows of a time and a text) and `actions` (buttons).
 * Each `refresh` calls `describe` again.
 */
export function open(describe) {
    render = describe;
    byId("sheet-actions").replaceChildren();
    refresh();
    sheet.showModal();
}

/** Closes the sheet. */
export function close() {
    sheet.close();
}

/** Updates the content of the sheet, if it is open. */
export function refresh() {
    if (!render) return;
    const { title, facts, story, actions } = render();
    setText(byId("sheet-title"), title);
    const rows = facts.filter(([, value]) => value !== null && value !== undefined);
    keep(byId("sheet-facts"), rows, ([label]) => label, makeFact, updateFact);
    setText(byId("sheet-story-title"), story.title);
    const events = story.rows.map((row, at) => [at, ...row]);
    keep(byId("sheet-story"), events, ([at]) => at, makeEvent, updateEvent);
    replace(byId("sheet-actions"), actions);
}

function makeFact([label]) {
    return element("div", "fact", element("dt", "", label), element("dd", ""));
}

function updateFact(row, [, value]) {
    const place = row.lastElementChild;
    if (value instanceof Node) {
        if (place.textContent !== value.textContent) place.replaceChildren(value);
    } else {
        setText(place, String(value));
    }
}

function makeEvent() {
    return element("li", "", element("span", "when"), element("span", "what"));
}

function updateEvent(row, [, when, what]) {
    setText(row.firstElementChild, when);
    setText(row.lastElementChild, what);
}
