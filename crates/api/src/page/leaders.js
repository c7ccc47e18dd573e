// Shows which proposer led when, as a timeline and as a list.

import { byId, element, keep, setText } from "./dom.js";
import { leaderOf } from "./history.js";
import { clock, say, span } from "./words.js";

const BAND_MS_MAX = 10 * 60_000;
const BAND_MS_MIN = 60_000;
const LISTED = 5;

/** The width that a name needs in the timeline: the padding, and the width of each letter. */
const PADDING_PX = 23;
const LETTER_PX = 8;

/** The number of colours that page.css defines for leaders. */
const COLOURS = 6;

/** Shows the leaders in `history` up to the time `now`. `leader` is the current one, or null. */
export function show(history, leader, now) {
    const terms = history.leaders().map((term) => ({ ...term, until: term.until ?? now }));
    byId("leaders-none").hidden = terms.length > 0;
    byId("leaders-band").hidden = terms.length === 0;
    const first = terms[0]?.since ?? now;
    const width = Math.min(Math.max(now - first, BAND_MS_MIN), BAND_MS_MAX);
    const begin = now - width;
    const seen = terms.filter((term) => term.until > begin);
    const update = (part, term) => {
        const left = Math.max(term.since - begin, 0) / width;
        const right = (term.until - begin) / width;
        part.style.left = `${100 * left}%`;
        part.style.width = `${100 * (right - left)}%`;
        const room = (right - left) * byId("leaders-terms").clientWidth;
        setText(part, room > PADDING_PX + LETTER_PX * term.name.length ? term.name : "");
    };
    keep(byId("leaders-terms"), seen, (term) => term.ballot, makeTerm, update);
    setText(byId("leaders-from"), say("ago", { time: span(width) }));
    const newest = terms.slice(-LISTED).reverse();
    keep(byId("leaders"), newest, (term) => term.ballot, makeRow, (row, term) => {
        const isNow = leader?.name === term.name && term.ballot === newest[0].ballot;
        row.classList.toggle("is-now", isNow);
        const times = { time: clock(term.since), from: clock(term.since), to: clock(term.until) };
        setText(row.lastElementChild, say(isNow ? "led_since" : "led_from_to", times));
    });
}

function colour(term) {
    return `colour-${leaderOf(term.ballot) % COLOURS}`;
}

function makeTerm(term) {
    return element("div", `term ${colour(term)}`);
}

function makeRow(term) {
    const name = element("strong", "", term.name);
    return element("li", "", element("i", `swatch ${colour(term)}`), name, element("span", "when"));
}
