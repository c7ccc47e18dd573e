// Shows the strip of the newest slots, and the side panel that explains how a slot was decided.

import { button, byId, element, keep, setText, visible } from "./dom.js";
import { leaderOf } from "./history.js";
import { told } from "./news.js";
import * as sheet from "./sheet.js";
import { bytes, clock, count, known, names, say } from "./words.js";

const SHOWN = 24;

/** The strip follows new slots while it is scrolled to within this distance of its end. */
const END_PX = 40;

/** More votes than this are shown as a number, not as dots. */
const DOTS_MAX = 9;

const strip = byId("slots");

/** Whether the pointer or the keyboard focus is in the strip. The strip must not move then. */
let isHeld = false;

/** The newest state of the cluster. */
let current = null;

/** Freezes the strip while the user is in it, and calls `refresh` when the user leaves. */
export function start(refresh) {
    const hold = (whether) => () => {
        isHeld = whether;
        strip.classList.toggle("is-held", whether);
        if (!whether) refresh();
    };
    strip.addEventListener("pointerenter", hold(true));
    strip.addEventListener("pointerleave", hold(false));
    strip.addEventListener("focusin", hold(true));
    strip.addEventListener("focusout", hold(false));
}

/** Shows the newest slots. `replay(slot)` plays the animation of a slot again. */
export function show(cluster, history, replay) {
    current = cluster;
    const slots = history.slots(SHOWN + 1);
    byId("slots-none").hidden = slots.length > 0;
    // A user who has scrolled back is looking at older slots, so leave the strip alone.
    const isAtEnd = strip.scrollLeft + strip.clientWidth > strip.scrollWidth - END_PX;
    if (isHeld || !isAtEnd) return;
    const acceptors = cluster.nodes.filter((node) => node.role === "acceptor").length;
    const tiles = slots.map((slot, at) => ({ slot, isEmpty: isEmpty(slot, slots[at - 1]) }));
    const make = ({ slot }) => makeTile(() => describe(slot, replay));
    const update = (tile, item) => updateTile(tile, item, acceptors);
    keep(strip, tiles.slice(-SHOWN), ({ slot }) => slot.number, make, update);
    strip.scrollLeft = strip.scrollWidth;
}

/**
 * Whether a slot has written nothing. With older learners, the only sign is that its index equals
 * that of the slot `before`.
 */
function isEmpty(slot, before) {
    if (slot.values !== null) return slot.values === 0 && slot.revision === null;
    if (slot.index === 0) return true;
    return before?.number === slot.number - 1 && before.index !== null && before.index === slot.index;
}

function makeTile(details) {
    const open = button("open", "", () => sheet.open(details));
    const parts = ["number", "index", "votes", "ballot"].map((part) => element("span", part));
    open.append(...parts);
    return element("li", "slot", open);
}

function updateTile(tile, { slot, isEmpty: hasNoValue }, acceptors) {
    const have = slot.votes.size;
    setText(tile.querySelector(".number"), say("slot", { slot: count(slot.number) }));
    setText(tile.querySelector(".index"), indexText(slot, hasNoValue));
    const votes = tile.querySelector(".votes");
    const text = say("votes_of", { have, all: acceptors });
    if (votes.dataset.text !== text) {
        votes.dataset.text = text;
        votes.replaceChildren(...dots(have, acceptors), element("span", "said", text));
        votes.classList.toggle("has-dots", acceptors <= DOTS_MAX);
    }
    const { ballot } = slot;
    setText(tile.querySelector(".ballot"), ballot === null ? "" : say("ballot", { ballot }));
    tile.classList.toggle("is-empty", hasNoValue);
}

function indexText(slot, hasNoValue) {
    if (slot.index === null) return say(slot.isChosen ? "decided" : "open");
    if (slot.isOfKeys) return say("slot_keys", { revision: count(slot.revision) });
    return hasNoValue ? say("no_value") : say("index", { index: count(slot.index) });
}

function dots(have, all) {
    if (all > DOTS_MAX) return [];
    return Array.from({ length: all }, (_, at) => element("i", at < have ? "vote" : "vote is-missing"));
}

/** Returns the content of the side panel for a slot. */
function describe(slot, replay) {
    const acceptors = current.nodes.filter((node) => node.role === "acceptor").length;
    const start = slot.story()[0]?.at;
    const again = button("primary", say("show_way"), () => {
        sheet.close();
        replay(slot);
    });
    again.dataset.key = "again";
    const values = (current.values ?? []).filter((value) => value.slot === slot.number);
    const texts = values.map((value) => visible(value.text) || bytes(value.bytes));
    const voters = [...slot.votes.keys()].sort();
    const leader = slot.leader ?? (slot.ballot === null ? null : String(leaderOf(slot.ballot)));
    return {
        title: say("slot", { slot: count(slot.number) }),
        facts: [
            [say("slot_index"), slot.isChosen ? known(slot.index) : say("open")],
            [say("slot_revision"), slot.revision === null ? null : count(slot.revision)],
            [say("slot_value"), texts.join("\n") || null],
            [
                say("slot_ballot"),
                leader && say("slot_ballot_note", { ballot: slot.ballot, leader }),
            ],
            [
                say("slot_votes"),
                `${say("votes_of", { have: voters.length, all: acceptors })}: ${names(voters)}`,
            ],
        ],
        story: {
            title: start ? `${say("slot_story")} (${clock(start)})` : "",
            rows: slot.story().map((event) => [
                `+${event.at - start} ms`,
                `${event.node}: ${told(event, current)}`,
            ]),
        },
        actions: slot.isWhole ? [again] : [],
    };
}
