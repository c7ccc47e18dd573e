// The live page of a paxosd cluster. This file connects the parts:
//
//   source.js ──events──► history.js ──► slots.js, leaders.js, news.js, ways.js ──► flight.js
//             ──cluster─► lanes.js, figures.js, values.js, and the headline here
//
// `words.js` has all texts, `sheet.js` the details of a node or a slot, `dom.js` small helpers.

import { byId, element, keep, notify, replace, setProse, setText } from "./dom.js";
import * as figures from "./figures.js";
import * as flight from "./flight.js";
import { History } from "./history.js";
import * as lanes from "./lanes.js";
import { offerLanguages } from "./language.js";
import * as leaders from "./leaders.js";
import * as machines from "./machines.js";
import * as news from "./news.js";
import * as sheet from "./sheet.js";
import * as slots from "./slots.js";
import { listen } from "./source.js";
import * as values from "./values.js";
import { Ways } from "./ways.js";
import { clock, count, say, sayFinding, tag } from "./words.js";

/** Events arrive in bursts, so they are collected for this time before redrawing. */
const GATHER_MS = 250;

/**
 * After a lost connection, the page warns once its data is this old. A shorter interruption needs
 * no warning.
 */
const OLD_MS = 3000;

/** The maximum number of buttons beside a finding. */
const ACTS_MAX = 4;

const history = new History();
const ways = new Ways(history, flight.cut);

/** The newest state of the cluster, and when it arrived. */
let cluster = null;
let cameAt = 0;
let isConnected = false;
/** How far the node's clock is ahead of the browser's, in milliseconds. */
let ahead = 0;
let gathering = 0;
let isPaused = false;

const now = () => Date.now() + ahead;

function onCluster(next) {
    // A different cluster has different slots and values, so discard everything by reloading.
    if (cluster?.epoch && next.epoch && cluster.epoch !== next.epoch) location.reload();
    ahead = Date.parse(next.at) - Date.now();
    cameAt = Date.now();
    const { leader } = next;
    if (leader) {
        if (leader.proposal_number) {
            // The digits before the id are the time of the election, unless clocks differ.
            const elected = Math.floor(leader.proposal_number / 100);
            history.leads(leader.proposal_number, leader.name, Math.min(elected, now()));
        }
        const isNew = cluster?.leader?.id !== leader.id && cluster !== null;
        if (isNew) notify(say("new_leader", { node: leaderName(next) }));
    }
    // Outside `paxosd dev`, the reader operates a real cluster, so what has happened comes before
    // the demonstration. Moving the element also changes the order for the keyboard.
    if (cluster === null && !next.controls) byId("way-card").before(byId("recent"));
    for (const node of next.nodes) node.value_count = next.lists?.[node.name]?.values;
    cluster = next;
    ways.see(next);
    figures.add(next);
    show();
}

function onEvent(event) {
    if (!history.add(event)) return;
    if (event.kind === "elected") ways.elected(event, now());
    if (gathering) return;
    gathering = setTimeout(() => {
        gathering = 0;
        showEvents();
    }, GATHER_MS);
}

function onConnected(whether) {
    isConnected = whether;
    showConnection();
    if (!whether) setTimeout(showConnection, OLD_MS);
}

/** Redraws the whole page. */
function show() {
    showConnection();
    if (!cluster) return;
    setText(byId("cluster"), say("cluster", { cluster: cluster.cluster }));
    byId("main").hidden = false;
    showViews();
    showHeadline();
    showFindings();
    lanes.show(cluster, history);
    values.show(cluster);
    // Show a placeholder until the first animation starts.
    if (byId("steps").childElementCount === 0) setText(byId("way-title"), say("way_waits"));
    const last = history.leaders().at(-1);
    const term = last?.name === cluster.leader?.name ? last : undefined;
    figures.show(cluster, term, now());
    showEvents();
}

function showEvents() {
    if (!cluster) return;
    slots.show(cluster, history, (slot) => ways.want(slot.number));
    leaders.show(history, cluster.leader, now());
    news.show(cluster, history);
    sheet.refresh();
}

function showConnection() {
    const state = byId("connection");
    state.className = isConnected ? "is-live" : "";
    const text = cluster ? say("lost") : say("connecting");
    const live = cluster?.asked ? say("live_from", { node: cluster.asked }) : say("live");
    setText(state, isConnected ? live : text);
    const isOld = !isConnected && cluster !== null && Date.now() - cameAt >= OLD_MS;
    byId("lost").hidden = !isOld;
    document.body.classList.toggle("is-old", isOld);
    if (!isOld) return;
    setText(byId("lost-detail"), say("lost_detail", { time: clock(cameAt) }));
    const others = cluster.nodes.filter((node) => node.healthy && node.name !== cluster.asked);
    const links = others.slice(0, 4).map((node) => lanes.link(node.monitor, node.name));
    byId("lost-others").replaceChildren(...links.filter(Boolean).map((it) => element("li", "", it)));
}

/** Returns the name of the leader's machine, or of the leader itself if there are no machines. */
function leaderName(state) {
    return machines.machineOf(state, state.leader.name) ?? state.leader.name;
}

/** Shows the headline, which sums up the state of the cluster. */
function showHeadline() {
    const { leader, nodes, quorum, findings } = cluster;
    const worst = ["error", "warning"].find((it) => findings.some((found) => found.severity === it));
    byId("headline").className = `is-${worst ?? "good"}`;
    const headline = leader ? say("leads", { node: leaderName(cluster) }) : say("no_leader");
    setText(byId("headline-text"), headline);
    document.title = say("title", { headline, cluster: cluster.cluster });
    const acceptors = nodes.filter((node) => node.role === "acceptor").length;
    const well = nodes.filter((node) => node.healthy).length;
    const facts = { have: quorum.have, all: acceptors, need: quorum.need, well, count: nodes.length };
    const wellMachines = machines.show(cluster);
    const health = cluster.machines
        ? say("machines_well", { well: wellMachines, count: cluster.machines.length })
        : say(well === nodes.length ? "all_well" : "some_well", facts);
    setText(byId("headline-note"), `${say("votes", facts)} ${health}`);
    byId("kill-leader").hidden = !cluster.controls;
    byId("kill-leader").disabled = !leader;
}

function showFindings() {
    byId("findings-card").hidden = cluster.findings.length === 0;
    const keyOf = (finding) => `${finding.kind} ${(finding.nodes ?? []).join()} ${tag()}`;
    keep(byId("findings"), cluster.findings, keyOf, makeFinding, updateFinding);
}

function makeFinding() {
    const text = element("div", "", element("p", "text"), element("p", "advice"));
    const row = element("li", "", element("span", "severity"), text, element("div", "acts"));
    return row;
}

function updateFinding(row, finding) {
    const withMachine = (node) => ({ ...node, machine: machines.machineOf(cluster, node.name) });
    const byName = new Map(cluster.nodes.map((node) => [node.name, withMachine(node)]));
    const named = (finding.nodes ?? []).map((name) => byName.get(name)).filter(Boolean);
    const { text, advice, isForeign } = sayFinding(finding, named);
    row.lang = isForeign ? "en" : tag();
    row.className = `finding is-${finding.severity}`;
    setText(row.querySelector(".severity"), say(finding.severity));
    setProse(row.querySelector(".text"), text);
    setProse(row.querySelector(".advice"), advice);
    const stopped = cluster.controls ? named.filter((node) => ["down", "paused"].includes(node.state)) : [];
    const buttons = stopped.slice(0, ACTS_MAX).map(({ name, state }) => {
        const made = lanes.control(state === "down" ? "start" : "resume", name);
        made.textContent += ` ${name}`;
        return made;
    });
    replace(row.querySelector(".acts"), buttons);
}

function showMotion() {
    setText(byId("motion"), say(isPaused ? "play_motion" : "pause_motion"));
}

/** Points the links to the other views at a client node, whose API port serves their data. */
function showViews() {
    const isHere = cluster.send === "send" && !cluster.controls;
    const client = cluster.nodes.find((node) => node.role === "client" && node.healthy);
    const base = isHere ? "." : lanes.link(client?.api) && client.api;
    for (const view of ["keys", "events", "top"]) {
        byId(`view-${view}`).hidden = !base;
        if (base) byId(`view-${view}`).href = `${base}/page/${view}.html`;
    }
}

byId("kill-leader").addEventListener("click", () => lanes.order("kill", cluster.leader.name));
byId("motion").addEventListener("click", () => {
    isPaused = !isPaused;
    flight.pause(isPaused);
    showMotion();
});

offerLanguages(() => {
    showMotion();
    show();
});
slots.start(showEvents);
values.start((slot) => ways.want(slot));
listen({ cluster: onCluster, event: onEvent, connected: onConnected });
flight.play((wasCut) => ways.next(wasCut));
