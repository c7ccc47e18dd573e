//! Shares the connections of a port among its callers.
//!
//! Only the service knows who calls. So it gets a [`Claim`] with the first request of a connection,
//! and names the caller. A connection above the limit then gets a slot of the reserve, unless its
//! caller is the one that has filled the port.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use hyper::body::Incoming;
use hyper::{Request, Response};
use paxosd_core::types::locks::Mutex;

use super::any_service::AnyService;
use super::connection::too_many_connections;
use super::slots::{Activity, ConnectionSlot, ConnectionSlots};
use crate::{Body, Caller};

tokio::task_local! {
    /// As an extension of the request, it would cost each call three allocations.
    static CALLED_FROM: Option<IpAddr>;
}

/// The address of the caller whom a service is answering.
#[must_use]
pub fn called_from() -> Option<IpAddr> {
    CALLED_FROM.try_with(|from| *from).ok()?
}

/// Whom a connection or a watch counts for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// All other nodes together.
    Nodes,
    /// A caller with a name.
    Named(Arc<str>),
    /// Without tokens, callers differ only in their addresses.
    At(Option<IpAddr>),
}

impl Holder {
    /// The holder of a `caller`'s connection `from` this address.
    #[must_use]
    pub fn of(caller: &Caller, from: Option<IpAddr>) -> Self {
        match caller {
            Caller::Node => Self::Nodes,
            Caller::Named(name) => Self::Named(name.clone()),
            Caller::Anybody => Self::At(from),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => f.write_str("the other nodes"),
            Self::Named(name) => f.write_str(name),
            Self::At(Some(address)) => address.to_canonical().fmt(f),
            Self::At(None) => f.write_str("an unknown address"),
        }
    }
}

/// The place of one connection at its port: a slot, or none yet.
#[derive(Debug)]
pub(crate) struct ConnectionQuota {
    slot: Mutex<Option<ConnectionSlot>>,
    pub(crate) activity: Arc<Activity>,
    /// Present if the service makes claims.
    shared: Option<ConnectionSlots>,
    is_above_limit: bool,
    connections_max: usize,
    from: Option<IpAddr>,
}

/// Among the extensions of a request whose connection has no slot, or counts for nobody yet.
#[derive(Debug, Clone)]
pub struct Claim(Weak<ConnectionQuota>);

impl ConnectionQuota {
    pub(super) fn new(
        slot: Option<ConnectionSlot>,
        shared: Option<ConnectionSlots>,
        (connections_max, from): (usize, Option<IpAddr>),
    ) -> Arc<Self> {
        // A connection without a slot is never evicted: it ends soon anyway.
        let activity =
            slot.as_ref().map_or_else(|| Arc::new(Activity::new()), ConnectionSlot::activity);
        let (is_above_limit, slot) = (slot.is_none(), Mutex::new(slot));
        Arc::new(Self { slot, activity, shared, is_above_limit, connections_max, from })
    }

    pub(crate) fn has_slot(&self) -> bool {
        self.slot.lock().is_some()
    }

    /// Lets `service` answer a request of this connection.
    pub(crate) fn call(
        &self,
        service: Arc<dyn AnyService>,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        CALLED_FROM.scope(self.from, service.call(request))
    }

    /// Whether the service gets `request`. Adds a claim if one must be made.
    pub(crate) fn passes<B>(self: &Arc<Self>, request: &mut Request<B>) -> bool {
        if self.shared.is_none() {
            return self.has_slot();
        }
        if !self.slot.lock().as_ref().is_some_and(ConnectionSlot::is_counted) {
            request.extensions_mut().insert(Claim(Arc::downgrade(self)));
        }
        true
    }
}

impl Claim {
    /// Counts the connection for `caller`. Returns the refusal if the port has no slot for it.
    /// `None` stands for a call that needs no name, such as a login: a later one shows the caller.
    pub fn refusal_of(&self, caller: Option<&Caller>) -> Option<Response<Body>> {
        let quota = self.0.upgrade()?;
        let holder = Holder::of(caller.unwrap_or(&Caller::Anybody), quota.from);
        let (mut slot, most) = (quota.slot.lock(), quota.connections_max);
        if quota.is_above_limit && !slot.as_ref().is_some_and(ConnectionSlot::is_counted) {
            *slot = None;
            *slot = quota.shared.as_ref()?.take_reserved(most, &holder, quota.activity.clone());
        }
        let Some(slot) = slot.as_mut() else { return Some(too_many_connections(most)) };
        if caller.is_some() {
            slot.count_for(holder);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::RESERVE;

    #[test]
    fn the_reserve_is_for_all_callers_but_the_one_that_has_filled_the_port() {
        let slots = ConnectionSlots::default();
        let connect = |name: &str| {
            let quota = ConnectionQuota::new(slots.take(70), Some(slots.clone()), (70, None));
            let (claim, caller) = (Claim(Arc::downgrade(&quota)), Caller::Named(name.into()));
            // It logs in first.
            claim
                .refusal_of(None)
                .or_else(|| claim.refusal_of(Some(&caller)))
                .is_none()
                .then_some(quota)
        };
        let greedy: Vec<_> = (0..99).map_while(|_| connect("greedy")).collect();
        assert_eq!(slots.largest_holder(), Some(("greedy".to_owned(), 70)));
        let others: Vec<_> = (0..99).map_while(|number| connect(&number.to_string())).collect();
        assert_eq!(others.len(), RESERVE);
        drop((greedy, others));
        assert_eq!(slots.largest_holder(), None);
    }
}
