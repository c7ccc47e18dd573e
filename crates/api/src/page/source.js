// The connection to the node: one stream that brings events and the state of the cluster, and calls.

/** The longest pause between two tries to connect, and the first one. */
const PAUSE_MS_MAX = 10_000;
const PAUSE_MS_MIN = 500;

/** The node sends its state each second. After this long without it, the connection is dead. */
const SILENCE_MS_MAX = 8_000;

/** A node waits 30 seconds for a body, and then some seconds for the outcome. */
const POST_MS_MAX = 45_000;

/**
 * Listens to `cluster/events` and connects again whenever that ends.
 *
 * While nobody sees the page it is not connected: a browser opens only six connections to one node,
 * and a node does no work for a page that nobody looks at.
 *
 * `on` has three functions: `cluster(document)`, `event(event)` and `connected(whether)`.
 */
export function listen(on) {
    let stream = null;
    let pause = PAUSE_MS_MIN;
    let retry = 0;
    let silence = 0;

    function close() {
        clearTimeout(retry);
        clearTimeout(silence);
        stream?.close();
        stream = null;
    }

    function lost() {
        close();
        on.connected(false);
        retry = setTimeout(open, pause);
        pause = Math.min(2 * pause, PAUSE_MS_MAX);
    }

    function expectMore() {
        clearTimeout(silence);
        silence = setTimeout(lost, SILENCE_MS_MAX);
    }

    function open() {
        close();
        stream = new EventSource("cluster/events");
        expectMore();
        stream.addEventListener("cluster", (message) => {
            expectMore();
            pause = PAUSE_MS_MIN;
            on.connected(true);
            on.cluster(JSON.parse(message.data));
        });
        stream.addEventListener("message", (message) => on.event(JSON.parse(message.data)));
        stream.addEventListener("error", lost);
    }

    document.addEventListener("visibilitychange", () => {
        if (document.hidden) close();
        else open();
    });
    if (!document.hidden) open();
}

/**
 * Posts JSON to a path beside this page: `body` is an object, or its JSON as text. Returns the status
 * and the JSON of the answer; the status is 0 if no answer came.
 */
export async function post(path, body, headers = {}) {
    try {
        const answer = await fetch(path, {
            method: "POST",
            headers: { "Content-Type": "application/json", ...headers },
            body: typeof body === "string" ? body : JSON.stringify(body),
            signal: AbortSignal.timeout(POST_MS_MAX),
        });
        return { status: answer.status, body: await answer.json().catch(() => ({})) };
    } catch {
        return { status: 0, body: {} };
    }
}

/**
 * A new idempotency key. `crypto.randomUUID` exists only on pages that came over HTTPS or from this
 * machine.
 */
export function randomKey() {
    const numbers = crypto.getRandomValues(new Uint32Array(4));
    return `page-${[...numbers].map((number) => number.toString(16).padStart(8, "0")).join("")}`;
}

/** Parses JSON. The ids of leases become text, because a number cannot have all their digits. */
export function parse(text) {
    const isId = (name, value) => (name === "id" || name === "lease") && typeof value === "number";
    return JSON.parse(text, (name, value, context) =>
        isId(name, value) ? (context?.source ?? String(value)) : value,
    );
}

/**
 * Gets JSON from a path beside this page. Throws an error with the reason that the node gives, and
 * with its `status`.
 */
export async function get(path) {
    const answer = await fetch(path, { signal: AbortSignal.timeout(SILENCE_MS_MAX) }).catch(() => null);
    if (!answer) throw new Error();
    const text = await answer.text();
    if (answer.ok) return parse(text);
    const isProblem = answer.headers.get("Content-Type")?.includes("json");
    const error = new Error(reasonOf(answer.status, isProblem ? JSON.parse(text) : {}));
    throw Object.assign(error, { status: answer.status });
}

/** What a problem document says to people. */
export function reasonOf(status, { error, detail = error ?? String(status), hint }) {
    return hint ? `${detail}; ${hint}` : detail;
}
