// Lists the keys and folders below a prefix, or the results of a search, one page at a time.

import { field, toName } from "./bytes.js";
import { byId, element, keep, setText } from "./dom.js";
import { linkTo } from "./place.js";
import { linkToPrefix, showTrail } from "./prefixes.js";
import * as sizes from "./sizes.js";
import { bytes, count, say } from "./words.js";

/**
 * Shows `page`, a response of `GET /keys` or the result of a search. `page` is null if the caller
 * may not read the prefix. `roots` are the prefixes to which the caller is limited.
 */
export function show(page, { prefix, after, key, search }, roots) {
    showTrail(prefix, roots);
    const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
    const total = page && sizes.known(prefix);
    const children = (page?.keys ?? []).map((child) => {
        const path = field(child, "key");
        return { ...child, path, size: total?.byName.get(path) };
    });
    const update = (row, child) => updateChild(row, child, folder, key);
    keep(byId("children"), children, (child) => child.path, makeChild, update);
    const isSearch = page !== null && search !== "";
    setText(byId("folder-size"), total?.count > 0 ? sizeText(total) : "");
    setText(byId("search-note"), isSearch ? searchNote(page, after) : "");
    byId("children-none").hidden = children.length > 0 || isSearch;
    setText(byId("children-none"), say(page ? "keys_none" : "keys_forbidden"));
    byId("page-first").hidden = after === "";
    byId("page-first").href = linkTo({ after: "" });
    byId("page-next").hidden = !page?.has_more;
    byId("page-next").href = linkTo({ after: page?.last ?? children.at(-1)?.path ?? "" });
    setText(byId("page-next"), say(isSearch ? "search_further" : "page_next"));
}

/** Says how many names a search has compared, and whether these were all names. */
function searchNote(page, after) {
    const found = say("search_found", { found: count(page.keys.length), all: count(page.searched) });
    if (page.has_more) return `${found} ${say("search_partial")}`;
    return `${found} ${say(after === "" ? "search_complete" : "search_ended")}`;
}

function sizeText(size) {
    const facts = { count: count(size.count), size: bytes(size.bytes) };
    return say(size.count === 1 ? "folder_size_one" : "folder_size", facts);
}

function makeChild() {
    return element("li", "", element("a", "", element("code", "")), element("span", "aside"));
}

function updateChild(row, child, folder, openKey) {
    const link = row.firstElementChild;
    link.className = child.folder ? "is-folder" : "";
    link.href = child.folder ? linkToPrefix(child.path) : linkTo({ key: child.path });
    link.setAttribute("aria-current", String(!child.folder && child.path === openKey));
    setText(link.firstElementChild, toName(child.path.slice(folder.length) || child.path));
    const revision = say("revision", { revision: count(child.revision) });
    const folderSize = child.size ? sizeText(child.size) : say("folder");
    setText(row.lastElementChild, child.folder ? folderSize : revision);
}
