// The page that shows the keys. It makes the same calls as any other client, with the permissions
// of its user. This file polls the store, and passes the responses to:
//
//   folders.js  the keys below a prefix     leases.js    leases and locks
//   key.js      one key, live               versions.js  its history
//   editor.js   changes a key               sizes.js     the sizes of folders
//   search.js   finds keys by a part of their name
//
// Each response is one short page, so the size of the store does not matter.

import { fromText, toText, toUrl } from "./bytes.js";
import { byId, setText } from "./dom.js";
import * as editor from "./editor.js";
import * as folders from "./folders.js";
import { showConnection, showViews } from "./header.js";
import * as key from "./key.js";
import { offerLanguages } from "./language.js";
import { showLeases, showLocks } from "./leases.js";
import { linkTo, place } from "./place.js";
import { linkToPrefix, mayRead, rootsOf, showRoots } from "./prefixes.js";
import * as search from "./search.js";
import * as sizes from "./sizes.js";
import { get } from "./source.js";
import { bytes, count, percent, say } from "./words.js";

/** The pause between two reads of the store. */
const PAUSE_MS = 2000;

/** The maximum number of keys on one page, and of leases and locks. */
const KEYS_MAX = 25;
const ROWS_MAX = 10;

/** Numbers the refreshes, so that a late response to an earlier refresh is ignored. */
let round = 0;
let timer = 0;

/** The result of `read` that is on the screen. */
let shown = null;

async function refresh() {
    clearTimeout(timer);
    const mine = ++round;
    if (document.hidden) return key.close();
    try {
        const state = await read();
        if (mine !== round) return;
        show(state);
        if (state.keys) sizes.refresh(state.where.prefix, state.store.revision, showFolder);
        const name = state.where.key;
        await key.follow(mayRead(name, state.roots) ? name : "");
        showConnection(null);
    } catch (error) {
        if (mine === round) showConnection(error, "keys_failed");
    }
    if (mine === round) timer = setTimeout(refresh, PAUSE_MS);
}

/**
 * Fetches all data that the page shows. The permissions come first, because they may have changed.
 */
async function read() {
    const caller = await get("../caller");
    const roots = rootsOf(caller);
    if (roots.length > 0 && place().prefix === "") {
        history.replaceState(null, "", linkTo({ prefix: roots[0] }));
        showFields();
    }
    const where = place();
    const isReadable = mayRead(where.prefix, roots);
    const below = (path) => (isReadable ? get(`../${path}&prefix=${toUrl(where.prefix)}`) : null);
    const isSearch = isReadable && where.search !== "";
    if (!isSearch) search.forget();
    const children = `keys?folders=true&values=false&limit=${KEYS_MAX}&after=${toUrl(where.after)}`;
    const [store, keys, leases, locks] = await Promise.all([
        get(`../store?counts=${roots.length === 0}`),
        isSearch ? search.find(where, KEYS_MAX) : below(children),
        below(`store/leases?limit=${ROWS_MAX}`),
        below(`store/locks?limit=${ROWS_MAX}`),
    ]);
    return { caller, roots, where, store, keys, leases, locks };
}

function show(state) {
    const { caller, roots, where, store, leases, locks } = state;
    shown = state;
    byId("main").hidden = false;
    showViews(roots);
    showRoots(caller, "keys_limited");
    showStore(store);
    editor.permit(caller);
    byId("key-new").hidden = !editor.mayWrite(where.prefix);
    showFolder();
    showLeases(leases);
    showLocks(locks);
    key.show();
}

function showFolder() {
    folders.show(shown.keys, shown.where, shown.roots);
}

function showStore(store) {
    const part = Math.min(store.bytes / store.bytes_max, 1);
    setText(byId("fill"), store.is_full ? say("store_full") : percent(part));
    byId("fill-bar").value = part;
    byId("fill-bar").classList.toggle("is-full", store.is_full);
    const facts = { used: bytes(store.bytes), all: bytes(store.bytes_max) };
    setText(byId("fill-note"), say("store_bytes", facts));
    setText(byId("revision"), count(store.revision));
    const first = count(Math.max(store.compacted_revision, 1));
    setText(byId("revision-note"), say("store_history", { first, size: bytes(store.history_bytes) }));
    for (const [name, number] of [["key-count", store.count], ["lease-count", store.leases]]) {
        byId(`${name}-figure`).hidden = number === null;
        setText(byId(name), count(number));
    }
}

function showFields() {
    byId("find-prefix").value = toText(place().prefix);
    byId("search-text").value = toText(place().search);
}

byId("find").addEventListener("submit", (event) => {
    event.preventDefault();
    location.hash = linkToPrefix(fromText(byId("find-prefix").value));
});

byId("search").addEventListener("submit", (event) => {
    event.preventDefault();
    const text = fromText(byId("search-text").value);
    const isRepeated = text === place().search && place().after === "";
    if (text !== "") setText(byId("search-note"), say("searching"));
    search.forget();
    if (isRepeated) refresh();
    else location.hash = linkTo({ search: text, after: "" });
});

byId("key-new").addEventListener("click", () => {
    const { prefix } = place();
    const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
    editor.create(editor.mayWrite(folder) ? folder : prefix);
});

editor.start((name) => {
    search.forget();
    sizes.expire();
    if (name === place().key) refresh();
    else location.hash = linkTo({ key: name });
});

let shownKey = place().key;
addEventListener("hashchange", async () => {
    const isOtherKey = place().key !== shownKey;
    shownKey = place().key;
    showFields();
    await refresh();
    // On a phone the value is below the list.
    if (isOtherKey) byId("key-card").scrollIntoView({ block: "nearest" });
});
document.addEventListener("visibilitychange", refresh);

showFields();
offerLanguages(() => {
    document.title = say("title", { headline: say("view_keys"), cluster: "paxosd" });
    refresh();
});
