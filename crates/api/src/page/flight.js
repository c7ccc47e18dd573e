// Draws the path of a value from node to node, slowly enough for an eye to follow.

import { byId, element, keep, setText, svg } from "./dom.js";

const MOVE_MS = 900;
const REST_MS = 450;
/** How long a step stays where the reader wants no motion. */
const STILL_MS = 1800;
/** How long the end of a way stays. */
const END_MS = 1600;
/** A frame that took longer than this comes from a page that was hidden. */
const FRAME_MS_MAX = 1000;
/** How often the page looks for the next way. */
const LOOK_MS = 200;

/** How far from the nodes a way around them runs. */
const ASIDE = 10;

const stage = byId("stage");
const threads = byId("threads");
const steps = byId("steps");
const calm = matchMedia("(prefers-reduced-motion: reduce)");

let isPaused = false;
/** Whether the way that plays must end now, because a more important one waits. */
let isCut = false;
/** The lines on the stage: `{line, from, to}`. */
let drawn = [];

// The nodes move when the window or their texts change.
new ResizeObserver(() => drawn.forEach(lay)).observe(stage);

/** Stops all motion, or lets it go on. */
export function pause(whether) {
    isPaused = whether;
}

/** Ends the way that plays now, so that the next one begins. */
export function cut() {
    isCut = true;
}

/**
 * Plays ways for as long as the page is open. `next(wasCut)` returns the next one or null, each time
 * another; `wasCut` tells that the last one did not come to its end. A way has a `title` and `steps`, and each step has a `text`, `legs` (pairs of names of
 * nodes) and `active` (names of nodes).
 */
export async function play(next) {
    let wasCut = false;
    for (;;) {
        isCut = false;
        const way = isPaused ? null : next(wasCut);
        if (way) wasCut = await playOne(way);
        // Not `time`: an idle page draws no frames.
        await new Promise((done) => setTimeout(done, LOOK_MS));
    }
}

/** Returns whether the way was cut. */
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

/** Shows the texts of a way; those before `current` are done. */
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
    // With a length of 1, a part of the line is drawn however long it is.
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
 * The path from one node to another: a curve to a neighbouring lane, else a way around. It begins
 * and ends at the edge of the lane, so that it does not cross other nodes.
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
        // It turns above the title of the lower lane, and passes straight behind that.
        const [y1, y2] = isForth ? [a.bottom, b.head] : [a.head, b.bottom];
        const middle = (y1 + y2) / 2;
        const turn = `C${a.x} ${middle} ${b.x} ${middle} ${b.x} ${y2}`;
        return isForth ? `M${a.x} ${y1}${turn}V${b.top}` : `M${a.x} ${a.top}V${y1}${turn}`;
    }
    if (a.lane === b.lane) {
        // Out of the lane and back into it.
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

/** A path through corners, which it rounds. */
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

/** Whether the lanes lie beside each other, and not one below the other. */
function areSideBySide() {
    const [first, second] = stage.querySelectorAll(".lane");
    return first.offsetTop === second.offsetTop;
}

/** Where a node is: its centre, the number and top of its lane, and the edges of the nodes there. */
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

/** Waits for `ms` in which nobody has paused, and calls `draw` with the part that has passed. */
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
