// Shows the difference between two values. The output is bounded, however large the values are.

import { toAscii, utf8 } from "./bytes.js";
import { commonEnds, compare } from "./compare.js";
import { element, visible } from "./dom.js";
import { count, say } from "./words.js";

/** The maximum number of rows in total, and of removed or added lines in one block. */
const ROWS_MAX = 300;
const BLOCK_LINES_MAX = 100;

/** The equal lines that are shown on each side of a change. */
const CONTEXT_LINES = 2;

/**
 * The maximum number of characters shown of a line or its changed part, and of the context on each
 * side of that part.
 */
const LINE_CHARS_MAX = 300;
const CONTEXT_CHARS = 60;

/** Shows in `parent` what changes from the bytes `old` to the bytes `fresh`. */
export function showDifference(parent, old, fresh) {
    if (old === fresh) return showNote(parent, say("difference_none"));
    const texts = [utf8(old), utf8(fresh)];
    const isText = !texts.includes(null);
    const spell = isText ? spellText : spellBytes;
    const lines = (isText ? texts : [old, fresh]).map((it) => (it === "" ? [] : it.split("\n")));
    const { blocks, isCoarse } = compare(...lines);
    const rows = isCoarse ? [note(say("difference_coarse"))] : [];
    let hidden = 0;
    for (const [at, { equal, removed, added }] of blocks.entries()) {
        if (rows.length >= ROWS_MAX) {
            hidden += equal.length + removed.length + added.length;
            continue;
        }
        rows.push(...equalRows(equal, at === 0, at === blocks.length - 1, spell));
        rows.push(...changedRows("del", removed, added, spell));
        rows.push(...changedRows("ins", added, removed, spell));
    }
    if (hidden > 0) rows.push(note(say("difference_more", { count: count(hidden) })));
    parent.replaceChildren(...rows);
}

/** Shows `text` in place of a difference. */
export function showNote(parent, text) {
    parent.replaceChildren(note(text));
}

function spellText(text) {
    return text.replace(/[^\t]+/g, visible);
}

/** Escapes non-ASCII bytes, but keeps the ellipsis that marks a truncated line. */
function spellBytes(bytes) {
    return bytes.replace(/[^…]+/g, toAscii);
}

function note(text) {
    return element("p", "none", text);
}

function equalRows(lines, isFirst, isLast, spell) {
    const row = (line) => element("div", "", element("code", "", spell(start(line, LINE_CHARS_MAX))));
    const [head, tail] = [isFirst ? 0 : CONTEXT_LINES, isLast ? 0 : CONTEXT_LINES];
    const skipped = lines.length - head - tail;
    if (skipped <= 1) return lines.map(row);
    const gap = note(say("difference_equal", { count: count(skipped) }));
    return [...lines.slice(0, head).map(row), gap, ...lines.slice(head + skipped).map(row)];
}

/** Returns rows for `lines`, each marked where it differs from its counterpart in `others`. */
function changedRows(tag, lines, others, spell) {
    const label = say(tag === "ins" ? "difference_added" : "difference_removed");
    const rows = lines.slice(0, BLOCK_LINES_MAX).map((line, at) => {
        const isPaired = at < others.length;
        const parts = isPaired ? marked(line, others[at], spell) : [spell(start(line, LINE_CHARS_MAX))];
        return element(tag, "", element("span", "said", label), element("code", "", ...parts));
    });
    const more = lines.length - rows.length;
    return more > 0 ? [...rows, note(say("difference_more", { count: count(more) }))] : rows;
}

/** Returns the part of `line` that differs from `other` as a mark, with the text around it. */
function marked(line, other, spell) {
    const [head, tail] = commonEnds(line, other);
    const [from, to] = [boundary(line, head, -1), boundary(line, line.length - tail, 1)];
    const changed = spell(start(line.slice(from, to), LINE_CHARS_MAX));
    const first = boundary(line, Math.max(from - CONTEXT_CHARS, 0), -1);
    return [
        (first > 0 ? "…" : "") + spell(line.slice(first, from)),
        changed === "" ? null : element("mark", "", changed),
        spell(start(line.slice(to), CONTEXT_CHARS)),
    ];
}

/** Returns the first `most` characters of `text`, with an ellipsis if there are more. */
function start(text, most) {
    return text.length > most ? `${text.slice(0, boundary(text, most, -1))}…` : text;
}

/** Returns the position `at`, moved by `step` if it would split a surrogate pair. */
function boundary(text, at, step) {
    return /[\udc00-\udfff]/.test(text.charAt(at)) ? at + step : at;
}
