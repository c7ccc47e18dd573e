// Lists the keys and folders below a prefix, one page at a time, with links to other prefixes.

import { field, toName } from "./bytes.js";
import { byId, element, keep, setText } from "./dom.js";
import { linkTo } from "./place.js";
import { linkToPrefix, showTrail } from "./prefixes.js";
import { count, say } from "./words.js";

/**
 * Shows `page`, a response of `GET /keys`. `page` is null if the caller may not read the prefix.
 * `roots` are the prefixes to which the caller is limited.
 */
export function show(page, { prefix, after, key }, roots) {
    showTrail(prefix, roots);
    const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
    const children = (page?.keys ?? []).map((child) => ({ ...child, path: field(child, "key") }));
    const update = (row, child) => updateChild(row, child, folder, key);
    keep(byId("children"), children, (child) => child.path, makeChild, update);
    byId("children-none").hidden = children.length > 0;
    setText(byId("children-none"), say(page ? "keys_none" : "keys_forbidden"));
    byId("page-first").hidden = after === "";
    byId("page-first").href = linkTo({ after: "" });
    byId("page-next").hidden = !page?.has_more;
    byId("page-next").href = linkTo({ after: children.at(-1)?.path ?? "" });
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
    setText(row.lastElementChild, child.folder ? say("folder") : revision);
}
