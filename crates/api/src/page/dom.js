// Small helpers to build the page. Text is always set as text, never as HTML.

/** How long a message from `notify` stays visible. */
const NOTICE_MS = 7000;

/** Returns the element with this id. */
export function byId(id) {
    return document.getElementById(id);
}

/**
 * Creates an element with a class and content. Strings among `children` become text, and null and
 * undefined are skipped.
 */
export function element(name, className, ...children) {
    const made = document.createElement(name);
    if (className) made.className = className;
    made.append(...children.filter((child) => child !== null && child !== undefined));
    return made;
}

/** Creates an SVG element with attributes. */
export function svg(name, attributes = {}) {
    const made = document.createElementNS("http://www.w3.org/2000/svg", name);
    for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
    return made;
}

/** Creates a button that calls `act` when it is clicked. */
export function button(className, text, act) {
    const made = element("button", className, text);
    made.type = "button";
    made.addEventListener("click", act);
    return made;
}

/** Sets the text of `node` only if it differs, so that a screen reader announces only changes. */
export function setText(node, text) {
    if (node.textContent !== text) node.textContent = text;
}

/** Sets the text of `node`, and formats the parts between backticks as code. */
export function setProse(node, text) {
    if (node.dataset.text === text) return;
    node.dataset.text = text;
    const parts = text.split("`");
    node.replaceChildren(...parts.map((part, at) => (at % 2 ? element("code", "", part) : part)));
}

/**
 * Makes the children of `parent` match `items`. An element is reused as long as its item exists,
 * which preserves focus, selection and hover.
 *
 * `make(item)` returns a new element, and `update(element, item)` sets the parts that can change.
 */
export function keep(parent, items, keyOf, make, update) {
    const old = new Map([...parent.children].map((child) => [child.dataset.key, child]));
    let place = parent.firstElementChild;
    for (const item of items) {
        const key = String(keyOf(item));
        let child = old.get(key);
        old.delete(key);
        if (!child) {
            child = make(item);
            child.dataset.key = key;
        }
        update(child, item);
        if (child === place) {
            place = place.nextElementSibling;
        } else {
            parent.insertBefore(child, place);
        }
    }
    for (const child of old.values()) {
        const hadFocus = child.contains(document.activeElement);
        child.remove();
        if (hadFocus) parent.closest("[tabindex]")?.focus({ preventScroll: true });
    }
}

/**
 * Replaces the children of `parent` with `buttons`, unless it has the same buttons already. If an
 * old button has the focus, the first new button gets it.
 */
export function replace(parent, buttons) {
    const keys = (list) => [...list].map((it) => `${it.dataset.key} ${it.textContent}`).join();
    if (keys(parent.children) === keys(buttons)) return;
    const hadFocus = parent.contains(document.activeElement);
    parent.replaceChildren(...buttons);
    if (hadFocus) buttons[0]?.focus({ preventScroll: true });
}

let fading = 0;

/** Shows a message for a few seconds. Screen readers announce it. */
export function notify(text) {
    setText(byId("notice"), text);
    clearTimeout(fading);
    fading = setTimeout(() => setText(byId("notice"), ""), NOTICE_MS);
}

/**
 * Returns `text` with invisible characters escaped, as in JSON. They could hide a part of a value,
 * or reverse the direction of the following text. Joiners stay, because emoji and some scripts need
 * them.
 */
export function visible(text) {
    return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (letter) => {
        if (letter === "\u200c" || letter === "\u200d") return letter;
        const code = letter.codePointAt(0).toString(16);
        return code.length > 4 ? `\\u{${code}}` : `\\u${code.padStart(4, "0")}`;
    });
}
