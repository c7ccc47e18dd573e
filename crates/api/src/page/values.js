// The form that sends a value, and the list of the newest values.

import { field as bytesOf, toName } from "./bytes.js";
import { byId, element, keep, setText, visible } from "./dom.js";
import { get, post, randomKey } from "./source.js";
import { bytes, count, milliseconds, say } from "./words.js";

const form = byId("send");
const field = byId("send-value");
const submit = byId("send-submit");
const result = byId("send-result");

/** The path to which values are posted, or null if this port accepts none. */
let path = null;

/** The last value whose write has not succeeded, with its idempotency key. */
let open = null;

/** Whether a request for the names of values is in flight. */
let isAsking = false;

/** Sets up the form. `stored(slot)` is called for each value that was written. */
export function start(stored) {
    form.addEventListener("submit", (event) => {
        event.preventDefault();
        send(stored);
    });
    field.addEventListener("keydown", (event) => {
        if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
        event.preventDefault();
        form.requestSubmit();
    });
}

/** Shows the newest values of `cluster`, and the form if this port accepts values. */
export function show(cluster) {
    path = cluster.send ?? null;
    form.hidden = path === null;
    const values = [...(cluster.values ?? [])].reverse();
    byId("values-none").hidden = values.length > 0;
    const identity = (value) => `${value.index} ${value.request_id} ${value.text === ""}`;
    keep(byId("values"), values, identity, makeValue, updateValue);
    if (path === "send" && !cluster.controls) showNames();
}

/**
 * Fetches the names of the new rows' values from this client node. After a failure, the next survey
 * triggers another attempt.
 */
async function showNames() {
    const rows = [...byId("values").querySelectorAll("[data-unasked]")];
    if (isAsking || rows.length === 0) return;
    isAsking = true;
    const query = `from=${rows.at(-1).dataset.unasked}&limit=${rows.length}&values=false&consistency=stale`;
    const page = await get(`events?${query}`).catch(() => null);
    isAsking = false;
    for (const row of rows.filter((it) => Number(it.dataset.unasked) < page?.next_index)) {
        const event = page.events.find((it) => String(it.index) === row.dataset.unasked);
        if (event) row.querySelector("code").prepend(element("bdi", "name", toName(bytesOf(event, "key"), 60)));
        delete row.dataset.unasked;
    }
}

async function send(stored) {
    const value = field.value;
    if (value === "") {
        tell("is-bad", say("empty"));
        field.focus();
        return;
    }
    // Reuse the idempotency key for the same value, so that a retry never writes it twice.
    if (open?.value !== value) open = { value, key: randomKey() };
    tell("", say("sending"));
    submit.disabled = true;
    const began = performance.now();
    const answer = await post(path, { value }, { "Idempotency-Key": open.key });
    submit.disabled = false;
    if (answer.body.ok) {
        open = null;
        // The user may have continued to type.
        if (field.value === value) field.value = "";
        const took = milliseconds(performance.now() - began);
        tell("is-good", say("sent", { index: count(answer.body.index), took }));
        stored(answer.body.slot);
        return;
    }
    const isUnclear = answer.status === 0 || answer.body.outcome === "unknown";
    tell("is-bad", isUnclear ? say("unclear") : say("not_sent", { reason: reason(answer.status) }));
}

function reason(status) {
    if (status === 413) return say("too_large");
    if (status === 503 || status === 429) return say("unavailable");
    return say("refused", { status });
}

function tell(className, text) {
    result.className = className;
    setText(result, text);
}

function makeValue(value) {
    const text = element("code", "", visible(value.text));
    const isCut = new TextEncoder().encode(value.text).length < value.bytes;
    const size = isCut ? element("span", "size") : null;
    const row = element("li", "", element("span", "index"), text, size);
    row.dataset.unasked = value.index;
    return row;
}

function updateValue(row, value) {
    setText(row.querySelector(".index"), count(value.index));
    const size = row.querySelector(".size");
    // A monitor port sends only the size.
    const whole = bytes(value.bytes);
    if (size) setText(size, value.text === "" ? whole : say("value_cut", { size: whole }));
}
