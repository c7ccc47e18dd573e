// Turns bytes into text that a person can edit, and back, without changing a byte.
//
// A text field turns each CR into LF, cannot hold bytes that are not UTF-8, and hides control
// characters. So a draft has one of three forms:
//
//   "text"     the value itself
//   "crlf"     the value with LF in place of CRLF, if all its lines end that way
//   "escapes"  \xff for a byte and \\ for a backslash, which fits any value

import { fromText, toAscii, utf8 } from "./bytes.js";
import { visible } from "./dom.js";
import { say } from "./words.js";

/** Characters that a text field hides or changes. As in `visible`, joiners are exempt. */
const HIDDEN = /(?![\n\t\u200c\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** Returns the simplest draft that can represent `bytes`: its `form` and its `text`. */
export function toDraft(bytes) {
    const text = utf8(bytes);
    if (text !== null && text.search(HIDDEN) < 0) return { form: "text", text };
    if (text !== null && !/(?<!\r)\n/.test(text)) {
        const lines = text.replaceAll("\r\n", "\n");
        if (lines.search(HIDDEN) < 0) return { form: "crlf", text: lines };
    }
    return { form: "escapes", text: escaped(bytes) };
}

/** Returns the bytes of a draft. Throws an error with a message for the user on a bad escape. */
export function fromDraft({ form, text }) {
    if (form === "escapes") return unescaped(text);
    return fromText(form === "crlf" ? text.replaceAll("\n", "\r\n") : text);
}

/** Returns `bytes` in the form "escapes". Line feeds and tabs stay as they are. */
export function escaped(bytes) {
    const doubled = bytes.replaceAll("\\", "\\\\");
    const text = utf8(doubled);
    if (text === null) return doubled.replace(/[^\n\t]+/g, toAscii);
    return text.replace(HIDDEN, (letter) => toAscii(fromText(letter)));
}

/** Returns `bytes` in the form "escapes", for a single-line field. */
export function escapedLine(bytes) {
    return escaped(bytes).replace(/[\n\t]/g, toAscii);
}

/**
 * Converts `text` with escapes into bytes. Throws an error with a message for the user on a bad
 * escape.
 */
export function unescaped(text) {
    const bytes = fromText(text);
    return bytes.replace(/\\(?:x([0-9a-fA-F]{2})|(\\))?/g, (_, digits, backslash, at) => {
        if (digits) return String.fromCharCode(parseInt(digits, 16));
        if (backslash) return backslash;
        const wrong = utf8(bytes.slice(at, at + 4)) ?? "\\";
        throw new Error(say("escapes_bad", { text: visible(wrong) }));
    });
}
