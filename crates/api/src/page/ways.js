// Chooses which write or election the page animates next, and writes the captions. One such
// animation is called a "way".

import { leaderOf } from "./history.js";
import { clock, count, milliseconds, names, say } from "./words.js";

/** An election that is older than this is not animated. */
const NEWS_MS = 5000;

/** How long after a slot's first event its last votes may still arrive. */
const SETTLE_MS = 400;

/** How long to wait for all events of a requested slot. Under load, they may never arrive. */
const TIMEOUT_MS = 4000;

/** A list with more names than this is shown as a count. */
const NAMED_MAX = 4;

/** If at least this many slots lie between two animations, the caption says that it is a sample. */
const SKIPPED_MIN = 3;

/** Above this many writes per second, the node omits the events of some slots. */
const BUSY_PER_S = 10;

/** With more lines than this between two lanes, only some are drawn. */
const LINES_MAX = 40;

/** Chooses the animations that flight.js plays. */
export class Ways {
    #history;
    #cluster = null;
    #cut;
    /** A slot or an election to animate before all others. For a slot, `until` is the deadline. */
    #wanted = null;
    #lastSlot = 0;
    /** The slot that is being animated, or null during an election. */
    #shown = null;

    /** `cut()` ends the current animation. */
    constructor(history, cut) {
        this.#history = history;
        this.#cut = cut;
    }

    /** Stores the newest state of the cluster. */
    see(cluster) {
        this.#cluster = cluster;
    }

    /** Interrupts the current animation, and shows `slot` as soon as its events are complete. */
    want(slot) {
        this.#wanted = { slot, until: performance.now() + TIMEOUT_MS };
        this.#cut();
    }

    /** Shows an election now, if it has just happened. */
    elected(event, now) {
        if (now - Date.parse(event.at) > NEWS_MS) return;
        this.#wanted = { ballot: event.ballot };
        this.#cut();
    }

    /**
     * Returns the next animation, or null while there is nothing new. A slot whose animation was
     * interrupted (`wasCut`) is shown again, unless there is a newer slot.
     */
    next(wasCut) {
        if (!this.#cluster) return null;
        if (wasCut && this.#shown) this.#lastSlot = Math.min(this.#lastSlot, this.#shown - 1);
        if (this.#wanted?.until < performance.now()) this.#wanted = null;
        const wanted = this.#wanted;
        if (wanted?.ballot) {
            this.#wanted = null;
            this.#shown = null;
            return this.#election(wanted.ballot);
        }
        const slot = wanted ? this.#history.slot(wanted.slot) : this.#newest();
        if (!slot?.isWhole || !isSettled(slot)) return null;
        this.#wanted = null;
        const isSampled = this.#lastSlot > 0 && this.#skippedBefore(slot) >= SKIPPED_MIN;
        this.#lastSlot = Math.max(this.#lastSlot, slot.number);
        this.#shown = slot.number;
        return this.#write(slot, isSampled);
    }

    /**
     * Estimates how many slots were skipped since the last animation. Slots that only advance the
     * clock of the leases are not counted.
     */
    #skippedBefore(slot) {
        const isBusy = this.#cluster.rates?.writes_per_s > BUSY_PER_S;
        if (isBusy) return slot.number - this.#lastSlot - 1;
        const isBetween = ({ number }) => this.#lastSlot < number && number < slot.number;
        return this.#history.slots(100).filter(isBetween).length;
    }

    #newest() {
        const slots = this.#history.slots(100);
        const newest = slots.findLast((slot) => slot.isWhole && isSettled(slot));
        return newest && newest.number > this.#lastSlot ? newest : null;
    }

    #nodes(role) {
        return this.#cluster.nodes.filter((node) => node.role === role).map((node) => node.name);
    }

    #write(slot, isSampled) {
        const { leader, answeredBy: client } = slot;
        const voters = [...slot.votes.keys()].sort();
        const learners = [...slot.delivered.keys()].sort();
        const first = learners.reduce((a, b) => (slot.delivered.get(b) < slot.delivered.get(a) ? b : a));
        const facts = { client, leader, slot: count(slot.number), index: count(slot.index) };
        const steps = [
            { text: say("step_client", facts), legs: [[client, leader]], active: [client] },
            {
                text: say("step_propose", facts),
                legs: voters.map((acceptor) => [leader, acceptor]),
                active: [leader],
            },
            { text: this.#voters("step_vote", voters), legs: [], active: voters },
            {
                text: say(learnStep(slot), { ...facts, revision: count(slot.revision) }),
                legs: pairs(voters, learners),
                active: voters,
            },
            { text: say("step_answer", facts), legs: [[first, client]], active: [first] },
        ];
        // Omit the first step if the value was written at the leader itself.
        const shown = client === leader ? steps.slice(1) : steps;
        const took = slot.took === 0 ? `< ${milliseconds(1)}` : milliseconds(slot.took);
        const title = say("way_of", { slot: facts.slot, time: clock(slot.answeredAt), took });
        return { title: isSampled ? `${title} ${say("sampled")}` : title, steps: shown };
    }

    #election(ballot) {
        const id = leaderOf(ballot);
        const leader = this.#cluster.nodes.find((node) => node.id === id)?.name;
        const voters = this.#history.promises(ballot);
        if (!leader) return null;
        return {
            title: say("way_election"),
            steps: [
                {
                    text: say("step_ask", { leader }),
                    legs: this.#nodes("acceptor").map((acceptor) => [leader, acceptor]),
                    active: [leader],
                },
                {
                    text: this.#voters("step_promise", voters),
                    legs: voters.map((acceptor) => [acceptor, leader]),
                    active: voters,
                },
                { text: say("step_elected", { leader }), legs: [], active: [leader] },
            ],
        };
    }

    #voters(key, voters) {
        const isShort = voters.length <= NAMED_MAX;
        const need = this.#cluster.quorum.need;
        const facts = { acceptors: names(voters), count: count(voters.length), need };
        return say(isShort ? key : `${key}_many`, facts);
    }
}

function learnStep(slot) {
    if (slot.isOfKeys) return "step_learn_keys";
    if (slot.values === 0) return "step_learn_nothing";
    return slot.index === null ? "step_learn_only" : "step_learn";
}

function isSettled(slot) {
    return performance.now() - slot.seenAt >= SETTLE_MS;
}

/**
 * Pairs each of `some` with each of `others`. If that gives too many lines, returns just enough
 * pairs to include every node.
 */
function pairs(some, others) {
    if (some.length * others.length <= LINES_MAX) {
        return some.flatMap((one) => others.map((other) => [one, other]));
    }
    const count = Math.max(some.length, others.length);
    return Array.from({ length: count }, (_, at) => [some[at % some.length], others[at % others.length]]);
}
