// Reads the sizes of the keys and folders below a prefix.
//
// The node visits each key with the prefix to compute them. So the sizes are read in the background,
// only after the store has changed, and less often the more keys there are.

import { field, toUrl } from "./bytes.js";
import { get } from "./source.js";

/** Sizes are known for this many of the largest keys and folders below the prefix. */
const LARGEST_MAX = 1000;

/** The shortest pause between two reads, and the pause after a failure. */
const PAUSE_MS_MIN = 4000;
const RETRY_MS = 30_000;

/** On average, the page makes the node visit at most this many keys per millisecond. */
const KEYS_PER_MS_MAX = 10;

/** The current `prefix`, its `sizes` and their `revision`, and when the next read is due. */
let current = null;

/**
 * Returns the last known sizes below `prefix`, or null: the `count` and `bytes` of all keys, and a
 * map `byName` with the same for the largest keys and folders.
 */
export function known(prefix) {
    return current?.prefix === prefix ? current.sizes : null;
}

/**
 * Reads the sizes below `prefix` if a read is due, and then calls `show`. `revision` is the current
 * revision of the store.
 */
export async function refresh(prefix, revision, show) {
    if (current?.prefix !== prefix) current = { prefix, sizes: null, revision: null, dueAt: 0 };
    const mine = current;
    if (mine.revision === revision || performance.now() < mine.dueAt) return;
    mine.dueAt = Infinity;
    const path = `../store/usage?limit=${LARGEST_MAX}&prefix=${toUrl(prefix)}`;
    const usage = await get(path).catch(() => null);
    const pause = usage ? Math.max(usage.count / KEYS_PER_MS_MAX, PAUSE_MS_MIN) : RETRY_MS;
    mine.dueAt = performance.now() + pause;
    mine.revision = usage?.revision ?? null;
    const byName = new Map(usage?.largest.map((share) => [field(share, "name"), share]));
    mine.sizes = usage && { count: usage.count, bytes: usage.bytes, byName };
    show();
}

/** Makes the next read due at once. Call this after the user has changed a key. */
export function expire() {
    if (current) current.dueAt = 0;
}
