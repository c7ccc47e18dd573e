// Chooses which write or election the page animates next, and writes its caption.

import { leaderOf } from "./history.js";
import { clock, count, milliseconds, names, say } from "./words.js";

/** An election that is older than this is history, and is not shown again. */
const NEWS_MS = 5000;

/** The last votes for a slot may come so long after its first event. */
const SETTLE_MS = 400;

/** How long a wanted way may take to become whole. Under load, a slot may never be shown. */
const TIMEOUT_MS = 4000;

/** Longer lists of names are told as a number. */
const NAMED_MAX = 4;

/** So many slots between two ways mean that values were left out. */
const SKIPPED_MIN = 3;

/** Above so many writes a second, the node leaves out the events of some slots. */
const BUSY_PER_S = 10;

/** More lines than this between two lanes are thinned out. */
const LINES_MAX = 40;

/** Chooses the ways for the stage. */
export class Ways {
    #history;
    #cluster = null;
    #cut;
    /** A slot or an election that goes before all others, and until when. */
    #wanted = null;
    #lastSlot = 0;
    /** The slot that is shown now; null during an election. */
    #shown = null;

    /** `cut()` ends the way that plays. */
    constructor(history, cut) {
        this.#history = history;
        this.#cut = cut;
    }

    /** Takes the newest state of the cluster. */
    see(cluster) {
        this.#cluster = cluster;
    }

    /** Shows this slot now, as soon as its way is whole. */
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
     * The next way, or null while there is nothing new. A slot that an election has interrupted
     * (`wasCut`) comes again, unless there is a newer one.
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

    /** About how many slots since the last way are not shown. Those of the leases' clock do not count. */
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
        // A value can also come through the leader itself.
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

/** Each of `some` with each of `others`; where that is too much to see, each of them once. */
function pairs(some, others) {
    if (some.length * others.length <= LINES_MAX) {
        return some.flatMap((one) => others.map((other) => [one, other]));
    }
    const count = Math.max(some.length, others.length);
    return Array.from({ length: count }, (_, at) => [some[at % some.length], others[at % others.length]]);
}
