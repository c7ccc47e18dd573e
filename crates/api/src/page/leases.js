// Shows the leases and the locks that have keys below a prefix.

import { field, toLine, toName } from "./bytes.js";
import { byId, element, keep, setText } from "./dom.js";
import { linkTo } from "./place.js";
import { count, say, span } from "./words.js";

/** The maximum number of characters shown of a holder's or a waiter's name. */
const OWNER_CHARS_MAX = 60;

/** Shows a response of `GET /store/leases`, or nothing if `page` is null. */
export function showLeases(page) {
    showRows("leases", page, (lease) => lease.id, updateLease);
}

/** Shows a response of `GET /store/locks`, or nothing if `page` is null. */
export function showLocks(page) {
    showRows("locks", page, (lock) => field(lock, "name"), updateLock);
}

function showRows(name, page, keyOf, update) {
    const items = page?.[name] ?? [];
    keep(byId(name), items, keyOf, makeRow, update);
    const more = page?.has_more ? say("more_rows") : "";
    setText(byId(`${name}-note`), items.length > 0 ? more : say(`${name}_none`));
}

function makeRow() {
    const title = element("a", "", element("code", ""));
    return element("li", "", title, element("span", "aside"), element("span", "below"));
}

/** Sets the texts of a row. The title links to `key`, if there is one. */
function updateRow(row, key, title, aside, below) {
    const [link, ...notes] = row.children;
    if (key) link.href = linkTo({ key: field(key, "key") });
    else link.removeAttribute("href");
    setText(link.firstElementChild, title);
    setText(notes[0], aside);
    setText(notes[1], below);
}

function updateLease(row, { id, ttl, left, key_count: keyCount, keys: [first] }) {
    const title = first ? toName(field(first, "key")) : say("lease_empty");
    const time = say("lease_left", { left: span(left * 1000), ttl: span(ttl * 1000) });
    const below = say(keyCount > 1 ? "lease_keys" : "lease_id", { id, count: count(keyCount) });
    updateRow(row, first, title, time, below);
}

function updateLock(row, lock) {
    const { holder, waiters, waiter_count: waiting } = lock;
    const names = waiters.map(owner).concat(waiting > waiters.length ? ["…"] : []);
    const held = say("lock_holder", { holder: owner(holder) });
    const below = waiting > 0 ? `${held} ${say("lock_waiters", { names: names.join(", ") })}` : held;
    const aside = say("lock_waiting", { count: count(waiting) });
    updateRow(row, holder, toName(field(lock, "name")), aside, below);
}

/**
 * Names the owner of a key in a lock's queue by the key's value. etcd's clients leave the value
 * empty, so the lease id is used then.
 */
function owner(key) {
    return toLine(field(key, "value"), OWNER_CHARS_MAX) || say("lease_id", { id: key.lease });
}
