// The calls that read and write one key. They name it in a query or a body, because a browser would
// remove `..` from a path.

import { field, toUrl, utf8 } from "./bytes.js";
import { get, post, reasonOf } from "./source.js";

/** The `version` of the key `name`, null if it does not exist, and the `revision` of the store. */
export async function readKey(name) {
    const { keys, revision } = await get(`../keys?limit=1&prefix=${toUrl(name)}`);
    return { version: keys.find((it) => field(it, "key") === name) ?? null, revision };
}

/** Up to `limit` versions of the key `name` from before a revision, newest first. */
export function readHistory(name, before, limit) {
    return get(`../store/history?key=${toUrl(name)}&before=${before}&limit=${limit}`);
}

/**
 * The JSON of a transaction that sets the key `name` to `value`, or deletes it if that is null. It
 * applies only if the key is still at the version `base`, or still absent if that is null. The key
 * keeps its lease.
 */
export function transaction(name, base, value) {
    const key = `"key_base64":"${btoa(name)}"`;
    const condition = base ? `"revision":${base.revision}` : `"exists":false`;
    // Written by hand, because `JSON.stringify` would round the id of the lease.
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
    // A 5xx of a proxy does not say what the node did.
    const isUnavailable = body.ok === false && (status === 503 || status === 507);
    const isRefused = isUnavailable || (status >= 400 && status < 500);
    if (!isRefused || body.outcome === "unknown") return { outcome: "unknown" };
    return { outcome: "refused", reason: reasonOf(status, body) };
}

/** The shorter of the two ways to send `value`, because a request has a size limit. */
function valueField(value) {
    const text = utf8(value);
    const json = JSON.stringify(text);
    const isShorter = text !== null && json.length - text.length <= 2 + value.length / 3;
    return isShorter ? `"value":${json}` : `"value_base64":"${btoa(value)}"`;
}
