//! Erases the type of a service, so that the server is compiled once for all services.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response};

use super::Service;
use crate::{Body, Tls, boxed};

/// An object-safe version of [`Service`].
pub(crate) trait AnyService: Send + Sync {
    /// Like [`Service::call`], with a boxed future. Boxing also saves time, because hyper moves
    /// this future several times.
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
