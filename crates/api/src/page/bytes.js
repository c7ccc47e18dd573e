// Keys and values are bytes. The page keeps them as strings with one character for each byte.

import { visible } from "./dom.js";

/** Bytes are converted in chunks, because a function call takes a limited number of arguments. */
const CHUNK_BYTES = 8192;

/** Returns the UTF-8 bytes of `text`. */
export function fromText(text) {
    const array = new TextEncoder().encode(text);
    let bytes = "";
    for (let at = 0; at < array.length; at += CHUNK_BYTES) {
        bytes += String.fromCharCode.apply(null, array.subarray(at, at + CHUNK_BYTES));
    }
    return bytes;
}

/** Returns the bytes of the field `name` of a response, which has them as text or in base64. */
export function field(object, name) {
    return name in object ? fromText(object[name]) : atob(object[`${name}_base64`] ?? "");
}

/** Percent-encodes `bytes` for use in a URL. */
export function toUrl(bytes) {
    return bytes.replace(/[^\w./~-]/g, (byte) => `%${hex(byte)}`);
}

/** Decodes a percent-encoded part of a URL into bytes. */
export function fromUrl(text) {
    const byte = (_, digits) => String.fromCharCode(parseInt(digits, 16));
    return fromText(text).replace(/%([0-9a-f]{2})/gi, byte);
}

/** Decodes `bytes` as UTF-8, or returns null if they are invalid. Keeps a byte order mark. */
export function utf8(bytes) {
    const array = new Uint8Array(bytes.length);
    for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
    try {
        return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(array);
    } catch {
        return null;
    }
}

/** Returns `bytes` as text. If they are not UTF-8, non-ASCII bytes become \x escapes. */
export function toText(bytes) {
    return utf8(bytes) ?? toAscii(bytes);
}

/** Returns `bytes` with everything but printable ASCII written as \x escapes. */
export function toAscii(bytes) {
    return bytes.replace(/[^ -~]/g, (byte) => `\\x${hex(byte)}`);
}

/** Returns `bytes` as one line for display, truncated after `most` characters. */
export function toLine(bytes, most = 200) {
    return cut(visible(toText(bytes)), most);
}

/**
 * Returns the name of a key, an event or a caller for display, like `toLine`. Spaces that a reader
 * would overlook become "␣": those at either end, beside a slash, or beside another space. Other
 * kinds of spaces, and a real "␣", become escapes.
 */
export function toName(bytes, most = 200) {
    const escape = (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, "0")}`;
    const text = visible(toText(bytes)).replace(/(?! )[\p{Zs}␣]/gu, escape);
    const marked = text.replace(/ +/g, (spaces, at) => {
        const neighbours = [text[at - 1] ?? "/", text[at + spaces.length] ?? "/"];
        return spaces.length > 1 || neighbours.includes("/") ? "␣".repeat(spaces.length) : spaces;
    });
    return cut(marked, most);
}

/** Truncates `text` after `most` characters, and adds an ellipsis if it was longer. */
export function cut(text, most) {
    return text.length > most ? `${text.slice(0, most)}…` : text;
}

function hex(byte) {
    return byte.charCodeAt(0).toString(16).padStart(2, "0");
}
