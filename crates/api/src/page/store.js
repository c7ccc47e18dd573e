// The calls that read and write one key. They pass the key in a query or a body, because a browser
// would remove `..` from a path.

import { field, toUrl, utf8 } from "./bytes.js";
import { get, post, reasonOf } from "./source.js";

/** Returns the `version` of the key `name` (null if absent), and the store's `revision`. */
export async function readKey(name) {
    const { keys, revision } = await get(`../keys?limit=1&prefix=${toUrl(name)}`);
    return { version: keys.find((it) => field(it, "key") === name) ?? null, revision };
}

/** Fetches up to `limit` versions of the key `name` before a revision, newest first. */
export function readHistory(name, before, limit) {
    return get(`../store/history?key=${toUrl(name)}&before=${before}&limit=${limit}`);
}

/**
 * Returns the JSON of a transaction that sets the key `name` to `value`, or deletes the key if
 * `value` is null. The transaction applies only if the key is still at the version `base`, or still
 * absent if `base` is null. The key keeps its lease.
 */
export function transaction(name, base, value) {
    const key = `"key_base64":"${btoa(name)}"`;
    const condition = base ? `"revision":${base.revision}` : `"exists":false`;
    // The JSON is built by hand, because `JSON.stringify` would round the lease id.
    const lease = base?.lease ? `,"lease":${base.lease}` : "";
    const action = value === null ? `"delete":{${key}}` : `"put":{${key},${valueField(value)}${lease}}`;
    return `{"if":[{${key},${condition}}],"then":[{${action}}]}`;
}

/**
 * Sends a transaction. The `outcome` is "applied" with its `revision`, "conflict" if the condition
 * did not hold, "refused" with a `reason`, or "unknown". It is "forgotten" if the transaction ran but
 * the node no longer knows whether the condition held.
 */
export async function write(json, idempotencyKey) {
    const { status, body } = await post("../txn", json, { "Idempotency-Key": idempotencyKey });
    if (body.ok) return { outcome: body.succeeded ? "applied" : "conflict", revision: body.revision };
    if (status === 410) return { outcome: "forgotten" };
    // A 5xx status from a proxy does not show what the node did, so the outcome is unknown.
    const isUnavailable = body.ok === false && (status === 503 || status === 507);
    const isRefused = isUnavailable || (status >= 400 && status < 500);
    if (!isRefused || body.outcome === "unknown") return { outcome: "unknown" };
    return { outcome: "refused", reason: reasonOf(status, body) };
}

/**
 * Returns `value` as a JSON field, in text or base64. The shorter form wins, because requests have
 * a size limit.
 */
function valueField(value) {
    const text = utf8(value);
    const json = JSON.stringify(text);
    const isShorter = text !== null && json.length - text.length <= 2 + value.length / 3;
    return isShorter ? `"value":${json}` : `"value_base64":"${btoa(value)}"`;
}
