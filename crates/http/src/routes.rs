//! The route table: finds the endpoint for a method and path.

use std::collections::BTreeMap;

use hyper::Method;
use hyper::header::HeaderValue;
use matchit::Params;

use super::problem::Problem;

/// Maps methods and path patterns, such as `GET /values/{index}`, to endpoints.
///
/// A path matches with or without a trailing slash. HEAD requests use the endpoint of GET.
#[derive(Debug, Clone)]
pub struct Router<T> {
    paths: matchit::Router<PathEndpoints<T>>,
}

/// The endpoints of one path pattern, and the `Allow` header that lists their methods.
#[derive(Debug, Clone)]
struct PathEndpoints<T> {
    endpoints: Vec<(Method, T)>,
    /// The `Allow` header for a 405 response, which lists the methods of `endpoints`.
    allow_header: HeaderValue,
}

/// An endpoint, and the parameters that its pattern found in the path.
#[derive(Debug)]
pub struct RouteMatch<'router, 'path, T> {
    /// The endpoint.
    pub endpoint: &'router T,
    /// The values that the path has for the `{name}` parameters of the pattern.
    params: Params<'router, 'path>,
}

/// Why there is no endpoint for a method and path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Missed {
    /// No pattern matches the path.
    Path,
    /// The path exists, but only for the methods listed here.
    Method(HeaderValue),
}

/// An error in the definition of a route table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// A malformed pattern, or two patterns that match the same paths.
    #[error("route {path}")]
    Pattern {
        /// The pattern.
        path: &'static str,
        /// The reason why the pattern was rejected.
        source: matchit::InsertError,
    },
    /// The same method and pattern are listed twice.
    #[error("route {method} {path} is there twice")]
    Twice {
        /// The method.
        method: Method,
        /// The pattern.
        path: &'static str,
    },
}

impl<T> Router<T> {
    /// Builds a table from `routes`.
    ///
    /// # Errors
    /// When a pattern is malformed, or a route is listed twice.
    pub fn new(
        routes: impl IntoIterator<Item = (Method, &'static str, T)>,
    ) -> Result<Self, RouteError> {
        let mut by_path: BTreeMap<&'static str, Vec<(Method, T)>> = BTreeMap::new();
        for (method, path, endpoint) in routes {
            let endpoints = by_path.entry(path).or_default();
            if endpoints.iter().any(|(other, _)| *other == method) {
                return Err(RouteError::Twice { method, path });
            }
            endpoints.push((method, endpoint));
        }
        let mut paths = matchit::Router::new();
        for (path, endpoints) in by_path {
            let allow = allow_header(&endpoints);
            paths
                .insert(path, PathEndpoints { endpoints, allow_header: allow })
                .map_err(|source| RouteError::Pattern { path, source })?;
        }
        Ok(Self { paths })
    }

    /// Finds the endpoint that handles `method` on `path`.
    ///
    /// # Errors
    /// When no endpoint matches. [`Missed::into_problem`] converts the error into a 404 or 405.
    pub fn find<'path>(
        &self,
        method: &Method,
        path: &'path str,
    ) -> Result<RouteMatch<'_, 'path, T>, Missed> {
        let trimmed = match path.strip_suffix('/') {
            Some("") | None => path,
            Some(trimmed) => trimmed,
        };
        // Also try the untrimmed path, because the slash may be an entire parameter, as in
        // `/keys//`.
        let matched = self.paths.at(trimmed).or_else(|_| self.paths.at(path));
        let matched = matched.map_err(|_| Missed::Path)?;
        let wanted = if *method == Method::HEAD { &Method::GET } else { method };
        let endpoint = matched.value.endpoints.iter().find(|(other, _)| other == wanted);
        match endpoint {
            Some((_, endpoint)) => Ok(RouteMatch { endpoint, params: matched.params }),
            None => Err(Missed::Method(matched.value.allow_header.clone())),
        }
    }
}

/// Returns the `Allow` header for a path with these `endpoints`.
fn allow_header<T>(endpoints: &[(Method, T)]) -> HeaderValue {
    let mut names: Vec<&str> = endpoints.iter().map(|(method, _)| method.as_str()).collect();
    if names.contains(&"GET") {
        names.push("HEAD");
    }
    names.sort_unstable();
    HeaderValue::try_from(names.join(", ")).expect("a method's name is a token")
}

impl<T> RouteMatch<'_, '_, T> {
    /// Returns the part of the path that matched `{name}`, still percent-encoded.
    #[must_use]
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name)
    }
}

impl Missed {
    /// Returns the 404 or 405 error for the request.
    #[must_use]
    pub fn into_problem(self, method: &Method, path: &str) -> Problem {
        match self {
            Self::Path => Problem::not_found(path),
            Self::Method(allow) => Problem::method_not_allowed(method, path, allow),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use hyper::header::ALLOW;

    use super::*;

    fn table() -> Router<&'static str> {
        Router::new([
            (Method::GET, "/", "root"),
            (Method::GET, "/values/{index}", "value"),
            (Method::GET, "/gossip/nodes", "nodes"),
            (Method::POST, "/send", "send"),
            (Method::GET, "/send", "form"),
        ])
        .unwrap()
    }

    #[test]
    fn a_path_gives_its_endpoint_and_its_parameters() {
        let table = table();
        let found = table.find(&Method::GET, "/values/17").unwrap();
        assert_eq!((*found.endpoint, found.param("index")), ("value", Some("17")));
        assert_eq!(found.param("other"), None);
        assert_eq!(*table.find(&Method::POST, "/send").unwrap().endpoint, "send");
    }

    #[test]
    fn a_slash_at_the_end_changes_nothing() {
        let table = table();
        assert_eq!(*table.find(&Method::GET, "/").unwrap().endpoint, "root");
        assert_eq!(*table.find(&Method::GET, "/gossip/nodes/").unwrap().endpoint, "nodes");
        assert_eq!(table.find(&Method::GET, "/values/1/").unwrap().param("index"), Some("1"));
        assert_matches!(table.find(&Method::GET, "/send//"), Err(Missed::Path));
        let keys = Router::new([(Method::GET, "/keys/{*key}", ())]).unwrap();
        assert_eq!(keys.find(&Method::GET, "/keys//").unwrap().param("key"), Some("/"));
    }

    #[test]
    fn head_uses_the_endpoint_of_get() {
        assert_eq!(*table().find(&Method::HEAD, "/send").unwrap().endpoint, "form");
    }

    #[test]
    fn an_unknown_path_is_404() {
        let missed = table().find(&Method::GET, "/nothing").unwrap_err();
        assert_eq!(missed, Missed::Path);
        assert_eq!(missed.into_problem(&Method::GET, "/nothing").status(), 404);
    }

    #[test]
    fn another_method_is_405_with_allow() {
        let missed = table().find(&Method::DELETE, "/send").unwrap_err();
        let response = missed.into_problem(&Method::DELETE, "/send").into_response();
        assert_eq!(response.status(), 405);
        assert_eq!(response.headers()[ALLOW], "GET, HEAD, POST");
    }

    #[test]
    fn a_table_with_a_clash_is_refused() {
        let twice = Router::new([(Method::GET, "/a", 1), (Method::GET, "/a", 2)]);
        assert_matches!(twice, Err(RouteError::Twice { .. }));
        let clash = Router::new([(Method::GET, "/{a}", 1), (Method::GET, "/{b}", 2)]);
        assert_matches!(clash, Err(RouteError::Pattern { .. }));
    }
}
