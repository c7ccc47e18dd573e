// Shows write and read rates, latencies, the length of the list, and how long the leader has led.

import { byId, setText, svg } from "./dom.js";
import { clock, count, milliseconds, say, span } from "./words.js";

/** How many seconds the curves show. */
const CURVE = 90;

const WIDTH = 120;
const HEIGHT = 28;

const rates = { writes: [], reads: [] };

/** Appends the rates of `cluster` to the curves. Call once for each state that the node sends. */
export function add(cluster) {
    rates.writes.push(cluster.rates?.writes_per_s ?? 0);
    rates.reads.push(cluster.rates?.reads_per_s ?? 0);
    for (const curve of Object.values(rates)) curve.splice(0, curve.length - CURVE);
}

/** Shows the figures of `cluster`. `term` is the current leader's term, or undefined. */
export function show(cluster, term, now) {
    const told = cluster.rates ?? {};
    rate("writes", told.writes_per_s, told.write_ms);
    rate("reads", told.reads_per_s, told.read_ms);
    setText(byId("stored"), count(valueCount(cluster.nodes)));
    setText(byId("term"), term ? span(now - term.since) : say("none"));
    setText(byId("term-note"), term ? say("term_note", { time: clock(term.since) }) : "");
}

/**
 * Returns the number of values in the list, or null if none of `nodes` knows it. Older learners
 * report only their newest index, which is too high after a restore or with retention. So the index
 * is used only if no learner reports a count.
 */
export function valueCount(nodes) {
    const highest = (name) => {
        const numbers = nodes.map((node) => node[name]).filter(Number.isFinite);
        return numbers.length > 0 ? Math.max(...numbers) : null;
    };
    return highest("value_count") ?? highest("delivered_index");
}

function rate(name, perSecond, latency) {
    setText(byId(name), count(perSecond ?? 0));
    const half = latency?.p50 ?? null;
    const facts = { p50: milliseconds(half), p99: milliseconds(latency?.p99) };
    setText(byId(`${name}-note`), half === null ? say("idle") : say("latency", facts));
    draw(byId(`${name}-curve`), rates[name]);
}

function draw(place, curve) {
    const top = Math.max(...curve, 1);
    const points = curve.map((value, at) => {
        const x = WIDTH - ((curve.length - 1 - at) * WIDTH) / (CURVE - 1);
        return `${x.toFixed(1)} ${(HEIGHT - 1 - (value / top) * (HEIGHT - 3)).toFixed(1)}`;
    });
    let line = place.firstElementChild;
    if (!line) {
        line = svg("path");
        place.setAttribute("viewBox", `0 0 ${WIDTH} ${HEIGHT}`);
        place.append(line);
    }
    line.setAttribute("d", points.length > 1 ? `M${points.join("L")}` : "");
}
