//! Hides the type of a service, so that the server is compiled once for all of them.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};

use super::Service;
use crate::{Body, Tls, boxed};

/// A [`Service`] behind `dyn`.
pub(crate) trait AnyService: Send + Sync {
    /// The box also saves time, because hyper moves this future several times.
    fn call(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>>;

    fn tls(&self) -> Tls;

    fn takes_http2(&self) -> bool;
}

impl<S: Service> AnyService for S {
    fn call(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        boxed(|| Service::call(self, request))
    }

    fn tls(&self) -> Tls {
        Service::tls(self)
    }

    fn takes_http2(&self) -> bool {
        Service::takes_http2(self)
    }
}
