// The prefixes that the caller may read, and the links that lead from one prefix to another.

import { fromText, toName } from "./bytes.js";
import { byId, element, keep, setText } from "./dom.js";
import { linkTo } from "./place.js";
import { names, say } from "./words.js";

/** Returns the prefixes to which `caller`, a response of `GET /caller`, is limited. */
export function rootsOf(caller) {
    return [...caller.prefixes, ...caller.read_prefixes].map(fromText);
}

/** Whether a caller with the prefixes `roots` may read all names that begin with `prefix`. */
export function mayRead(prefix, roots) {
    return roots.length === 0 || roots.some((root) => prefix.startsWith(root));
}

/** Returns a link to the start of `prefix`. */
export function linkToPrefix(prefix) {
    return linkTo({ prefix, after: "", search: "" });
}

/** Shows the prefixes to which `caller` is limited, as links and in the text `sentence`. */
export function showRoots(caller, sentence) {
    const roots = rootsOf(caller);
    const prefixes = names(roots.map((root) => toName(root)));
    const note = roots.length > 0 ? say(sentence, { name: caller.name, prefixes }) : "";
    setText(byId("headline-note"), note);
    showLinks(byId("roots"), roots.map((root) => [root, toName(root)]));
}

/** Shows the breadcrumbs for `prefix`: each readable folder above it, with its name. */
export function showTrail(prefix, roots) {
    const steps = [["", say("all_keys")]];
    for (const name of prefix.match(/[^/]*\/|[^/]+$/g) ?? []) {
        steps.push([steps.at(-1)[0] + name, toName(name, 40)]);
    }
    showLinks(byId("trail"), steps.filter(([path]) => mayRead(path, roots)));
}

function showLinks(list, links) {
    const update = ({ firstElementChild: link }, [prefix, name]) => {
        link.href = linkToPrefix(prefix);
        setText(link, name);
    };
    keep(list, links, ([prefix]) => prefix, () => element("li", "", element("a", "")), update);
}
