// Reads the events with one prefix: the newest events, new events as they arrive, and older events.
//
// New events are read as pages that wait for an event, and not as a stream. `EventSource` hides the
// reason of a failure, and a stream would make the page download every event of a busy list.

import { field, toUrl } from "./bytes.js";
import { indent, parseKeepingSource } from "./json.js";
import { get } from "./source.js";
import { VALUE_CHARS_MAX } from "./version.js";

/** How long a request waits for a new event. It must be well below the timeout of `get`. */
const WAIT_MS = 3000;

/** The maximum number of events that a feed holds. */
const EVENTS_MAX = 1000;

/** A page can be short, so one read of older events makes up to this many requests. */
const OLDER_PAGES_MAX = 10;

/** A feed that has not reached the end of the list with this many pages skips to the end. */
const PAGES_BEHIND_MAX = 3;

/**
 * Consecutive events with one prefix. No event is ever missing between two events of the feed: if
 * the feed cannot continue where it has stopped, it starts again with the newest events.
 *
 * Only one read may run at a time. A read that fails or is cancelled can be repeated.
 */
export class Feed {
    /** The events, newest first. Each has an `index`, a `name`, a `time` and an indented `value`. */
    events = [];
    /** The index at which the list begins, or null before the first read. */
    oldestIndex = null;
    /** The problem document of the last time that a restore or retention interrupted the feed. */
    gap = null;

    #prefix;
    #pageEvents;
    /** New events push the oldest events out when the feed has this many. */
    #countMax;
    /** The cursor after the newest event, or null if the feed must start again. */
    #cursor = null;
    /** The query option with which older events are read, or null if there are none. */
    #older = null;
    #pagesBehind = 0;

    /** Creates an empty feed that begins with the newest `count` events with `prefix`. */
    constructor(prefix, count) {
        this.#prefix = prefix;
        this.#pageEvents = count;
    }

    /** Whether the list may have events before the oldest event of the feed. */
    get hasOlder() {
        return this.#older !== null;
    }

    /** Reads the newest events at first. Later calls wait a short time for new events. */
    async readNewer(signal) {
        if (this.#cursor === null) return this.#start(signal);
        const query = `cursor=${this.#cursor}&limit=${this.#pageEvents}&wait_ms=${WAIT_MS}`;
        const page = await this.#read(query, signal).catch((error) => this.#onFailure(error));
        if (page === null) return this.#start(signal);
        this.#cursor = page.cursor;
        this.events.unshift(...page.events.map(toEvent).reverse());
        if (this.events.length > this.#countMax) {
            this.events.length = this.#countMax;
            this.#older = `from=${this.events.at(-1).index}`;
        }
        this.#pagesBehind = page.has_more ? this.#pagesBehind + 1 : 0;
        if (this.#pagesBehind >= PAGES_BEHIND_MAX) this.#cursor = null;
    }

    /** Reads the next older events. If the feed gets too long, it drops its newest events. */
    async readOlder(signal) {
        const end = this.events.at(-1)?.index ?? Infinity;
        const found = await this.#readBackwards(this.#older, end, signal).catch((error) =>
            this.#onFailure(error),
        );
        if (found === null) return this.#start(signal);
        this.events.push(...found.events);
        this.#older = found.older;
        if (this.events.length > EVENTS_MAX) {
            this.events = this.events.slice(-EVENTS_MAX);
            this.#cursor = null;
        }
        this.#countMax = Math.max(this.#countMax, this.events.length);
    }

    /** Replaces the events by the newest events. Both directions begin at the same cursor. */
    async #start(signal) {
        const { cursor } = await this.#read("last=1&values=false", signal);
        const found = await this.#readBackwards(`cursor=${cursor}`, Infinity, signal);
        this.events = found.events;
        this.#older = found.older;
        this.#cursor = cursor;
        this.#countMax = this.#pageEvents;
        this.#pagesBehind = 0;
    }

    /**
     * Reads one page's worth of events below the index `end`, from the position `older` on. Returns
     * the `events`, and the position of still `older` events.
     */
    async #readBackwards(older, end, signal) {
        const events = [];
        for (let pages = 0; pages < OLDER_PAGES_MAX; pages++) {
            const limit = this.#pageEvents - events.length;
            if (older === null || limit === 0) break;
            const page = await this.#read(`reverse=true&${older}&limit=${limit}`, signal);
            events.push(...page.events.filter((event) => event.index < end).map(toEvent));
            older = page.has_more ? `cursor=${page.cursor}` : null;
        }
        return { events, older };
    }

    async #read(query, signal) {
        const decode = (text) => parseKeepingSource(text, "value");
        const page = await get(`../events?prefix=${toUrl(this.#prefix)}&${query}`, { signal, decode });
        signal.throwIfAborted();
        this.oldestIndex = page.oldest_index ?? 1;
        return page;
    }

    /** Returns null if `error` says that the position of the feed is gone. Otherwise throws it. */
    #onFailure(error) {
        if (error.status !== 410) throw error;
        this.gap = error.problem;
        this.#cursor = null;
        return null;
    }
}

function toEvent(event) {
    return {
        index: event.index,
        name: field(event, "key"),
        time: Date.parse(event.time),
        value: indent(event.value, VALUE_CHARS_MAX),
    };
}
