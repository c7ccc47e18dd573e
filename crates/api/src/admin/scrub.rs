//! Serves `/scrub`: reports the state of this node's files, and starts a check of all of them.

use hyper::{Response, StatusCode};
use paxosd_http::Body;
use paxosd_http::body::json;

use super::AdminService;

impl AdminService {
    /// Handles `GET /scrub`: returns the report on the state of this node's files.
    pub(crate) fn disk_report(&self) -> Response<Body> {
        json(StatusCode::OK, &*self.shared.disk.report())
    }

    /// Handles `POST /scrub`: requests a scrub, which checks all of this node's files for damage.
    /// Returns the report on the files without waiting. The check has finished when `scrub.ended`
    /// in the report reaches `scrub.wanted`.
    pub(crate) fn start_scrub(&self) -> Response<Body> {
        self.shared.disk.scrub_now();
        self.disk_report()
    }
}
