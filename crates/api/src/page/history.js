// Stores recent events for the page: how each slot was decided, who led, and what each node did.

const SLOTS_MAX = 300;
const EVENTS_OF_NODE_MAX = 30;
const LEADERS_MAX = 50;

/** The last two digits of a ballot are the id of its leader. */
const IDS = 100;

/** Reports of the same event within this time are merged. */
const SAME_MS = 20_000;
const NEWS_MAX = 50;

/** The kinds of events that appear in the news list. Elections have their own list. */
const NEWS = new Set([
    "stepped-down",
    "restarted",
    "dead",
    "revived",
    "forgotten",
    "diverged",
    "damaged",
    "torn-tail",
    "formation-waits",
    "formation-conflict",
    "not-member",
    "contested",
    "shortage",
    "gossip-refused",
    "other-cluster",
    "config-applied",
    "config-waits",
    "config-refused",
    "config-invalid",
    "access-changed",
    "access-invalid",
]);

/**
 * A node that is cut off reports these events about all other nodes. So they become news only if a
 * second node reports them too.
 */
const HEARSAY = new Set(["dead", "revived"]);

/** The order of a slot's events that have the same timestamp, by their kind. */
const RANK = { propose: 0, accept: 1, chosen: 2, learn: 3, deliver: 4, answer: 5 };

/** Returns the id of the proposer that owns `ballot`. */
export function leaderOf(ballot) {
    return ballot % IDS;
}

/** Recent events, indexed by slot, node and ballot. */
export class History {
    /** A `Slot` for each recent slot number. */
    #slots = new Map();
    /** The newest events of each node, by its name. */
    #nodes = new Map();
    /** For each ballot: its leader, and the time of the election. */
    #leaders = new Map();
    /** For each ballot: the names of the acceptors that promised it. */
    #promises = new Map();
    #news = [];
    #seen = new Set();

    /**
     * Adds an event. Returns false for a duplicate, which is common because a new connection
     * repeats the newest events.
     */
    add(event) {
        const at = Date.parse(event.at);
        const key = `${event.node} ${event.seq} ${at}`;
        if (this.#seen.has(key)) return false;
        this.#remember(key);
        const kept = { ...event, at };
        const ofNode = this.#nodes.get(event.node) ?? [];
        ofNode.push(kept);
        this.#nodes.set(event.node, ofNode.slice(-EVENTS_OF_NODE_MAX));
        if (event.kind === "elected") this.#elected(event.ballot, event.node, at);
        if (event.kind === "promise") this.#promise(event.ballot, event.node);
        else if (event.slot && event.kind in RANK) this.#slot(event.slot).add(kept);
        if (NEWS.has(event.kind)) this.#report(kept);
        return true;
    }

    /**
     * Records that `name` leads with `ballot`, since the estimated time `at`. The leader's own
     * "elected" event overrides this estimate.
     */
    leads(ballot, name, at) {
        if (!this.#leaders.has(ballot)) this.#elected(ballot, name, at);
    }

    /**
     * Returns the terms of all leaders, oldest first. Each has an end time `until`, which is null
     * for the newest. A proposer that was elected after a higher ballot never led, and is omitted.
     */
    leaders() {
        const terms = [];
        let until = null;
        for (const leader of [...this.#leaders.values()].sort((a, b) => b.ballot - a.ballot)) {
            if (until !== null && leader.since >= until) continue;
            terms.unshift({ ...leader, until });
            until = leader.since;
        }
        return terms;
    }

    /** Returns the names of the acceptors that promised `ballot`. */
    promises(ballot) {
        return [...(this.#promises.get(ballot) ?? [])].sort();
    }

    /** Returns the recent events of a node, newest first. */
    eventsOf(node) {
        return [...(this.#nodes.get(node) ?? [])].sort((a, b) => b.at - a.at || b.seq - a.seq);
    }

    /** Returns up to `limit` confirmed events for the news list, newest first. */
    news(limit) {
        const sure = this.#news.filter((event) => event.isSure);
        return sure.sort((a, b) => b.at - a.at).slice(0, limit);
    }

    /** Returns the newest `limit` slots, oldest first. */
    slots(limit) {
        const numbers = [...this.#slots.keys()].sort((a, b) => a - b);
        return numbers.slice(-limit).map((number) => this.#slots.get(number));
    }

    /** Returns the `Slot` with this number, or undefined if no event of it is stored. */
    slot(number) {
        return this.#slots.get(number);
    }

    #elected(ballot, name, at) {
        this.#leaders.set(ballot, { ballot, name, since: at });
        if (this.#leaders.size > LEADERS_MAX) this.#leaders.delete(Math.min(...this.#leaders.keys()));
    }

    #slot(number) {
        let slot = this.#slots.get(number);
        if (!slot) {
            slot = new Slot(number);
            this.#slots.set(number, slot);
            if (this.#slots.size > SLOTS_MAX) this.#slots.delete(Math.min(...this.#slots.keys()));
        }
        return slot;
    }

    /** Adds an event to the news. If several nodes report the same event, the first is kept. */
    #report(event) {
        const about = (it) => `${it.kind} ${it.peer ?? it.node} ${it.ballot}`;
        const isSame = (it) => about(it) === about(event) && Math.abs(it.at - event.at) < SAME_MS;
        const known = this.#news.find(isSame);
        if (known) {
            known.isSure ||= known.node !== event.node;
            return;
        }
        this.#news.push({ ...event, isSure: !HEARSAY.has(event.kind) });
        this.#news = this.#news.slice(-NEWS_MAX);
    }

    #promise(ballot, acceptor) {
        const names = this.#promises.get(ballot) ?? new Set();
        this.#promises.set(ballot, names.add(acceptor));
        if (this.#promises.size > LEADERS_MAX) {
            this.#promises.delete(Math.min(...this.#promises.keys()));
        }
    }

    #remember(key) {
        this.#seen.add(key);
        if (this.#seen.size > 20_000) {
            this.#seen = new Set([...this.#seen].slice(-10_000));
        }
    }
}

/** The events of one slot, and the state that they imply. */
export class Slot {
    /** The highest ballot seen for this slot. A later leader can propose the slot again. */
    ballot = null;
    /** The node that proposed the slot with this ballot, and the time of the proposal. */
    leader = null;
    proposedAt = null;
    /** When each acceptor voted, by name. */
    votes = new Map();
    chosenAt = null;
    /** When each learner delivered the slot, by name. */
    delivered = new Map();
    /** The highest index of the list after this slot. */
    index = null;
    /** How many values the slot added to the list. Older learners do not report this. */
    values = null;
    /** The revision of the keys after this slot, if it changed any. */
    revision = null;
    /** The node that responded to the writer, and the time of the response. */
    answeredBy = null;
    answeredAt = null;
    events = [];

    constructor(number) {
        this.number = number;
        this.seenAt = performance.now();
    }

    add(event) {
        this.events.push(event);
        if (event.ballot && ["propose", "accept", "chosen"].includes(event.kind)) {
            if (this.ballot !== null && event.ballot < this.ballot) return;
            if (event.ballot > (this.ballot ?? 0)) this.#restart(event.ballot);
        }
        switch (event.kind) {
            case "propose":
                this.leader = event.node;
                this.proposedAt = event.at;
                break;
            case "accept":
                this.votes.set(event.node, event.at);
                break;
            case "chosen":
                this.leader ??= event.node;
                this.chosenAt = event.at;
                break;
            case "deliver":
                this.delivered.set(event.node, event.at);
                this.index = event.index ?? this.index;
                this.values = event.values ?? this.values;
                this.revision = event.revision ?? this.revision;
                break;
            case "answer":
                this.answeredBy = event.node;
                this.answeredAt = event.at;
                break;
        }
    }

    /** The milliseconds from the proposal to the response, or null if either event is missing. */
    get took() {
        if (this.proposedAt === null || this.answeredAt === null) return null;
        return Math.max(0, this.answeredAt - this.proposedAt);
    }

    /** Whether the slot changed keys, and added nothing to the list. */
    get isOfKeys() {
        return this.revision !== null && this.values === 0;
    }

    /** Whether a majority has voted for the slot. */
    get isChosen() {
        return this.chosenAt !== null || this.delivered.size > 0;
    }

    /** Whether the proposal, a delivery and the response to the writer have all been seen. */
    get isWhole() {
        return this.leader !== null && this.delivered.size > 0 && this.answeredBy !== null;
    }

    /** Returns all events of the slot in chronological order. */
    story() {
        return [...this.events].sort((a, b) => a.at - b.at || RANK[a.kind] - RANK[b.kind]);
    }

    #restart(ballot) {
        this.ballot = ballot;
        this.leader = null;
        this.proposedAt = null;
        this.votes.clear();
        this.chosenAt = null;
    }
}
