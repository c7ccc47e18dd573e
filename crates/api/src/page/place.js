// The navigation state of the page of the keys. It is stored in the URL's fragment, so that links
// and the back button work.

import { fromUrl, toUrl } from "./bytes.js";

/** Returns the `prefix`, the key `after` which the list starts, and the open `key`, as bytes. */
export function place() {
    const pairs = location.hash.slice(1).split("&").map((pair) => pair.split("="));
    const part = (name) => fromUrl(pairs.find(([it]) => it === name)?.[1] ?? "");
    return { prefix: part("prefix"), after: part("after"), key: part("key") };
}

/** Returns a link to the current navigation state, with `changes` applied. */
export function linkTo(changes) {
    const parts = Object.entries({ ...place(), ...changes }).filter(([, bytes]) => bytes !== "");
    return `#${parts.map(([name, bytes]) => `${name}=${toUrl(bytes)}`).join("&")}`;
}
