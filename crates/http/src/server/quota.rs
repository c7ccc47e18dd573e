//! Shares the connections of a port fairly among its callers.
//!
//! Only the service can authenticate a caller. So the first request of a connection carries a
//! [`Claim`], through which the service reports the caller. A connection above the limit then gets
//! a reserved slot, unless its caller is the one that has filled the port.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;

use super::any_service::AnyService;
use super::connection::too_many_connections_response;
use super::slots::{ConnectionActivity, ConnectionSlot, ConnectionSlots};
use crate::{Body, Caller};

tokio::task_local! {
    /// The address of the caller whose request this task serves. It is a task-local because a
    /// request extension would cost each request three allocations.
    static CALLED_FROM: Option<IpAddr>;
}

/// Returns the address of the caller whose request the current task is serving. Returns `None`
/// outside a request, and for a Unix socket.
#[must_use]
pub fn called_from() -> Option<IpAddr> {
    CALLED_FROM.try_with(|from| *from).ok()?
}

/// The party whose quota a connection or a watch is charged to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaOwner {
    /// All other nodes together.
    Nodes,
    /// An authenticated caller with this name.
    Named(Arc<str>),
    /// An anonymous caller, which can be distinguished only by its address.
    At(Option<IpAddr>),
}

impl QuotaOwner {
    /// Returns the quota owner for `caller`, which is connected from the address `from`.
    #[must_use]
    pub fn of(caller: &Caller, from: Option<IpAddr>) -> Self {
        match caller {
            Caller::Node => Self::Nodes,
            Caller::Named(name) => Self::Named(name.clone()),
            Caller::Anybody => Self::At(from),
        }
    }
}

impl fmt::Display for QuotaOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => f.write_str("the other nodes"),
            Self::Named(name) => f.write_str(name),
            Self::At(Some(address)) => address.to_canonical().fmt(f),
            Self::At(None) => f.write_str("an unknown address"),
        }
    }
}

/// Tracks whether one connection holds one of its port's limited connection slots, and to which
/// caller it is charged.
#[derive(Debug)]
pub(crate) struct ConnectionQuota {
    /// The connection's place within the port's connection limit, or `None` if it has none.
    slot: Mutex<Option<ConnectionSlot>>,
    /// Whether the connection is busy, idle, or evicted to make space for another caller.
    pub(crate) activity: Arc<ConnectionActivity>,
    /// The port's connection slots, if they are shared fairly among callers. In that case the
    /// service reports each caller through a [`Claim`].
    shared_slots: Option<ConnectionSlots>,
    /// Whether the port was full when the connection was accepted.
    is_above_limit: bool,
    connections_max: usize,
    caller_address: Option<IpAddr>,
}

/// A request extension through which the service reports who the caller is. The server then charges
/// the connection to that caller's quota of connections. A request has this extension if its port
/// shares connections fairly among callers, and its connection is not charged to any caller yet.
#[derive(Debug, Clone)]
pub struct Claim(Weak<ConnectionQuota>);

impl ConnectionQuota {
    pub(super) fn new(
        slot: Option<ConnectionSlot>,
        shared: Option<ConnectionSlots>,
        connections_max: usize,
        from: Option<IpAddr>,
    ) -> Arc<Self> {
        // A connection above the limit is never evicted for another caller, because it closes soon
        // anyway.
        let activity = slot
            .as_ref()
            .map_or_else(|| Arc::new(ConnectionActivity::new()), ConnectionSlot::activity);
        let is_above_limit = slot.is_none();
        let slot = Mutex::new(slot);
        Arc::new(Self {
            slot,
            activity,
            shared_slots: shared,
            is_above_limit,
            connections_max,
            caller_address: from,
        })
    }

    /// Returns whether the connection holds one of the port's limited connection slots.
    pub(crate) fn has_slot(&self) -> bool {
        self.slot.lock().is_some()
    }

    /// Calls `service` with a request of this connection, and makes the caller's address available
    /// to [`called_from`].
    pub(crate) fn call(
        &self,
        service: Arc<dyn AnyService>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        CALLED_FROM.scope(self.caller_address, service.call(request))
    }

    /// Returns `true` if `request` is passed to the service, and `false` if it must get a 503
    /// because the port is full. Adds a [`Claim`] to the request if the service has yet to identify
    /// the caller.
    pub(crate) fn admit_request<B>(self: &Arc<Self>, request: &mut Request<B>) -> bool {
        if self.shared_slots.is_none() {
            return self.has_slot();
        }
        if !self.slot.lock().as_ref().is_some_and(ConnectionSlot::has_quota_owner) {
            request.extensions_mut().insert(Claim(Arc::downgrade(self)));
        }
        true
    }
}

impl Claim {
    /// Charges the connection to `caller`. Returns the 503 response if the port has no connection
    /// slot left for that caller, and `None` if the request may proceed.
    ///
    /// Pass `None` for a request that needs no authentication, such as a login. A later request
    /// then identifies the caller.
    pub fn charge_or_refuse(&self, caller: Option<&Caller>) -> Option<Response<Body>> {
        let quota = self.0.upgrade()?;
        let holder = QuotaOwner::of(caller.unwrap_or(&Caller::Anybody), quota.caller_address);
        let mut slot = quota.slot.lock();
        let connections_max = quota.connections_max;
        if quota.is_above_limit && !slot.as_ref().is_some_and(ConnectionSlot::has_quota_owner) {
            // An earlier anonymous request may have taken one of the reserved connection slots.
            // Release that slot before trying to take one for this caller.
            *slot = None;
            *slot = quota.shared_slots.as_ref()?.take_reserved(
                connections_max,
                &holder,
                quota.activity.clone(),
            );
        }
        let Some(slot) = slot.as_mut() else {
            return Some(too_many_connections_response(connections_max));
        };
        if caller.is_some() {
            slot.set_quota_owner_once(holder);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::RESERVED_CONNECTIONS;

    #[test]
    fn the_reserve_is_for_all_callers_but_the_one_that_has_filled_the_port() {
        let slots = ConnectionSlots::default();
        let connect = |name: &str| {
            let quota = ConnectionQuota::new(slots.take(70), Some(slots.clone()), 70, None);
            let claim = Claim(Arc::downgrade(&quota));
            let caller = Caller::Named(name.into());
            // The caller logs in first, which is an anonymous request.
            claim
                .charge_or_refuse(None)
                .or_else(|| claim.charge_or_refuse(Some(&caller)))
                .is_none()
                .then_some(quota)
        };
        let greedy: Vec<_> = (0..99).map_while(|_| connect("greedy")).collect();
        assert_eq!(slots.largest_holder(), Some(("greedy".to_owned(), 70)));
        let others: Vec<_> = (0..99).map_while(|number| connect(&number.to_string())).collect();
        assert_eq!(others.len(), RESERVED_CONNECTIONS);
        drop((greedy, others));
        assert_eq!(slots.largest_holder(), None);
    }
}
