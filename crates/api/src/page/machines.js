// Shows the machines of a cluster, if its configuration has any. lanes.js shows their nodes.

import { byId, element, keep, setText } from "./dom.js";
import { names, say } from "./words.js";

const SILENT = ["down", "no answer"];

/** Returns the name of the machine that runs the node `name`, or undefined. */
export function machineOf(cluster, name) {
    return cluster.machines?.find((machine) => machine.nodes.includes(name))?.name;
}

/** Shows a row for each machine. Returns how many are healthy. */
export function show(cluster) {
    const machines = (cluster.machines ?? []).map(({ name, nodes: own }) => {
        const nodes = cluster.nodes.filter((node) => own.includes(node.name));
        return { name, nodes, ill: nodes.filter((node) => !node.healthy) };
    });
    byId("machines-card").hidden = machines.length === 0;
    keep(byId("machines"), machines, (machine) => machine.name, makeRow, updateRow);
    return machines.filter((machine) => machine.ill.length === 0).length;
}

function makeRow({ name }) {
    const parts = [element("span", "light"), element("span", "name", name)];
    return element("li", "", ...parts, element("span", "state"), element("span", "address"));
}

function updateRow(row, { nodes, ill }) {
    const isLeader = nodes.some((node) => node.state === "leader");
    row.classList.toggle("is-leader", isLeader);
    row.classList.toggle("is-bad", ill.length > 0);
    let state = say(isLeader ? "state_leader" : "machine_healthy");
    if (ill.length > 0) state = say("machine_ill", { nodes: names(ill.map((node) => node.name)) });
    if (nodes.every((node) => SILENT.includes(node.state))) state = say("state_down");
    setText(row.querySelector(".state"), state);
    setText(row.querySelector(".address"), nodes.find((node) => node.role === "client")?.api ?? "");
}
