// Shows the nodes, in one lane for each role, and the side panel with the details of one node.

import { button, byId, element, keep, notify, replace, setText, visible } from "./dom.js";
import { valueCount } from "./figures.js";
import { told } from "./news.js";
import * as sheet from "./sheet.js";
import { post } from "./source.js";
import { clock, count, known, milliseconds, say } from "./words.js";

/** The roles, in the order in which a value passes through them. */
const ROLES = ["client", "proposer", "acceptor", "learner"];

/** A lane with more nodes than this shows them smaller. */
const LARGE_MAX = 6;

/** The actions that are offered for a node in each state. `null` stands for all other states. */
const ACTS = {
    down: ["start"],
    paused: ["resume", "kill"],
    "no answer": ["resume", "kill"],
    null: ["pause", "kill"],
};

/**
 * The last measured sync time of each acceptor's disk. It is stored because an idle acceptor
 * reports none.
 */
const syncs = new Map();

/** The names of the nodes for which a control request is in flight. */
const busy = new Set();

/** Shows all nodes of `cluster`. `history` has their recent events. */
export function show(cluster, history) {
    for (const { name, sync_ms: ms } of cluster.nodes) if (ms) syncs.set(name, ms);
    for (const role of ROLES) {
        const nodes = cluster.nodes.filter((node) => node.role === role);
        const list = byId(`lane-${role}`);
        list.classList.toggle("is-dense", nodes.length > LARGE_MAX);
        const update = (card, node) => updateCard(card, node, cluster);
        keep(list, nodes, (node) => node.name, (node) => makeCard(node, history), update);
    }
}

/** Returns the buttons that control `node`, or none if this page cannot control nodes. */
export function controls(node, cluster) {
    if (!cluster.controls) return [];
    return (ACTS[node.state] ?? ACTS.null).map((act) => control(act, node.name));
}

/** Returns a button that asks `paxosd dev` to apply the action `act` to a node. */
export function control(act, name) {
    const made = button(`act act-${act}`, say(act), () => order(act, name));
    made.dataset.key = `${act} ${name}`;
    made.setAttribute("aria-label", say("act_on", { act: say(act), node: name }));
    return made;
}

/** Asks `paxosd dev` to apply the action `act` to a node. */
export async function order(act, name) {
    if (busy.has(name)) return;
    busy.add(name);
    for (const card of document.querySelectorAll(".node")) {
        if (card.dataset.node === name) card.classList.add("is-busy");
    }
    const answer = await post(`nodes/${encodeURIComponent(name)}/${act}`, {});
    busy.delete(name);
    if (answer.status === 200) return;
    const reason = answer.body.detail ?? answer.body.error ?? say("no_answer");
    notify(say("act_failed", { node: name, reason: visible(reason) }));
}

let current = null;

function makeCard(node, history) {
    const open = button("open", "", () => sheet.open(() => describe(node.name, history)));
    open.append(
        element("span", "light"),
        element("span", "name", node.name),
        element("span", "state"),
        element("span", "note"),
    );
    const card = element("li", "node", open, element("div", "acts"));
    card.dataset.node = node.name;
    return card;
}

function updateCard(card, node, cluster) {
    current = cluster;
    const isLeader = cluster.leader?.id === node.id;
    card.classList.toggle("is-leader", isLeader);
    card.classList.toggle("is-bad", !node.healthy);
    card.classList.toggle("is-busy", busy.has(node.name));
    setText(card.querySelector(".state"), state(node));
    setText(card.querySelector(".note"), note(node));
    const acts = card.querySelector(".acts");
    replace(acts, controls(node, cluster));
}

function state(node) {
    const text = say(`state_${node.state}`);
    return text.startsWith("state_") ? node.state : text;
}

/** Returns the most informative figure for a node of this role, as text. */
function note(node) {
    if (!node.healthy) return "";
    if (syncs.has(node.name)) return say("disk", { ms: milliseconds(syncs.get(node.name)) });
    const values = valueCount([node]);
    if (node.role === "learner" && values !== null) {
        return say(values === 1 ? "values_one" : "values_count", { count: count(values) });
    }
    if (node.role === "client" && node.in_flight > 0) {
        return say("open_writes", { count: count(node.in_flight) });
    }
    return "";
}

/** Returns the content of the side panel for a node. */
function describe(name, history) {
    const node = current.nodes.find((it) => it.name === name) ?? { name, state: "down", role: "" };
    const events = history.eventsOf(name).slice(0, 12);
    return {
        title: name,
        facts: [
            [say("node_state"), state(node)],
            [say("node_reason"), node.reason && visible(node.reason)],
            [say("node_role"), say(`${node.role}_does`)],
            [say("node_slot"), known(node.slot)],
            [say("node_index"), known(valueCount([node]))],
            [say("node_in_flight"), known(node.in_flight)],
            [say("node_sync"), syncs.has(name) ? milliseconds(syncs.get(name)) : null],
            [say("node_trimmed"), known(node.trimmed_slot)],
            [say("node_version"), node.version],
            [say("node_api"), link(node.api)],
            [say("node_monitor"), link(node.monitor)],
        ],
        story: {
            title: events.length > 0 ? say("node_events") : "",
            rows: events.map((event) => [clock(event.at), told(event, current)]),
        },
        actions: controls(node, current),
    };
}

/** Returns a link to another node's page, or null unless `url` is an HTTP or HTTPS URL. */
export function link(url, text = url) {
    if (!/^https?:\/\//.test(url ?? "")) return null;
    const made = element("a", "", text);
    made.href = url;
    return made;
}
