//! `/scrub`: the state of this node's files, and a check of all of them.

use hyper::{Response, StatusCode};

use super::AdminService;
use crate::http::Body;
use crate::http::body::json;

impl AdminService {
    pub(in crate::api) fn files(&self) -> Response<Body> {
        json(StatusCode::OK, &*self.shared.disk.report())
    }

    /// Asks for a pass, and answers at once. It is over when `scrub.ended` reaches `scrub.wanted`.
    pub(in crate::api) fn scrub(&self) -> Response<Body> {
        self.shared.disk.scrub_now();
        self.files()
    }
}
