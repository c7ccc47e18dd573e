// Formats one version of a key, as the node sends it: its value and its metadata.

import { cut, field, toAscii } from "./bytes.js";
import { setText, visible } from "./dom.js";
import { indent, isStructured } from "./json.js";
import { bytes, clock, count, say } from "./words.js";

/** The maximum number of characters shown of a value, on its own and in a list. */
export const VALUE_CHARS_MAX = 10_000;
const SUMMARY_CHARS_MAX = 80;

/** The maximum number of characters shown of a key's name. */
export const NAME_CHARS_MAX = 1000;

/** The indented value of each version, or null if the value is not JSON. */
const indentedValues = new WeakMap();

/** Shows the value of `version` in `node`. Hides `node` if `version` is null or its value empty. */
export function showValue(node, version) {
    showLines(node, version ? valueText(version, VALUE_CHARS_MAX) : "");
}

/**
 * Like `showValue`, but indents JSON while `checkbox` is checked. The checkbox is hidden if
 * indenting would change nothing.
 */
export function showIndentedValue(node, checkbox, version) {
    const indented = version && indentedValue(version);
    checkbox.closest("label").hidden = !indented || indented === version.value.trimEnd();
    checkbox.onchange = () => showIndentedValue(node, checkbox, version);
    if (indented && checkbox.checked) showLines(node, indented);
    else showValue(node, version);
}

/** Shows `text` in `node`, with its line breaks and tabs. Hides `node` if `text` is empty. */
export function showLines(node, text) {
    node.hidden = text === "";
    setText(node, text.replace(/[^\n\t]+/g, visible));
}

/** Returns the start of the value, on one line. */
export function summary(version) {
    return visible(valueText(version, SUMMARY_CHARS_MAX).replace(/[\n\t]/g, " "));
}

/** Describes the size, the revisions, the lease and the author of a version in sentences. */
export function facts(version) {
    const isText = "value" in version;
    const size = isText ? new Blob([version.value]).size : field(version, "value").length;
    const all = say("key_facts", {
        size: bytes(size),
        version: count(version.version),
        revision: count(version.revision),
        created: count(version.created_revision),
    });
    const lease = version.lease ? ` ${say("key_lease", { lease: version.lease })}` : "";
    return `${all}${lease} ${authorship(version)}`.trimEnd();
}

/** Says in a sentence when and by whom a version was written. Empty if neither is known. */
export function authorship(version) {
    if (version.cause === "import") return say("version_imported");
    if (!version.time) return "";
    const time = clock(Date.parse(version.time));
    if (version.cause === "lease_expiry") return say("version_expired", { time });
    if (!version.caller) return say("version_time", { time });
    return say("version_author", { time, caller: visible(version.caller) });
}

/** Returns who or what wrote a version, in a few words. Empty if that is unknown. */
export function writer(version) {
    if (version.cause === "import") return say("writer_import");
    if (version.cause === "lease_expiry") return say("writer_expiry");
    return visible(version.caller ?? "");
}

/** The result is cached, because the page redraws often and a value can have a megabyte. */
function indentedValue(version) {
    if (!indentedValues.has(version)) {
        const text = version.value ?? "";
        indentedValues.set(version, isStructured(text) ? indent(text, VALUE_CHARS_MAX) : null);
    }
    return indentedValues.get(version);
}

function valueText(version, most) {
    return cut(version.value ?? toAscii(field(version, "value").slice(0, most + 1)), most);
}
