// The page that shows who uses the store, like `paxosd top`. This file polls `GET /top` and shows
// the totals. `loads.js` draws the tables.

import { toName, toUrl } from "./bytes.js";
import { byId, setText, visible } from "./dom.js";
import { showConnection, showViews } from "./header.js";
import { offerLanguages } from "./language.js";
import * as loads from "./loads.js";
import { linkTo, place } from "./place.js";
import { rootsOf, showTrail } from "./prefixes.js";
import { get } from "./source.js";
import { bytes, count, names, say } from "./words.js";

/** The pause between two reads. */
const PAUSE_MS = 2000;

/**
 * The texts for the statuses after which the page stops polling. After a 401, each further request
 * could make the browser ask for a password again.
 */
const REFUSALS = { 401: "top_unauthorized", 403: "top_forbidden", 404: "top_unavailable" };

/** The last response `top`, with the navigation state `where` that it belongs to, or null. */
let shown = null;
/** Why the last read has failed, or null. */
let failure = null;
/** Numbers the refreshes, so that a late response to an earlier refresh is ignored. */
let round = 0;
let timer = 0;

async function refresh() {
    clearTimeout(timer);
    const mine = ++round;
    if (document.hidden) return;
    const where = { ...place(), sort: chosenOrder() };
    const caller = where.caller === "" ? "" : `&caller=${toUrl(where.caller)}`;
    const path = `../top?sort=${where.sort}&prefix=${toUrl(where.prefix)}${caller}`;
    const result = await get(path).catch((error) => error);
    if (mine !== round) return;
    failure = result instanceof Error ? result : null;
    if (!failure) shown = { top: result, where };
    show();
    if (!REFUSALS[failure?.status]) timer = setTimeout(refresh, PAUSE_MS);
}

function chosenOrder() {
    const orders = Object.keys(loads.ORDERS);
    return orders.find((order) => order === place().sort) ?? orders[0];
}

function show() {
    const refusal = REFUSALS[failure?.status];
    byId("main").hidden = false;
    byId("refusal").hidden = !refusal;
    byId("load").hidden = Boolean(refusal) || shown === null;
    showConnection(refusal ? null : failure, "top_failed");
    if (refusal) {
        byId("connection").className = "";
        setText(byId("connection"), say("not_updating"));
        setText(byId("headline-note"), "");
        setText(byId("refusal-text"), say(refusal));
    } else if (shown) {
        showNotes(shown.top);
        showTotals(shown.top);
        showOptions(shown.where);
        loads.show(shown.top, shown.where.sort);
    }
}

function showNotes(top) {
    const facts = { seconds: count(top.seconds), nodes: count(top.nodes) };
    setText(byId("headline-note"), say("top_note", facts));
    const nodes = names(top.missing_nodes.map(visible));
    setText(byId("top-missing"), nodes === "" ? "" : say("top_missing", { nodes }));
    byId("top-estimate").hidden = !top.is_estimate;
}

function showTotals({ total, store }) {
    const perSecond = (number) => say("top_per_second", { size: bytes(Math.round(number)) });
    showFigure("writes", count(total.writes_per_s), perSecond(total.written_bytes_per_s));
    showFigure("reads", count(total.reads_per_s), perSecond(total.read_bytes_per_s));
    const streams = say("top_stream_count", { count: count(total.streams) });
    showFigure("watches", count(total.watches), streams);
    const size = (number) => (Number.isFinite(number) ? bytes(number) : say("none"));
    const keys = {
        count: count(store?.keys),
        history: size(store?.history_bytes),
        limit: size(store?.bytes_max),
    };
    showFigure("store", size(store?.bytes), store ? say("top_store_note", keys) : "");
    const log = say("top_list_note", { size: size(store?.log_bytes) });
    showFigure("list", count(store?.list_values), store ? log : "");
}

function showFigure(name, figure, note) {
    setText(byId(name), figure);
    setText(byId(`${name}-note`), note);
}

function showOptions({ prefix, caller }) {
    showTrail(prefix, []);
    byId("browse").href = `keys.html#prefix=${toUrl(prefix)}`;
    byId("one-caller").hidden = caller === "";
    setText(byId("caller-name"), toName(caller));
    byId("all-callers").href = linkTo({ caller: "" });
}

function open() {
    byId("sort").value = chosenOrder();
    refresh();
}

byId("sort").addEventListener("change", () => {
    location.hash = linkTo({ sort: byId("sort").value });
});
byId("refusal-retry").addEventListener("click", refresh);
addEventListener("hashchange", open);
document.addEventListener("visibilitychange", () => {
    if (!REFUSALS[failure?.status]) refresh();
});

offerLanguages(() => {
    document.title = say("title", { headline: say("view_top"), cluster: "paxosd" });
    if (shown || failure) show();
});
open();
// If this request fails, the links stay hidden. The request for the load reports the reason.
get("../caller").then((caller) => showViews(rootsOf(caller)), () => {});
