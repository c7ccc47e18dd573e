// Searches the keys below a prefix for a part of their name.
//
// The store has no index for this, so the page reads the names and compares them itself. One search
// reads a limited number of names, and says where the next search can continue.

import { field, toText, toUrl } from "./bytes.js";
import { get } from "./source.js";

/** How many names one request reads, and the maximum number of requests of one search. */
const PAGE_KEYS = 5000;
const PAGES_MAX = 10;

/** The newest search: its `id`, the promise of its `result`, and the controller that `stop`s it. */
let current = null;

/**
 * Returns up to `limit` keys below `prefix` and after the key `after` whose names contain `search`,
 * in upper or lower case. The result is like a response of `GET /keys`. It also has the number of
 * names that were `searched`, and the `last` of these names.
 *
 * Repeating a search returns the earlier result, until `forget` is called.
 */
export async function find({ prefix, after, search }, limit) {
    const id = JSON.stringify([prefix, after, search]);
    if (current?.id !== id) {
        forget();
        const stop = new AbortController();
        current = { id, stop, result: scan({ prefix, after, search }, limit, stop.signal) };
    }
    const mine = current;
    try {
        return await mine.result;
    } catch (error) {
        if (current === mine) forget();
        throw error;
    }
}

/** Stops the current search, and forgets its result. */
export function forget() {
    current?.stop.abort();
    current = null;
}

async function scan({ prefix, after, search }, limit, signal) {
    const part = toText(search).toLowerCase();
    const result = { keys: [], searched: 0, last: after, has_more: true };
    for (let pages = 0; pages < PAGES_MAX && result.has_more; pages++) {
        const range = `prefix=${toUrl(prefix)}&after=${toUrl(result.last)}`;
        const page = await get(`../keys?values=false&limit=${PAGE_KEYS}&${range}`, { signal });
        for (const entry of page.keys) {
            if (result.keys.length === limit) {
                return { ...result, last: field(result.keys.at(-1), "key") };
            }
            const name = entry.key ?? toText(field(entry, "key"));
            if (name.toLowerCase().includes(part)) result.keys.push(entry);
            result.searched += 1;
        }
        if (page.keys.length > 0) result.last = field(page.keys.at(-1), "key");
        result.has_more = page.has_more;
    }
    return result;
}
