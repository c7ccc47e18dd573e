// The connection to the node: one stream with the events and the state of the cluster, and helpers
// for single requests.

/** The longest pause between two attempts to connect, and the first pause. */
const PAUSE_MS_MAX = 10_000;
const PAUSE_MS_MIN = 500;

/** The node sends its state each second. After this long without it, the connection is dead. */
const SILENCE_MS_MAX = 8_000;

/** The timeout of a POST. A node waits 30 s for the body, and some seconds for the outcome. */
const POST_MS_MAX = 45_000;

/**
 * Listens to `cluster/events`, and reconnects whenever the stream ends.
 *
 * A hidden page disconnects, because a browser opens only six connections to one node, and a node
 * should do no work for a page that is not visible.
 *
 * `on` has three callbacks: `cluster(document)`, `event(event)` and `connected(whether)`.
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
 * Posts JSON to a path relative to this page. `body` is an object, or JSON text. Returns the status
 * and the JSON body of the response. The status is 0 if no response arrived.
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
 * Returns a new idempotency key. `crypto.randomUUID` is not used, because it exists only on pages
 * that were loaded over HTTPS or from localhost.
 */
export function randomKey() {
    const numbers = crypto.getRandomValues(new Uint32Array(4));
    return `page-${[...numbers].map((number) => number.toString(16).padStart(8, "0")).join("")}`;
}

/** Parses JSON. Lease ids become strings, because a number cannot hold all their digits. */
export function parse(text) {
    const isId = (name, value) => (name === "id" || name === "lease") && typeof value === "number";
    return JSON.parse(text, (name, value, context) =>
        isId(name, value) ? (context?.source ?? String(value)) : value,
    );
}

/**
 * Fetches JSON from a path relative to this page. On failure, throws an error with the node's
 * reason as its message, the HTTP `status`, and the `problem` document.
 *
 * `signal` cancels the request, and `decode` converts the text of a successful response.
 */
export async function get(path, { signal, decode = parse } = {}) {
    const timeout = AbortSignal.timeout(SILENCE_MS_MAX);
    const options = { signal: signal ? AbortSignal.any([signal, timeout]) : timeout };
    const answer = await fetch(path, options).catch(() => null);
    if (!answer) throw new Error();
    const text = await answer.text();
    if (answer.ok) return decode(text);
    const isProblem = answer.headers.get("Content-Type")?.includes("json");
    const problem = isProblem ? JSON.parse(text) : {};
    const error = new Error(reasonOf(answer.status, problem));
    throw Object.assign(error, { status: answer.status, problem });
}

/** Returns the message for the user from a problem document. */
export function reasonOf(status, { error, detail = error ?? String(status), hint }) {
    return hint ? `${detail}; ${hint}` : detail;
}
