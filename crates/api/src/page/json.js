// Formats JSON for display. The functions work on the tokens of the text, because parsing and
// serializing would round large numbers, reorder members and drop duplicate members.

import { cut } from "./bytes.js";

/** A string, a punctuation mark, or a number or keyword. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;

const INDENT = "  ";

const opens = (token) => token === "{" || token === "[";
const closes = (token) => token === "}" || token === "]";

/** Whether `text` is a JSON object or array. */
export function isStructured(text) {
    if (!/^\s*[{[]/.test(text)) return false;
    try {
        JSON.parse(text);
        return true;
    } catch {
        return false;
    }
}

/**
 * Returns the valid JSON `text` with one member on each line, truncated after `most` characters.
 * Only the whitespace between tokens changes.
 */
export function indent(text, most) {
    let result = "";
    let depth = 0;
    let previous = "";
    for (const [token] of text.matchAll(TOKEN)) {
        if (closes(token)) depth -= 1;
        // An empty object or array stays on one line.
        const beginsLine = previous === "," || opens(previous) !== closes(token);
        if (beginsLine) result += `\n${INDENT.repeat(depth)}`;
        result += token === ":" ? ": " : token;
        if (result.length > most) break;
        if (opens(token)) depth += 1;
        previous = token;
    }
    return cut(result, most);
}

/**
 * Parses the JSON `text`, but returns each member called `name` as a string with its source text,
 * so that its numbers keep all their digits.
 */
export function parseKeepingSource(text, name) {
    const tokens = text.matchAll(TOKEN);
    const quotedName = JSON.stringify(name);
    let result = "";
    let previous = "";
    for (const [token] of tokens) {
        result += token;
        if (token === ":" && previous === quotedName) result += JSON.stringify(takeValue(tokens));
        previous = token;
    }
    return JSON.parse(result);
}

/** Takes the tokens of one value from the iterator `tokens`, and returns them as one text. */
function takeValue(tokens) {
    let source = "";
    let depth = 0;
    do {
        const [token] = tokens.next().value;
        source += token;
        if (opens(token)) depth += 1;
        if (closes(token)) depth -= 1;
    } while (depth > 0);
    return source;
}
