//! The pages that show the cluster, the keys, the events and the load in a browser. Their files are
//! embedded in the binary.

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{Response, StatusCode};
use paxosd_core::kv::Scope;
use paxosd_http::{Body, Problem};

/// The content security policy: the pages load nothing from other origins, and cannot be framed.
const SECURITY_POLICY: &str = "\
    default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' \
    data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HTML_CONTENT_TYPE: &str = "text/html; charset=utf-8";
const JS_CONTENT_TYPE: &str = "text/javascript; charset=utf-8";
const CSS_CONTENT_TYPE: &str = "text/css; charset=utf-8";

/// The files that `GET /page/{file}` serves, each with its name, content type and text.
const EMBEDDED_FILES: &[(&str, &str, &str)] = &[
    ("bytes.js", JS_CONTENT_TYPE, include_str!("bytes.js")),
    ("compare.js", JS_CONTENT_TYPE, include_str!("compare.js")),
    ("difference.js", JS_CONTENT_TYPE, include_str!("difference.js")),
    ("dom.js", JS_CONTENT_TYPE, include_str!("dom.js")),
    ("draft.js", JS_CONTENT_TYPE, include_str!("draft.js")),
    ("editor.js", JS_CONTENT_TYPE, include_str!("editor.js")),
    ("events.css", CSS_CONTENT_TYPE, include_str!("events.css")),
    ("events.html", HTML_CONTENT_TYPE, include_str!("events.html")),
    ("events.js", JS_CONTENT_TYPE, include_str!("events.js")),
    ("feed.js", JS_CONTENT_TYPE, include_str!("feed.js")),
    ("figures.js", JS_CONTENT_TYPE, include_str!("figures.js")),
    ("flight.js", JS_CONTENT_TYPE, include_str!("flight.js")),
    ("folders.js", JS_CONTENT_TYPE, include_str!("folders.js")),
    ("header.js", JS_CONTENT_TYPE, include_str!("header.js")),
    ("history.js", JS_CONTENT_TYPE, include_str!("history.js")),
    ("json.js", JS_CONTENT_TYPE, include_str!("json.js")),
    ("key.js", JS_CONTENT_TYPE, include_str!("key.js")),
    ("keys.css", CSS_CONTENT_TYPE, include_str!("keys.css")),
    ("keys.html", HTML_CONTENT_TYPE, include_str!("keys.html")),
    ("keys.js", JS_CONTENT_TYPE, include_str!("keys.js")),
    ("lanes.js", JS_CONTENT_TYPE, include_str!("lanes.js")),
    ("language.js", JS_CONTENT_TYPE, include_str!("language.js")),
    ("leaders.js", JS_CONTENT_TYPE, include_str!("leaders.js")),
    ("leases.js", JS_CONTENT_TYPE, include_str!("leases.js")),
    ("loads.js", JS_CONTENT_TYPE, include_str!("loads.js")),
    ("machines.js", JS_CONTENT_TYPE, include_str!("machines.js")),
    ("news.js", JS_CONTENT_TYPE, include_str!("news.js")),
    ("page.css", CSS_CONTENT_TYPE, include_str!("page.css")),
    ("page.js", JS_CONTENT_TYPE, include_str!("page.js")),
    ("place.js", JS_CONTENT_TYPE, include_str!("place.js")),
    ("portuguese.js", JS_CONTENT_TYPE, include_str!("portuguese.js")),
    ("prefixes.js", JS_CONTENT_TYPE, include_str!("prefixes.js")),
    ("search.js", JS_CONTENT_TYPE, include_str!("search.js")),
    ("sheet.js", JS_CONTENT_TYPE, include_str!("sheet.js")),
    ("sizes.js", JS_CONTENT_TYPE, include_str!("sizes.js")),
    ("slots.js", JS_CONTENT_TYPE, include_str!("slots.js")),
    ("source.js", JS_CONTENT_TYPE, include_str!("source.js")),
    ("store.js", JS_CONTENT_TYPE, include_str!("store.js")),
    ("top.css", CSS_CONTENT_TYPE, include_str!("top.css")),
    ("top.html", HTML_CONTENT_TYPE, include_str!("top.html")),
    ("top.js", JS_CONTENT_TYPE, include_str!("top.js")),
    ("values.js", JS_CONTENT_TYPE, include_str!("values.js")),
    ("version.js", JS_CONTENT_TYPE, include_str!("version.js")),
    ("versions.js", JS_CONTENT_TYPE, include_str!("versions.js")),
    ("ways.js", JS_CONTENT_TYPE, include_str!("ways.js")),
    ("words.js", JS_CONTENT_TYPE, include_str!("words.js")),
];

/// Returns the HTML page that shows the cluster.
#[must_use]
pub fn index() -> Response<Body> {
    static_response(HTML_CONTENT_TYPE, include_str!("index.html"))
}

/// Returns the start page for a caller with this `scope`. A caller that is limited to key prefixes
/// may not see the cluster, and is redirected to the page of the keys.
pub(super) fn index_for(scope: &Scope) -> Response<Body> {
    if let [true, _] = scope.reaches_all() {
        return index();
    }
    let mut response = static_response(HTML_CONTENT_TYPE, "");
    *response.status_mut() = StatusCode::SEE_OTHER;
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("page/keys.html"));
    response
}

/// Returns a script, style sheet or page by its file name.
///
/// # Errors
/// 404 when there is no such file.
pub fn file(name: &str) -> Result<Response<Body>, Problem> {
    let found = EMBEDDED_FILES.iter().find(|(known, ..)| *known == name);
    let (_, kind, text) = found.ok_or_else(|| Problem::not_found(&format!("/page/{name}")))?;
    Ok(static_response(kind, text))
}

fn static_response(kind: &'static str, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::full(Bytes::from_static(text.as_bytes())));
    for (name, value) in [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        (CACHE_CONTROL, "no-cache"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_in_the_folder_is_served() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/page");
        for entry in std::fs::read_dir(folder).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let is_other = name == "index.html" || name == "mod.rs";
            assert!(is_other || file(&name).is_ok(), "{name} is missing in FILES");
        }
        assert_eq!(file("mod.rs").unwrap_err().status(), 404);
        assert_eq!(index().headers()[CONTENT_SECURITY_POLICY], SECURITY_POLICY);
    }
}
