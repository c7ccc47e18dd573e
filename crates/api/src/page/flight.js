// Animates the path of a value from node to node, slowly enough to follow. One animation, of a
// write or an election, is called a "way".

import { byId, element, keep, setText, svg } from "./dom.js";

const MOVE_MS = 900;
const REST_MS = 450;
/** How long a step is shown if the user prefers reduced motion. */
const STILL_MS = 1800;
/** How long the last picture of an animation stays. */
const END_MS = 1600;
/** A frame counts for at most this time. A longer frame means that the page was hidden. */
const FRAME_MS_MAX = 1000;
/** How often the page polls for the next animation. */
const LOOK_MS = 200;

/** The distance in pixels between the nodes and a line that goes around them. */
const ASIDE = 10;

const stage = byId("stage");
const threads = byId("threads");
const steps = byId("steps");
const calm = matchMedia("(prefers-reduced-motion: reduce)");

let isPaused = false;
/** Whether the current animation must end now, because a more important one is waiting. */
let isCut = false;
/** The lines on the stage: `{line, from, to}`. */
let drawn = [];

// The nodes move when the window or their texts change.
new ResizeObserver(() => drawn.forEach(lay)).observe(stage);

/** Pauses the animation if `whether` is true, and resumes it otherwise. */
export function pause(whether) {
    isPaused = whether;
}

/** Ends the current animation, so that the next one starts. */
export function cut() {
    isCut = true;
}

/**
 * Plays animations for as long as the page is open. `next(wasCut)` returns a new animation, or
 * null. `wasCut` says whether the previous one was interrupted.
 *
 * An animation has a `title` and `steps`. Each step has a `text`, `legs` (pairs of node names) and
 * `active` (node names).
 */
export async function play(next) {
    let wasCut = false;
    for (;;) {
        isCut = false;
        const way = isPaused ? null : next(wasCut);
        if (way) wasCut = await playOne(way);
        // Use a timer instead of `time()`, so that an idle page requests no animation frames.
        await new Promise((done) => setTimeout(done, LOOK_MS));
    }
}

/** Plays one animation. Returns whether it was interrupted. */
async function playOne(way) {
    for (const [at, step] of way.steps.entries()) {
        describe(way, at);
        light(step.active);
        const lines = step.legs.map(([from, to]) => draw(from, to)).filter(Boolean);
        if (calm.matches) {
            await time(STILL_MS);
        } else {
            if (lines.length > 0) await time(MOVE_MS, (part) => lines.forEach((it) => move(it, part)));
            lines.forEach((it) => it.dot.remove());
            light([...step.active, ...step.legs.map(([, to]) => to)]);
            await time(REST_MS);
        }
        if (isCut) break;
    }
    if (!isCut) {
        describe(way, way.steps.length);
        await time(END_MS);
    }
    light([]);
    threads.replaceChildren();
    drawn = [];
    return isCut;
}

/** Shows the captions of an animation, and marks the steps before `current` as done. */
function describe(way, current) {
    setText(byId("way-title"), way.title);
    const items = way.steps.map((step, at) => ({ at, text: step.text }));
    keep(steps, items, (item) => item.at, () => element("li"), (item, { at, text }) => {
        setText(item, text);
        item.classList.toggle("is-current", at === current);
        item.classList.toggle("is-done", at < current);
    });
}

function light(names) {
    for (const node of stage.querySelectorAll("[data-node]")) {
        node.classList.toggle("is-active", names.includes(node.dataset.node));
    }
}

/** Draws the line between two nodes, with a dot at its start. */
function draw(from, to) {
    const nodes = [...stage.querySelectorAll("[data-node]")];
    const [start, end] = [from, to].map((name) => nodes.find((it) => it.dataset.node === name));
    if (!start || !end) return null;
    // With `pathLength` 1, the dash offset is a fraction of the line, whatever its real length.
    const line = svg("path", { class: "thread", pathLength: 1 });
    const drawing = { line, dot: svg("circle", { r: 5, class: "dot" }), start, end };
    lay(drawing);
    drawn.push(drawing);
    threads.append(line);
    if (!calm.matches) {
        threads.append(drawing.dot);
        line.style.strokeDasharray = "1";
        move(drawing, 0);
    }
    return drawing;
}

function lay({ line, start, end }) {
    line.setAttribute("d", route(start, end));
}

function move({ line, dot }, part) {
    const eased = part < 0.5 ? 2 * part * part : 1 - 2 * (1 - part) * (1 - part);
    const point = line.getPointAtLength(line.getTotalLength() * eased);
    line.style.strokeDashoffset = `${1 - eased}`;
    dot.setAttribute("cx", point.x);
    dot.setAttribute("cy", point.y);
}

/**
 * Returns the SVG path from one node to another: a curve to a neighbouring lane, or else a route
 * around the lanes. The path starts and ends at the edge of a lane, so that it crosses no other
 * nodes.
 */
function route(start, end) {
    const [a, b] = [place(start), place(end)];
    const isWide = areSideBySide();
    const isNear = Math.abs(a.lane - b.lane) === 1;
    const isForth = a.lane < b.lane;
    if (isWide && isNear) {
        const [x1, x2] = isForth ? [a.right, b.left] : [a.left, b.right];
        const middle = (x1 + x2) / 2;
        return `M${x1} ${a.y}C${middle} ${a.y} ${middle} ${b.y} ${x2} ${b.y}`;
    }
    if (isNear) {
        // The line bends above the title of the lower lane, and passes straight behind the title.
        const [y1, y2] = isForth ? [a.bottom, b.head] : [a.head, b.bottom];
        const middle = (y1 + y2) / 2;
        const turn = `C${a.x} ${middle} ${b.x} ${middle} ${b.x} ${y2}`;
        return isForth ? `M${a.x} ${y1}${turn}V${b.top}` : `M${a.x} ${a.top}V${y1}${turn}`;
    }
    if (a.lane === b.lane) {
        // Both nodes are in one lane, so the line leaves the lane and returns.
        const [x, y] = [a.right + ASIDE, a.bottom + ASIDE];
        return isWide
            ? bent([a.right, a.y], [x, a.y], [x, b.y], [b.right, b.y])
            : bent([a.x, a.bottom], [a.x, y], [b.x, y], [b.x, b.bottom]);
    }
    if (isWide) {
        const [x1, x2, rail] = [a.right + ASIDE, b.left - ASIDE, stage.clientHeight - 8];
        return bent([a.right, a.y], [x1, a.y], [x1, rail], [x2, rail], [x2, b.y], [b.left, b.y]);
    }
    const [y1, y2, rail] = [a.bottom + ASIDE, b.bottom + ASIDE, stage.clientWidth - 6];
    return bent([a.x, a.bottom], [a.x, y1], [rail, y1], [rail, y2], [b.x, y2], [b.x, b.bottom]);
}

/** Returns an SVG path through the given points, with rounded corners. */
function bent(start, ...corners) {
    const end = corners.pop();
    const towards = ([x, y], [toX, toY]) => {
        const length = Math.hypot(toX - x, toY - y) || 1;
        const part = Math.min(ASIDE / length, 0.5);
        return `${x + (toX - x) * part} ${y + (toY - y) * part}`;
    };
    const points = [start, ...corners, end];
    const turns = corners.map((corner, at) => {
        return `L${towards(corner, points[at])}Q${corner.join(" ")} ${towards(corner, points[at + 2])}`;
    });
    return `M${start.join(" ")}${turns.join("")}L${end.join(" ")}`;
}

/** Whether the lanes are laid out side by side, and not stacked. */
function areSideBySide() {
    const [first, second] = stage.querySelectorAll(".lane");
    return first.offsetTop === second.offsetTop;
}

/**
 * Returns the position of a node: its centre, the index and top of its lane, and the edges of that
 * lane's nodes.
 */
function place(node) {
    const frame = stage.getBoundingClientRect();
    const card = node.getBoundingClientRect();
    const list = node.parentElement.getBoundingClientRect();
    const lane = node.closest(".lane");
    return {
        x: (card.left + card.right) / 2 - frame.left,
        y: (card.top + card.bottom) / 2 - frame.top,
        lane: [...stage.querySelectorAll(".lane")].indexOf(lane),
        head: lane.getBoundingClientRect().top - frame.top,
        left: list.left - frame.left,
        right: list.right - frame.left,
        top: node.parentElement.firstElementChild.getBoundingClientRect().top - frame.top,
        bottom: node.parentElement.lastElementChild.getBoundingClientRect().bottom - frame.top,
    };
}

/**
 * Waits for `ms` of unpaused time. Calls `draw` in each frame with the elapsed fraction, from 0 to
 * 1.
 */
function time(ms, draw = () => {}) {
    return new Promise((done) => {
        let passed = 0;
        let last = performance.now();
        const frame = (now) => {
            if (!isPaused) passed += Math.min(now - last, FRAME_MS_MAX);
            last = now;
            draw(Math.min(passed / ms, 1));
            if (passed < ms && !isCut) requestAnimationFrame(frame);
            else done();
        };
        requestAnimationFrame(frame);
    });
}
