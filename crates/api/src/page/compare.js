// Finds the lines in which two texts differ, with a bounded amount of work.

/** The search gives up after this many added and removed lines, or this many comparisons. */
const EDITS_MAX = 1000;
const STEPS_MAX = 3_000_000;

/**
 * Compares two arrays of lines. Returns `blocks`, in order: each has the lines that are `equal`,
 * and then those that are `removed` and `added`. If the search gave up, `isCoarse` is true, and
 * everything between the first and the last difference is reported as replaced.
 */
export function compare(old, fresh) {
    const [head, tail] = commonEnds(old, fresh);
    const a = old.slice(head, old.length - tail);
    const b = fresh.slice(head, fresh.length - tail);
    const runs = a.length > 0 && b.length > 0 ? equalRuns(a, b) : [];
    const blocks = [];
    let [equal, x, y] = [old.slice(0, head), 0, 0];
    for (const run of [...(runs ?? []), { x: a.length, y: b.length, length: 0 }]) {
        blocks.push({ equal, removed: a.slice(x, run.x), added: b.slice(y, run.y) });
        [x, y] = [run.x + run.length, run.y + run.length];
        equal = a.slice(run.x, x);
    }
    blocks.push({ equal: old.slice(old.length - tail), removed: [], added: [] });
    return { blocks, isCoarse: runs === null };
}

/**
 * Returns the lengths of the common prefix and the common suffix of two arrays or strings. The two
 * never overlap.
 */
export function commonEnds(a, b) {
    const most = Math.min(a.length, b.length);
    let [head, tail] = [0, 0];
    while (head < most && a[head] === b[head]) head++;
    while (head + tail < most && a[a.length - 1 - tail] === b[b.length - 1 - tail]) tail++;
    return [head, tail];
}

/**
 * Returns the runs of equal lines along a shortest edit script, or null if that is too much work.
 * This is Myers's greedy algorithm: `furthest` has the path that gets furthest on each diagonal x -
 * y.
 */
function equalRuns(a, b) {
    const furthest = new Map([[1, { x: 0, run: null }]]);
    let steps = 0;
    for (let edits = 0; edits <= EDITS_MAX; edits++) {
        for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
            const [left, above] = [furthest.get(diagonal - 1), furthest.get(diagonal + 1)];
            const isAdded = diagonal === -edits || (diagonal !== edits && left.x < above.x);
            const start = isAdded ? above.x : left.x + 1;
            let { run } = isAdded ? above : left;
            let x = start;
            while (x < a.length && x - diagonal < b.length && a[x] === b[x - diagonal]) x++;
            if (x > start) run = { x: start, y: start - diagonal, length: x - start, before: run };
            if (x >= a.length && x - diagonal >= b.length) return inOrder(run);
            steps += x - start + 1;
            if (steps > STEPS_MAX) return null;
            furthest.set(diagonal, { x, run });
        }
    }
    return null;
}

function inOrder(last) {
    const runs = [];
    for (let run = last; run; run = run.before) runs.push(run);
    return runs.reverse();
}
