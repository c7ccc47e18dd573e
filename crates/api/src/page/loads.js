// Draws the two tables of the page of the load: one row for each prefix, and one for each caller.

import { field, toName } from "./bytes.js";
import { byId, element, keep, setText } from "./dom.js";
import { linkTo } from "./place.js";
import { linkToPrefix } from "./prefixes.js";
import { bytes, count, say } from "./words.js";

const size = (number) => bytes(Math.round(number));

/** The columns of both tables, each with the `field` of a row that it shows. */
const LOAD_COLUMNS = [
    { field: "writes_per_s", title: "top_writes", format: count },
    { field: "reads_per_s", title: "top_reads", format: count },
    { field: "written_bytes_per_s", title: "top_written", format: size },
    { field: "read_bytes_per_s", title: "top_read", format: size },
    { field: "watches", title: "top_watches", format: count },
    { field: "streams", title: "top_streams", format: count },
];

/** The columns that only prefixes have. */
const SIZE_COLUMNS = [
    { field: "keys", title: "view_keys", format: count },
    { field: "bytes", title: "top_size", format: size },
    { field: "history_bytes", title: "versions", format: size },
    { field: "event_bytes", title: "top_events", format: size },
];

/** For each order, the fields whose sum ranks the rows. The first order is the default. */
export const ORDERS = {
    calls: ["writes_per_s", "reads_per_s"],
    writes: ["writes_per_s"],
    reads: ["reads_per_s"],
    bytes: ["written_bytes_per_s", "read_bytes_per_s"],
    watches: ["watches", "streams"],
    size: ["bytes", "history_bytes", "event_bytes"],
};

/** Shows the rows of `top`, a response of `GET /top` with the order `sort`. */
export function show(top, sort) {
    const prefixes = top.prefixes.map(prefixRow);
    showTable("prefixes", prefixes, [...LOAD_COLUMNS, ...SIZE_COLUMNS], ORDERS[sort]);
    showTable("callers", top.callers.map(callerRow), LOAD_COLUMNS, ORDERS[sort]);
}

/**
 * Describes a row. Its `name` is chosen by a caller, and its `label` is a text of the page. They are
 * styled differently, so that no name can pass for a label.
 */
function prefixRow(load) {
    const path = field(load, "name");
    const id = `${load.kind} ${path}`;
    if (load.kind === "folder") return { id, load, name: toName(path), link: linkToPrefix(path) };
    return { id, load, label: say(`top_kind_${load.kind}`) };
}

function callerRow(load) {
    if (load.name === null) return { id: "other", load, label: say("top_other_callers") };
    const caller = field(load, "name");
    return { id: `caller ${caller}`, load, name: toName(caller), link: linkTo({ caller }) };
}

function showTable(name, rows, columns, rankedFields) {
    const table = byId(name);
    table.hidden = rows.length === 0;
    byId(`${name}-none`).hidden = rows.length > 0;
    const titles = [{ title: `top_${name}_column` }, ...columns];
    keep(table.tHead.rows[0], titles, (column) => column.title, makeTitle, (cell, column) => {
        setText(cell, say(column.title));
        cell.classList.toggle("is-ranked", rankedFields.includes(column.field));
    });
    const weight = (row) => rankedFields.reduce((sum, it) => sum + (row.load[it] ?? 0), 0);
    const total = rows.reduce((sum, row) => sum + weight(row), 0);
    const update = (line, row) => {
        const [title, ...cells] = line.cells;
        updateName(title, row, total > 0 ? weight(row) / total : null);
        columns.forEach((column, at) => updateFigure(cells[at], column, row.load[column.field]));
    };
    keep(table.tBodies[0], rows, (row) => row.id, (row) => makeLine(row, columns), update);
}

function makeTitle() {
    const cell = element("th", "");
    cell.scope = "col";
    return cell;
}

function makeLine(row, columns) {
    const name = row.link ? element("a", "", element("code", "", row.name)) : element("em", "");
    const title = element("th", "", name, element("span", "share", element("span", "")));
    title.scope = "row";
    return element("tr", "", title, ...columns.map(() => element("td", "")));
}

/** Updates the first cell of a row. `share` is the row's fraction of the table's total, or null. */
function updateName(cell, row, share) {
    const [name, bar] = cell.children;
    if (row.link) name.href = row.link;
    else setText(name, row.label);
    bar.hidden = share === null;
    bar.firstElementChild.style.width = `${100 * (share ?? 0)}%`;
}

function updateFigure(cell, column, number) {
    setText(cell, Number.isFinite(number) ? column.format(number) : say("none"));
    cell.classList.toggle("is-zero", !number);
    // A narrow window has no row of titles, and shows this label beside the figure.
    cell.dataset.label = say(column.title);
}
