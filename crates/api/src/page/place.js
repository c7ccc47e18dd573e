// What the page of the keys shows. It is in the address, so that links and the back button work.

import { fromUrl, toUrl } from "./bytes.js";

/** The `prefix`, the key `after` which the list begins, and the open `key`. All are bytes. */
export function place() {
    const pairs = location.hash.slice(1).split("&").map((pair) => pair.split("="));
    const part = (name) => fromUrl(pairs.find(([it]) => it === name)?.[1] ?? "");
    return { prefix: part("prefix"), after: part("after"), key: part("key") };
}

/** The link to the current place with these `changes`. */
export function linkTo(changes) {
    const parts = Object.entries({ ...place(), ...changes }).filter(([, bytes]) => bytes !== "");
    return `#${parts.map(([name, bytes]) => `${name}=${toUrl(bytes)}`).join("&")}`;
}
