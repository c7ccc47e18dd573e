//! `/scrub`: the state of this node's files, and a check of all of them.

use hyper::{Response, StatusCode};
use paxosd_http::Body;
use paxosd_http::body::json;

use super::AdminService;

impl AdminService {
    pub(crate) fn files(&self) -> Response<Body> {
        json(StatusCode::OK, &*self.shared.disk.report())
    }

    /// Asks for a pass, and answers at once. It is over when `scrub.ended` reaches `scrub.wanted`.
    pub(crate) fn scrub(&self) -> Response<Body> {
        self.shared.disk.scrub_now();
        self.files()
    }
}
