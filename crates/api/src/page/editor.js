// The dialog that creates, edits, restores or deletes a key. Each write has the condition that the
// key is still as the user saw it. If the key has changed, the dialog shows the current value and
// keeps what the user typed.

import { field, fromText, toName } from "./bytes.js";
import { showDifference, showNote } from "./difference.js";
import { byId, notify, setText, visible } from "./dom.js";
import { escaped, escapedLine, fromDraft, toDraft, unescaped } from "./draft.js";
import { randomKey } from "./source.js";
import { readKey, transaction, write } from "./store.js";
import { NAME_CHARS_MAX, facts, showValue } from "./version.js";
import { count, say } from "./words.js";

/** The displayed difference is updated after the user has stopped typing for this long. */
const TYPING_MS = 250;

const dialog = byId("editor");
const nameField = byId("editor-name");
const valueField = byId("editor-value");
const message = byId("editor-message");

/**
 * The last response of `GET /caller`. It only decides which actions the page offers. The node
 * checks each write itself.
 */
let caller = null;
let onWritten = null;
let typing = 0;

/**
 * The state of the dialog, or null while it is closed:
 *
 *   kind        "create", "edit", "restore" or "delete"
 *   name        the key; for "create", the name that was last sent
 *   base        the version that the person saw, or null for an absent key
 *   old         for "restore", the version to bring back
 *   form        the form of the draft in the value field
 *   hadLease    whether a version that the person saw had a lease
 *   isDirty     whether the person has typed
 *   isConflict  whether `base` came from a conflict, so that a write needs the button that overwrites
 *   isSending   whether a write waits for its response
 *   unknown     the `json` and idempotency `key` of the last write whose outcome is unknown, or null
 */
let task = null;

/** Registers `written(name)`, which is called after each change of a key. */
export function start(written) {
    onWritten = written;
}

/** Stores the caller's permissions from a response of `GET /caller`. */
export function permit(answer) {
    caller = answer;
}

/** Whether the caller may write all keys that begin with `prefix`. */
export function mayWrite(prefix) {
    if (!caller?.may_write) return false;
    const isLimited = caller.prefixes.length + caller.read_prefixes.length > 0;
    return !isLimited || caller.prefixes.some((root) => prefix.startsWith(fromText(root)));
}

/** Opens the dialog for a new key, with `prefix` as the initial name. */
export function create(prefix) {
    nameField.value = escapedLine(prefix);
    begin({ kind: "create", name: prefix, base: null }, nameField);
}

/** Edits the key `name`, which is at the version `base`, or absent if that is null. */
export function edit(name, base) {
    begin({ kind: "edit", name, base }, valueField);
}

/** Asks the user whether to write the value of the version `old` again. */
export function restore(name, base, old) {
    begin({ kind: "restore", name, base, old }, byId("editor-cancel"));
}

/** Asks the user whether to delete the key `name`. */
export function remove(name, base) {
    begin({ kind: "delete", name, base }, byId("editor-cancel"));
}

function begin(what, focus) {
    const { kind, name, base, old } = what;
    const hadLease = Boolean(base?.lease ?? (!base && old?.lease));
    task = { ...what, hadLease, isDirty: false, isConflict: false, isSending: false, unknown: null };
    setText(byId("editor-title"), say(`${kind}_title`, { revision: count(old?.revision) }));
    setText(byId("editor-key"), kind === "create" ? "" : toName(name, NAME_CHARS_MAX));
    byId("editor-naming").hidden = kind !== "create";
    byId("editor-typing").hidden = kind !== "create" && kind !== "edit";
    setDraft(toDraft(kind === "edit" && base ? field(base, "value") : ""));
    setText(message, "");
    show();
    dialog.showModal();
    valueField.setSelectionRange(0, 0);
    focus.focus();
}

function setDraft({ form, text }) {
    task.form = form;
    valueField.value = text;
    byId("editor-escapes").checked = form === "escapes";
    setText(byId("editor-value-note"), form === "text" ? "" : say(`${form}_note`));
}

/**
 * Returns the bytes to write, or null to delete the key. Throws an error with a message for the
 * user on a bad escape.
 */
function wanted() {
    if (task.kind === "delete") return null;
    if (task.kind === "restore") return field(task.old, "value");
    return fromDraft({ form: task.form, text: valueField.value });
}

function show() {
    const { kind, base, isConflict } = task;
    const isDelete = kind === "delete";
    byId("editor-current").hidden = !base || !(isConflict || isDelete);
    if (!byId("editor-current").hidden) {
        setText(byId("editor-current-facts"), facts(base));
        showValue(byId("editor-current-value"), base);
    }
    const lease = base?.lease ? say("lease_kept", base) : task.hadLease ? say("lease_dropped") : "";
    setText(byId("editor-lease"), isDelete ? "" : lease);
    showChanges();
    showButtons();
}

function showChanges() {
    const { kind, base, isConflict } = task;
    const isCompared = kind === "restore" || (kind !== "delete" && isConflict && base !== null);
    byId("editor-comparison").hidden = !isCompared;
    if (!isCompared) return;
    try {
        showDifference(byId("editor-difference"), base ? field(base, "value") : "", wanted());
    } catch (error) {
        showNote(byId("editor-difference"), error.message);
    }
}

// The overwrite button is in a different place than the save button, so that a second click or a
// repeated key press cannot overwrite a value that the user has not seen.
function showButtons() {
    const { kind, base, isConflict, isDirty, isSending, unknown } = task;
    const [force, cancel, submit] = ["force", "cancel", "submit"].map((it) => byId(`editor-${it}`));
    force.hidden = !isConflict;
    setText(force, say(kind === "delete" ? "force_delete" : base ? "force_put" : "force_create"));
    setText(cancel, say(unknown ? "close" : isDirty ? "discard" : "cancel"));
    submit.className = kind === "delete" ? "primary danger" : "primary";
    setText(submit, say(unknown && !isConflict ? "retry" : `${kind}_submit`));
    // Not `disabled`, which would take the focus away.
    force.setAttribute("aria-disabled", String(isSending));
    cancel.setAttribute("aria-disabled", String(isSending));
    submit.setAttribute("aria-disabled", String(isSending || isConflict));
    nameField.readOnly = isSending;
    valueField.readOnly = isSending;
}

function tell(...sentences) {
    setText(message, sentences.join(" "));
    message.scrollIntoView({ block: "nearest" });
}

async function send() {
    if (task.isSending) return;
    let value;
    try {
        if (task.kind === "create") task.name = newName();
        value = wanted();
    } catch (error) {
        return tell(error.message);
    }
    const json = transaction(task.name, task.base, value);
    const key = task.unknown?.json === json ? task.unknown.key : randomKey();
    task.isSending = true;
    setText(message, "");
    showButtons();
    const result = await write(json, key);
    if (result.outcome === "unknown" || result.outcome === "forgotten") task.unknown = { json, key };
    const isStale = result.outcome === "conflict" || result.outcome === "forgotten";
    const current = isStale ? await readKey(task.name).catch(() => null) : null;
    task.isSending = false;
    onResult(result, current, value);
}

function newName() {
    const name = unescaped(nameField.value);
    if (name === "") throw new Error(say("name_empty"));
    if (!mayWrite(name)) throw new Error(say("name_forbidden"));
    return name;
}

/** Handles the result of a write. `current` is the key as re-read after a conflict, or null. */
function onResult({ outcome, revision, reason }, current, value) {
    const act = value === null ? "delete" : "put";
    if (outcome === "applied") return finish(say(`${act}_done`, { revision: count(revision) }));
    if (current && (current.version && field(current.version, "value")) === value) {
        return finish(say(`${act}_already`));
    }
    // A refused retry does not show that an earlier attempt with an unknown outcome failed too.
    const fate = say(task.unknown ? "write_earlier" : "write_none");
    if (current) return onConflict(current.version, fate);
    // The user has already decided to overwrite, so a retry needs no second confirmation.
    if (outcome === "unknown" && task.isConflict) {
        task.isConflict = false;
        byId("editor-submit").focus();
    }
    show();
    if (outcome === "unknown") tell(say("write_unknown"));
    else if (outcome === "refused") tell(fate, say("write_refused", { reason: visible(reason) }));
    else tell(fate, say("conflict_unread"));
}

function onConflict(version, fate) {
    const what = !version ? "conflict_deleted" : task.base ? "conflict_changed" : "conflict_exists";
    task.hadLease = version ? false : task.hadLease || Boolean(task.base?.lease);
    task.base = version;
    task.isConflict = true;
    show();
    tell(say(what), fate);
    message.focus();
}

function finish(text) {
    const { name } = task;
    close();
    notify(text);
    onWritten(name);
}

function close() {
    task = null;
    clearTimeout(typing);
    dialog.close();
    valueField.value = "";
}

/** Whether closing the dialog would lose a draft, or the response to a write. */
function isBusy() {
    return task !== null && (task.isDirty || task.isSending);
}

byId("editor-form").addEventListener("submit", (event) => {
    event.preventDefault();
    if (task.isConflict) message.focus();
    else send();
});
// Ignore the second click of a double click, which may hit a button that has just appeared. It
// would confirm a question that the user has not read, or discard a draft.
dialog.addEventListener(
    "click",
    (event) => {
        if (event.detail <= 1 || !event.target.closest("button")) return;
        event.preventDefault();
        event.stopPropagation();
    },
    { capture: true },
);
byId("editor-force").addEventListener("click", send);
byId("editor-cancel").addEventListener("click", () => {
    if (!task.isSending) close();
});

nameField.addEventListener("input", () => {
    // Any conflict concerned the key with the previous name, so reset it.
    Object.assign(task, { base: null, hadLease: false, isConflict: false, isDirty: true });
    setText(message, "");
    show();
});
valueField.addEventListener("input", () => {
    task.isDirty = true;
    showButtons();
    clearTimeout(typing);
    typing = setTimeout(showChanges, TYPING_MS);
});
byId("editor-escapes").addEventListener("click", (event) => {
    try {
        const bytes = wanted();
        const draft = event.target.checked ? { form: "escapes", text: escaped(bytes) } : toDraft(bytes);
        if (!event.target.checked && draft.form === "escapes") throw new Error(say("escapes_needed"));
        setDraft(draft);
    } catch (error) {
        event.preventDefault();
        tell(error.message);
    }
});

dialog.addEventListener("keydown", (event) => {
    if (event.isComposing) return;
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !byId("editor-typing").hidden) {
        event.preventDefault();
        byId("editor-form").requestSubmit();
    } else if (event.key === "Escape" && isBusy()) {
        event.preventDefault();
        if (message.textContent === "" && !task.isSending) tell(say("unsaved"));
    }
});
// A browser may close a dialog without asking, for example for a phone's back button.
dialog.addEventListener("close", () => {
    if (dialog.open || task === null) return;
    if (isBusy()) dialog.showModal();
    else close();
});
addEventListener("beforeunload", (event) => {
    if (isBusy()) event.preventDefault();
});
