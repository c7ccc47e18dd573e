// One key: its value, and its changes as they happen.

import { cut, field, toLine, toText, toUrl } from "./bytes.js";
import { byId, element, keep, setText, visible } from "./dom.js";
import { get, parse } from "./source.js";
import { bytes, clock, count, say } from "./words.js";

/** The most characters of a value that are shown, and of a value in the list of changes. */
const VALUE_CHARS_MAX = 10_000;
const CHANGE_CHARS_MAX = 80;

/** The most changes that are listed. */
const CHANGES_MAX = 10;

/** A key may change thousands of times a second. The page shows the changes together. */
const GATHER_MS = 100;

/** The open key: its `name`, its newest `version` (null if absent), `changes`, and the `stream`. */
let open = null;
let gathering = 0;

/** Opens the key `name`, or none if that is empty. If it is open, only mends a broken stream. */
export async function follow(name) {
    if (open?.name === name && open.stream && open.stream.readyState !== EventSource.CLOSED) return;
    const changes = open?.name === name ? open.changes : [];
    close();
    if (name === "") return show();
    const mine = { name, version: null, changes, stream: null };
    open = mine;
    // A list, because it names the revision of the store, and a path cannot have the key `..`.
    const page = await get(`../keys?limit=1&prefix=${toUrl(name)}`);
    if (open !== mine) return;
    mine.version = page.keys.find((it) => field(it, "key") === name) ?? null;
    mine.stream = new EventSource(`../watch/keys?key=${toUrl(name)}&from=${page.revision + 1}`);
    mine.stream.addEventListener("change", (message) => onChange(mine, parse(message.data)));
    show();
}

/** Ends the stream. */
export function close() {
    open?.stream?.close();
    open = null;
}

function onChange(key, { revision, changes: [change] }) {
    key.version = change.type === "put" ? change : null;
    const text = key.version && visible(valueText(change, CHANGE_CHARS_MAX).replace(/[\n\t]/g, " "));
    key.changes = [{ revision, text, at: Date.now() }, ...key.changes].slice(0, CHANGES_MAX);
    gathering ||= setTimeout(() => {
        gathering = 0;
        show();
    }, GATHER_MS);
}

/** Shows the open key. */
export function show() {
    byId("key-none").hidden = open !== null;
    byId("key").hidden = !open?.stream;
    if (!open?.stream) return;
    const { name, version, changes } = open;
    setText(byId("key-name"), toLine(name, 1000));
    setText(byId("key-facts"), version ? facts(version) : say("key_absent"));
    const text = version ? valueText(version, VALUE_CHARS_MAX) : "";
    byId("key-value").hidden = text === "";
    setText(byId("key-value"), text.replace(/[^\n\t]+/g, visible));
    byId("key-changes-none").hidden = changes.length > 0;
    keep(byId("key-changes"), changes, (change) => change.revision, makeChange, updateChange);
}

function valueText(version, most) {
    return cut(version.value ?? toText(field(version, "value").slice(0, most + 1)), most);
}

function facts(version) {
    const isText = "value" in version;
    const size = isText ? new Blob([version.value]).size : field(version, "value").length;
    const all = say("key_facts", {
        size: bytes(size),
        version: count(version.version),
        revision: count(version.revision),
        created: count(version.created_revision),
    });
    return version.lease ? `${all} ${say("key_lease", { lease: version.lease })}` : all;
}

function makeChange({ text }) {
    return element("li", "", element(text === null ? "em" : "code", ""), element("span", "aside"));
}

function updateChange(row, { revision, text, at }) {
    setText(row.firstElementChild, text ?? say("key_deleted"));
    setText(row.lastElementChild, `${clock(at)}, ${say("revision", { revision: count(revision) })}`);
}
