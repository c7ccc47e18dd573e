// Small helpers to build the page. Text is always set as text, never as HTML.

/** How long a message stays. */
const NOTICE_MS = 7000;

/** The element of the page with this id. */
export function byId(id) {
    return document.getElementById(id);
}

/**
 * An element with a class and content. Strings among `children` become text; null and undefined
 * are left out.
 */
export function element(name, className, ...children) {
    const made = document.createElement(name);
    if (className) made.className = className;
    made.append(...children.filter((child) => child !== null && child !== undefined));
    return made;
}

/** An SVG element with attributes. */
export function svg(name, attributes = {}) {
    const made = document.createElementNS("http://www.w3.org/2000/svg", name);
    for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
    return made;
}

/** A button that does `act`. */
export function button(className, text, act) {
    const made = element("button", className, text);
    made.type = "button";
    made.addEventListener("click", act);
    return made;
}

/** Sets the text of `node` if it is another one, so that a screen reader hears changes only. */
export function setText(node, text) {
    if (node.textContent !== text) node.textContent = text;
}

/** Sets the text of `node`, with what stands between backticks as code. */
export function setProse(node, text) {
    if (node.dataset.text === text) return;
    node.dataset.text = text;
    const parts = text.split("`");
    node.replaceChildren(...parts.map((part, at) => (at % 2 ? element("code", "", part) : part)));
}

/**
 * Makes the children of `parent` match `items`. An element is kept as long as its item is there, so
 * focus, selection and hover stay where they are.
 *
 * `make(item)` returns a new element, and `update(element, item)` writes what can change.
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
 * Puts `buttons` into `parent`, unless it has the same ones. If one of the old ones has the focus,
 * the first new one gets it.
 */
export function replace(parent, buttons) {
    const keys = (list) => [...list].map((it) => `${it.dataset.key} ${it.textContent}`).join();
    if (keys(parent.children) === keys(buttons)) return;
    const hadFocus = parent.contains(document.activeElement);
    parent.replaceChildren(...buttons);
    if (hadFocus) buttons[0]?.focus({ preventScroll: true });
}

let fading = 0;

/** Shows a message for a moment; screen readers read it. */
export function notify(text) {
    setText(byId("notice"), text);
    clearTimeout(fading);
    fading = setTimeout(() => setText(byId("notice"), ""), NOTICE_MS);
}

/**
 * `text` with invisible characters written out, as JSON would. They could hide a part of a value or
 * turn the direction of what follows. Joiners stay, because emoji and some scripts need them.
 */
export function visible(text) {
    return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (letter) => {
        if (letter === "\u200c" || letter === "\u200d") return letter;
        const code = letter.codePointAt(0).toString(16);
        return code.length > 4 ? `\\u{${code}}` : `\\u${code.padStart(4, "0")}`;
    });
}
