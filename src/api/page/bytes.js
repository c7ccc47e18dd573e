// Keys and values are bytes. The page keeps them as strings with one character for each byte.

import { visible } from "./dom.js";

/** The bytes of `text` in UTF-8. */
export function fromText(text) {
    return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");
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

/** `bytes` as text. If they are not UTF-8, all but ASCII are written as \x escapes. */
export function toText(bytes) {
    try {
        const array = Uint8Array.from(bytes, (byte) => byte.charCodeAt(0));
        return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(array);
    } catch {
        return bytes.replace(/[^ -~]/g, (byte) => `\\x${hex(byte)}`);
    }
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
