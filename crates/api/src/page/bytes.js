// Keys and values are bytes. The page keeps them as strings with one character for each byte.

import { visible } from "./dom.js";

/** A function takes only so many arguments. */
const CHUNK_BYTES = 8192;

/** The bytes of `text` in UTF-8. */
export function fromText(text) {
    const array = new TextEncoder().encode(text);
    let bytes = "";
    for (let at = 0; at < array.length; at += CHUNK_BYTES) {
        bytes += String.fromCharCode.apply(null, array.subarray(at, at + CHUNK_BYTES));
    }
    return bytes;
}

/** The field `name` of an answer, which has it as text or in base64. */
export function field(object, name) {
    return name in object ? fromText(object[name]) : atob(object[`${name}_base64`] ?? "");
}

/** `bytes` as a part of a URL. */
export function toUrl(bytes) {
    return bytes.replace(/[^\w./~-]/g, (byte) => `%${hex(byte)}`);
}

/** The bytes that a part of a URL stands for. */
export function fromUrl(text) {
    const byte = (_, digits) => String.fromCharCode(parseInt(digits, 16));
    return fromText(text).replace(/%([0-9a-f]{2})/gi, byte);
}

/** `bytes` as text, or null if they are not UTF-8. A byte order mark stays. */
export function utf8(bytes) {
    const array = new Uint8Array(bytes.length);
    for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
    try {
        return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(array);
    } catch {
        return null;
    }
}

/** `bytes` as text. If they are not UTF-8, all but ASCII are written as \x escapes. */
export function toText(bytes) {
    return utf8(bytes) ?? toAscii(bytes);
}

/** `bytes` with all but printable ASCII written as \x escapes. */
export function toAscii(bytes) {
    return bytes.replace(/[^ -~]/g, (byte) => `\\x${hex(byte)}`);
}

/** `bytes` as one line for people, cut after `most` characters. */
export function toLine(bytes, most = 200) {
    return cut(visible(toText(bytes)), most);
}

/** `text`, or its first `most` characters and an ellipsis. */
export function cut(text, most) {
    return text.length > most ? `${text.slice(0, most)}…` : text;
}

function hex(byte) {
    return byte.charCodeAt(0).toString(16).padStart(2, "0");
}
