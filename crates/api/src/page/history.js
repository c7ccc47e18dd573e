// Remembers events for the page: how each slot was decided, who led, and what each node did.

const SLOTS_MAX = 300;
const EVENTS_OF_NODE_MAX = 30;
const LEADERS_MAX = 50;

/** The last two digits of a ballot are the id of its leader. */
const IDS = 100;

/** Reports of the same within this time are one. */
const SAME_MS = 20_000;
const NEWS_MAX = 50;

/** The kinds of events that people should know about. Elections have a list of their own. */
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

/** A node that was cut off says this of all others, so it is news only if a second node says it. */
const HEARSAY = new Set(["dead", "revived"]);

/** The way of a slot: the kinds of its events, in the order of those with the same millisecond. */
const RANK = { propose: 0, accept: 1, chosen: 2, learn: 3, deliver: 4, answer: 5 };

/** The id of the proposer that leads with `ballot`. */
export function leaderOf(ballot) {
    return ballot % IDS;
}

/** Events, sorted by what they belong to. */
export class History {
    /** The way of each slot, by its number. */
    #slots = new Map();
    /** The newest events of each node, by its name. */
    #nodes = new Map();
    /** Each leader with its ballot, and since when it leads. */
    #leaders = new Map();
    /** Which acceptors promised to follow a ballot. */
    #promises = new Map();
    #news = [];
    #seen = new Set();

    /** Takes an event. Returns false if it is known: a new connection repeats the newest ones. */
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

    /** Notes that `name` leads with `ballot`, probably since `at`. Its own event knows better. */
    leads(ballot, name, at) {
        if (!this.#leaders.has(ballot)) this.#elected(ballot, name, at);
    }

    /**
     * All leaders, the oldest first, each with `until`; the newest one has none. The highest ballot
     * leads: who is elected with a lower one after that never led anybody.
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

    /** The names of the acceptors that promised to follow `ballot`. */
    promises(ballot) {
        return [...(this.#promises.get(ballot) ?? [])].sort();
    }

    /** The newest events of a node, the newest first. */
    eventsOf(node) {
        return [...(this.#nodes.get(node) ?? [])].sort((a, b) => b.at - a.at || b.seq - a.seq);
    }

    /** What people should know, the newest first. */
    news(limit) {
        const sure = this.#news.filter((event) => event.isSure);
        return sure.sort((a, b) => b.at - a.at).slice(0, limit);
    }

    /** The newest slots, the oldest first. */
    slots(limit) {
        const numbers = [...this.#slots.keys()].sort((a, b) => a - b);
        return numbers.slice(-limit).map((number) => this.#slots.get(number));
    }

    /** The way of one slot, if it is known. */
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

    /** Many nodes report the same; the first report counts. */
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

/** What happened to one slot. */
export class Slot {
    /** The ballot that counts: a later leader can propose the slot again. */
    ballot = null;
    /** Who proposed it with this ballot, and when. */
    leader = null;
    proposedAt = null;
    /** When each acceptor voted, by name. */
    votes = new Map();
    chosenAt = null;
    /** When each learner delivered it, by name. */
    delivered = new Map();
    /** The highest index of the list after this slot. */
    index = null;
    /** How many values it added to the list. Older learners do not tell. */
    values = null;
    /** The revision of the keys after this slot, if it changed any. */
    revision = null;
    /** The node that answered whoever wrote the value, and when. */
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

    /** How long the write took, in milliseconds, as far as the events tell. */
    get took() {
        if (this.proposedAt === null || this.answeredAt === null) return null;
        return Math.max(0, this.answeredAt - this.proposedAt);
    }

    /** Whether it changed keys, and added nothing to the list. */
    get isOfKeys() {
        return this.revision !== null && this.values === 0;
    }

    /** Whether a majority has voted for it. */
    get isChosen() {
        return this.chosenAt !== null || this.delivered.size > 0;
    }

    /** Whether it is decided, delivered, and answered to somebody who wrote a value. */
    get isWhole() {
        return this.leader !== null && this.delivered.size > 0 && this.answeredBy !== null;
    }

    /** All events, in order of time. */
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
