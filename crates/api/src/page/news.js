// Shows recent notable events, such as a node that restarted. Single slots are left out.

import { byId, element, keep, setText, visible } from "./dom.js";
import { clock, sayEvent } from "./words.js";

const SHOWN = 5;

/** Returns the text of `event`. `cluster` supplies the name of the peer that it concerns. */
export function told(event, cluster) {
    const peer = cluster.nodes.find((node) => node.id === event.peer);
    return visible(sayEvent(event, peer?.name));
}

/** Shows the newest news of `history`. */
export function show(cluster, history) {
    const news = history.news(SHOWN);
    byId("news-none").hidden = news.length > 0;
    keep(byId("news"), news, (event) => `${event.node} ${event.seq} ${event.at}`, makeRow, (row, event) => {
        setText(row.firstElementChild, clock(event.at));
        setText(row.lastElementChild, `${event.node}: ${told(event, cluster)}`);
    });
}

function makeRow() {
    return element("li", "", element("span", "when"), element("span", "what"));
}
