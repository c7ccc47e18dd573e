// The navigation state of a page. It is stored in the URL's fragment, so that links and the back
// button work.

import { fromUrl, toUrl } from "./bytes.js";

/**
 * Returns the navigation state. Each part is in bytes, and is empty if it is not set.
 *
 * All pages have a `prefix`. The page of the keys has the key `after` which the list starts, the
 * open `key`, and the text to `search` for. The page of the events begins with the `last` so many
 * events. The page of the load can show one `caller`, and has an order to `sort` by.
 */
export function place() {
    const pairs = location.hash.slice(1).split("&").map((pair) => pair.split("="));
    const part = (name) => fromUrl(pairs.find(([it]) => it === name)?.[1] ?? "");
    const names = ["prefix", "after", "key", "search", "last", "caller", "sort"];
    return Object.fromEntries(names.map((name) => [name, part(name)]));
}

/** Returns a link to the current navigation state, with `changes` applied. */
export function linkTo(changes) {
    const parts = Object.entries({ ...place(), ...changes }).filter(([, bytes]) => bytes !== "");
    return `#${parts.map(([name, bytes]) => `${name}=${toUrl(bytes)}`).join("&")}`;
}
