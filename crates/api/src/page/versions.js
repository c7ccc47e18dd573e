// The history of the open key: the list of its versions, and the dialog that shows one of them.

import { field, toName } from "./bytes.js";
import { showDifference, showNote } from "./difference.js";
import { byId, element, keep, setText, visible } from "./dom.js";
import { readHistory } from "./store.js";
import {
    NAME_CHARS_MAX,
    authorship,
    facts,
    showIndentedValue,
    summary,
    writer,
} from "./version.js";
import { clock, count, say } from "./words.js";

/** How many versions are listed at first, and how many more each click adds. */
const PAGE_VERSIONS = 10;

/** The versions of one key, newest first and without a gap. */
export class Versions {
    #name;
    #list = [];
    /** The maximum length of the list. A key may change thousands of times a second. */
    #countMax = 0;
    /** The list has every version from this revision on. */
    #from;
    #hasMore = false;
    #isLoading = false;
    /** Why the last read of the history failed, or null. */
    #error = null;
    #restorer;

    /**
     * Creates an empty history of the key `name`. Changes from the revision `from` on must be
     * passed to `add`. `restorer(version)` returns a function that restores that version, or null
     * if that is not possible.
     */
    constructor(name, from, restorer) {
        this.#name = name;
        this.#from = from;
        this.#restorer = restorer;
    }

    /** Adds a change that arrived from the watch. */
    add(change) {
        this.#list.unshift(Object.assign(change, { at: Date.now(), lacksAuthor: true }));
        if (this.#list.length <= this.#countMax) return;
        this.#list.pop();
        this.#from = this.#list.at(-1).revision;
        this.#hasMore = true;
    }

    /** Whether the list has versions from the watch, whose authors have not been requested yet. */
    lacksAuthors() {
        return this.#list.some((version) => version.lacksAuthor);
    }

    /** Reads the times and callers of the newest such versions, which a watch does not carry. */
    async loadAuthors() {
        const wanted = this.#list.filter((version) => version.lacksAuthor).slice(0, PAGE_VERSIONS);
        if (wanted.length === 0) return;
        for (const version of wanted) version.lacksAuthor = false;
        // Without a response, the list keeps the times at which the changes arrived.
        const read = readHistory(this.#name, wanted[0].revision + 1, wanted.length);
        const page = await read.catch(() => ({ versions: [] }));
        for (const { revision, time, caller, cause } of page.versions) {
            const listed = this.#list.find((version) => version.revision === revision);
            if (listed) Object.assign(listed, { time, caller, cause });
        }
    }

    /** Reads the next page of older versions. */
    async loadOlder() {
        if (this.#isLoading) return;
        this.#isLoading = true;
        this.#countMax = this.#list.length + PAGE_VERSIONS;
        const before = this.#from;
        try {
            const page = await readHistory(this.#name, before, PAGE_VERSIONS);
            this.#error = null;
            // New changes have evicted the end of the list meanwhile. Appending this page would
            // leave a gap.
            if (before !== this.#from) return;
            this.#list.push(...page.versions);
            this.#countMax = Math.max(this.#countMax, this.#list.length);
            this.#from = page.versions.at(-1)?.revision ?? before;
            this.#hasMore = page.has_more;
        } catch (error) {
            this.#error = error;
            this.#hasMore = true;
        } finally {
            this.#isLoading = false;
        }
    }

    /** Shows the list. */
    show() {
        const keyOf = (version) => `${version.revision} ${this.#name}`;
        keep(byId("versions"), this.#list, keyOf, makeRow, (row, it) => this.#updateRow(row, it));
        setText(byId("versions-note"), this.#note());
        const older = byId("versions-older");
        const isHidden = !this.#hasMore || this.#error?.status === 404;
        if (isHidden && document.activeElement === older) {
            byId("versions").lastElementChild?.firstElementChild.focus();
        }
        older.hidden = isHidden;
    }

    #note() {
        if (this.#error) return failure(this.#error);
        if (this.#isLoading) return say("loading");
        if (this.#list.length === 0) return say("versions_none");
        const isWhole = this.#list.at(-1).version === 1;
        return isWhole || this.#hasMore ? "" : say("versions_compacted");
    }

    #updateRow({ firstElementChild: opener }, version) {
        opener.onclick = () => this.#open(version);
        const [text, aside] = opener.children;
        const noValue = version.type === "put" ? "value_empty" : "key_deleted";
        if (text.matches("em")) setText(text, say(noValue));
        const revision = say("revision", { revision: count(version.revision) });
        const at = version.time ? Date.parse(version.time) : version.at;
        setText(aside, [writer(version), at && clock(at), revision].filter(Boolean).join(", "));
    }

    async #open(version) {
        inDialog = version;
        const isPut = version.type === "put";
        setText(byId("version-title"), say("version_title", { revision: count(version.revision) }));
        setText(byId("version-key"), toName(this.#name, NAME_CHARS_MAX));
        const deleted = `${say("version_deleted")} ${authorship(version)}`.trimEnd();
        setText(byId("version-facts"), isPut ? facts(version) : deleted);
        showIndentedValue(byId("version-value"), byId("version-indent"), isPut ? version : null);
        restore = isPut ? this.#restorer(version) : null;
        byId("version-restore").hidden = restore === null;
        const difference = byId("version-difference");
        showNote(difference, say("loading"));
        dialog.showModal();
        const before = await this.#valueBefore(version).catch((error) => error);
        if (inDialog !== version) return;
        if (before instanceof Error) showNote(difference, failure(before));
        else if (before === null) showNote(difference, say("version_first"));
        else showDifference(difference, before, field(version, "value"));
    }

    /** Returns the value that `version` replaced, or null if that value is compacted. */
    async #valueBefore({ version, revision }) {
        if (version === 1) return "";
        const listed = revision >= this.#from && this.#list.find((it) => it.revision < revision);
        const earlier = listed || (await readHistory(this.#name, revision, 1)).versions[0];
        return earlier ? field(earlier, "value") : null;
    }
}

const dialog = byId("version");

/** The version that the dialog shows, and the function that restores it. */
let inDialog = null;
let restore = null;

byId("version-close").addEventListener("click", () => dialog.close());
byId("version-restore").addEventListener("click", () => {
    dialog.close();
    restore();
});

function makeRow(version) {
    const text = version.type === "put" ? summary(version) : "";
    const value = element(text === "" ? "em" : "code", "", text);
    const opener = element("button", "", value, element("span", "aside"));
    opener.type = "button";
    opener.setAttribute("aria-haspopup", "dialog");
    return element("li", "", opener);
}

/** Returns the message for a failed read. An older node has no history, and responds with 404. */
function failure(error) {
    if (error.status === 404) return say("versions_unavailable");
    return say("versions_failed", { reason: visible(error.message || say("no_answer")) });
}
