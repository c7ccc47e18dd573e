// Shows one key: its value, its changes as they happen, and the buttons that change it.

import { toName, toUrl } from "./bytes.js";
import { byId, setText } from "./dom.js";
import * as editor from "./editor.js";
import { parse } from "./source.js";
import { readKey } from "./store.js";
import { NAME_CHARS_MAX, facts, showIndentedValue } from "./version.js";
import { Versions } from "./versions.js";
import { say } from "./words.js";

/**
 * Changes are collected for this time before redrawing, because a key may change thousands of times
 * a second.
 */
const GATHER_MS = 100;

/** The times and callers of new versions are read at most once in this time. */
const AUTHORS_MS = 1000;

/** The open key: its `name`, its newest `version` (null if absent), `versions`, and the `stream`. */
let open = null;
let gathering = 0;
let awaitingAuthors = 0;

/**
 * The `name` and `version` on the screen. Writes are conditional on this version, and not on a
 * newer one that the user has not seen.
 */
let shown = null;

/**
 * Opens and watches the key `name`, or closes the open key if `name` is empty. If the key is
 * already open, only reconnects a broken stream.
 */
export async function follow(name) {
    if (open?.name === name && open.stream && open.stream.readyState !== EventSource.CLOSED) return;
    close();
    if (name === "") return show();
    const mine = { name, version: null, versions: null, stream: null };
    open = mine;
    const { version, revision } = await readKey(name);
    if (open !== mine) return;
    mine.version = version;
    mine.versions = new Versions(name, revision + 1, (old) => restorer(name, old));
    mine.stream = new EventSource(`../watch/keys?key=${toUrl(name)}&from=${revision + 1}`);
    mine.stream.addEventListener("change", (message) => onChange(mine, parse(message.data)));
    loadOlder();
    show();
}

/** Closes the open key, and stops watching it. */
export function close() {
    open?.stream?.close();
    open = null;
}

/** Shows the open key. */
export function show() {
    byId("key-none").hidden = open !== null;
    byId("key").hidden = !open?.stream;
    byId("key-actions").hidden = !open?.stream || !editor.mayWrite(open.name);
    if (!open?.stream) return;
    const { name, version, versions } = open;
    shown = { name, version };
    setText(byId("key-name"), toName(name, NAME_CHARS_MAX));
    setText(byId("key-facts"), version ? facts(version) : say("key_absent"));
    showIndentedValue(byId("key-value"), byId("key-indent"), version);
    setText(byId("key-edit"), say(version ? "key_edit" : "key_create"));
    if (!version && document.activeElement === byId("key-delete")) byId("key-edit").focus();
    byId("key-delete").hidden = !version;
    versions.show();
}

function onChange(key, { changes }) {
    // One revision may both put and delete the key.
    const change = changes.at(-1);
    key.version = change.type === "put" ? change : null;
    key.versions.add(change);
    gathering ||= setTimeout(() => {
        gathering = 0;
        show();
    }, GATHER_MS);
    loadAuthorsSoon();
}

/** Reads the missing authors after a pause. Only one such read is in progress at a time. */
function loadAuthorsSoon() {
    awaitingAuthors ||= setTimeout(async () => {
        await open?.versions?.loadAuthors();
        awaitingAuthors = 0;
        show();
        if (open?.versions?.lacksAuthors()) loadAuthorsSoon();
    }, AUTHORS_MS);
}

function loadOlder() {
    open?.versions?.loadOlder().then(show);
}

function restorer(name, old) {
    const { version } = shown;
    if (!editor.mayWrite(name) || old.revision === version?.revision) return null;
    return () => editor.restore(name, shown.name === name ? shown.version : version, old);
}

byId("key-edit").addEventListener("click", () => editor.edit(shown.name, shown.version));
byId("key-delete").addEventListener("click", () => editor.remove(shown.name, shown.version));
byId("versions-older").addEventListener("click", loadOlder);
