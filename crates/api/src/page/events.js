// The page that shows the events with a prefix, newest first. `feed.js` reads them. This file
// decides when to read, and draws the list.

import { cut, fromText, toName, toText } from "./bytes.js";
import { byId, element, keep, setText, visible } from "./dom.js";
import { Feed } from "./feed.js";
import { reasonText, showConnection, showViews } from "./header.js";
import { offerLanguages } from "./language.js";
import { linkTo, place } from "./place.js";
import { linkToPrefix, mayRead, rootsOf, showRoots } from "./prefixes.js";
import { get } from "./source.js";
import { NAME_CHARS_MAX, showLines } from "./version.js";
import { clock, count, say } from "./words.js";

/** The pause between two reads of new events, and the pause after a failure. */
const PAUSE_MS = 300;
const RETRY_MS = 2000;

/** The maximum number of characters shown of a value while its row is closed. */
const SUMMARY_CHARS_MAX = 200;

/** The statuses with which a node refuses the caller. Retrying would not help. */
const REFUSALS = [401, 403];

const following = byId("follow");

/** The response of `GET /caller`, or null if it must be read again. */
let caller = null;
/** The events on the screen, or null if the caller may not read the prefix. */
let feed = null;
/** Why the last read has failed, or null. */
let failure = null;
/** Cancels the current read. */
let reading = new AbortController();
let timer = 0;

/** Cancels the current read, and runs `read(signal)` in its place. Then schedules the next read. */
async function run(read) {
    cancel();
    const { signal } = reading;
    if (document.hidden) return;
    const error = await read(signal).then(() => null, (reason) => reason);
    if (signal.aborted) return;
    failure = error;
    show();
    if (REFUSALS.includes(error?.status)) return;
    if (error) timer = setTimeout(run, RETRY_MS, read);
    else if (following.checked && feed) timer = setTimeout(run, PAUSE_MS, readNewer);
}

function cancel() {
    clearTimeout(timer);
    reading.abort();
    reading = new AbortController();
}

/** Reads the caller's permissions if the page has not done so yet, and then new events. */
async function readNewer(signal) {
    if (caller === null) {
        const response = await get("../caller", { signal });
        signal.throwIfAborted();
        caller = response;
        const roots = rootsOf(caller);
        if (roots.length > 0 && place().prefix === "") {
            history.replaceState(null, "", linkToPrefix(roots[0]));
            showFields();
        }
        const { prefix } = place();
        feed = mayRead(prefix, roots) ? new Feed(prefix, Number(byId("last").value)) : null;
    }
    await feed?.readNewer(signal);
}

/** Starts again with the prefix and the number of events in the URL. */
function open() {
    caller = null;
    feed = null;
    showFields();
    run(readNewer);
}

function showFields() {
    const { prefix, last } = place();
    byId("find-prefix").value = toText(prefix);
    const choices = [...byId("last").options].map((option) => option.value);
    byId("last").value = choices.includes(last) ? last : choices[0];
}

function show() {
    byId("main").hidden = false;
    if (caller) {
        showViews(rootsOf(caller));
        showRoots(caller, "events_limited");
    }
    const isRefused = REFUSALS.includes(failure?.status);
    showConnection(isRefused ? null : failure, "events_failed");
    if (isRefused || (!failure && !(feed && following.checked))) {
        byId("connection").className = "";
        setText(byId("connection"), say("not_updating"));
    }
    // After a restore, an index can belong to another event.
    const keyOf = (event) => `${event.index} ${event.time} ${event.name}`;
    keep(byId("events"), feed?.events ?? [], keyOf, makeRow, updateRow);
    setText(byId("events-gap"), gapNote(feed?.gap));
    const note = isRefused ? say("events_failed", { reason: reasonText(failure) }) : endNote();
    setText(byId("events-note"), note);
    const hasOlder = Boolean(feed?.hasOlder);
    if (!hasOlder && document.activeElement === byId("events-older")) byId("events-card").focus();
    byId("events-older").hidden = !hasOlder;
}

function gapNote(problem) {
    if (!problem) return "";
    if (problem.replaced) return say("events_replaced");
    return say("events_gap", { index: count(problem.resume_index) });
}

/** Says what lies beyond the oldest event on the screen. */
function endNote() {
    if (failure || caller === null) return "";
    if (feed === null) return say("events_forbidden");
    if (feed.oldestIndex === null) return say("loading");
    if (feed.hasOlder) return feed.events.length > 0 ? "" : say("events_none_yet");
    const end = say(feed.events.length > 0 ? "events_all" : "events_none");
    if (feed.oldestIndex === 1) return end;
    return `${end} ${say("events_deleted", { index: count(feed.oldestIndex) })}`;
}

function makeRow(event) {
    const oneLine = cut(event.value.replace(/\n */g, " "), SUMMARY_CHARS_MAX);
    const summary = element(
        "summary",
        "",
        element("span", "index"),
        element("span", "when"),
        element("code", "key-name", toName(event.name, NAME_CHARS_MAX)),
        element("code", "preview", visible(oneLine)),
    );
    const value = element("pre", "value");
    value.tabIndex = 0;
    const details = element("details", "", summary, value);
    details.addEventListener("toggle", () => showLines(value, event.value));
    return element("li", "", details);
}

function updateRow(row, event) {
    // Formatting is slow, and the texts change only with the language or the day.
    const context = `${document.documentElement.lang} ${new Date().getDate()}`;
    if (row.dataset.context === context) return;
    row.dataset.context = context;
    setText(row.querySelector(".index"), count(event.index));
    setText(row.querySelector(".when"), clock(event.time));
}

byId("find").addEventListener("submit", (event) => {
    event.preventDefault();
    const prefix = fromText(byId("find-prefix").value);
    if (prefix === place().prefix) open();
    else location.hash = linkToPrefix(prefix);
});

byId("last").addEventListener("change", () => {
    location.hash = linkTo({ last: byId("last").value });
});

following.addEventListener("change", () => {
    // The first read must complete, also if the page does not follow new events.
    const isLoaded = feed !== null && feed.oldestIndex !== null;
    if (following.checked) {
        run(readNewer);
    } else if (isLoaded) {
        cancel();
        failure = null;
    }
    show();
});

byId("events-older").addEventListener("click", () => {
    // New events would push the older events out again.
    following.checked = false;
    run(async (signal) => feed?.readOlder(signal));
});

addEventListener("hashchange", open);
document.addEventListener("visibilitychange", () => {
    if (following.checked || feed === null || failure) run(readNewer);
});

offerLanguages(() => {
    document.title = say("title", { headline: say("view_events"), cluster: "paxosd" });
    if (caller || failure) show();
});
open();
