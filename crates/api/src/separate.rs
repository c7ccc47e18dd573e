//! Applies the rules that each port of a machine has with `callers.separate` (ADR 0054).

use hyper::Request;
use paxosd_config::Config;
use paxosd_etcd::route_of;
use paxosd_http::access::{Denial, SeparatePort};
use paxosd_http::tls::Secured;
use paxosd_http::{Problem, Tls, grpc};
use paxosd_node::access::Access;

use super::machine::Audience;

/// What a port for monitoring serves. It may be open to all, so it shows no keys and no values.
const PROBES: [&str; 4] = ["/health", "/livez", "/readyz", "/metrics"];

/// The rules of one listener.
pub(super) struct Separation {
    pub(super) tls: Tls,
    port: SeparatePort,
    needs_tls: bool,
    needs_certificate: bool,
    offer: Offer,
}

/// Which calls a listener serves.
#[derive(PartialEq, Eq)]
enum Offer {
    All,
    /// All but etcd's API as JSON.
    NoGateway,
    Probes,
}

impl Separation {
    /// `None` if all ports have the same rules.
    pub(super) fn of(
        config: &Config,
        access: &Access,
        audience: Audience,
        is_https: bool,
    ) -> Option<Self> {
        let callers = &config.callers;
        let of_callers = SeparatePort::Callers { common_names: callers.common_names };
        let (port, tls, needs_tls) = match (audience, is_https) {
            // The guard checks the TLS of nodes.
            (Audience::Machines, _) => (SeparatePort::Peers, access.tls(), false),
            (_, true) => (of_callers, access.callers_tls.clone(), true),
            (_, false) => (of_callers, Tls::default(), false),
        };
        let needs_certificate = needs_tls && !callers.ca_file.is_empty();
        let offer = match audience {
            Audience::Monitoring => Offer::Probes,
            Audience::Callers if callers.only_grpc => Offer::NoGateway,
            Audience::Callers | Audience::Machines => Offer::All,
        };
        callers.separate.then_some(Self { tls, port, needs_tls, needs_certificate, offer })
    }

    /// Lets `request` on to the guard. `picked` is its path after the prefix of a role, if any.
    pub(super) fn admit<B>(
        &self,
        request: &mut Request<B>,
        picked: Option<&str>,
    ) -> Result<(), Problem> {
        let secured = request.extensions().get::<Secured>();
        if self.needs_tls && secured.is_none() {
            return Err(Denial::NoTls.into());
        }
        if self.needs_certificate && secured.is_none_or(|it| it.certificate.is_none()) {
            return Err(Problem::forbidden("Certificate required")
                .detail("this port needs a certificate from the CA of the callers")
                .hint("set PAXOSD_CERT_FILE and PAXOSD_KEY_FILE, or give your client both files"));
        }
        let path = picked.unwrap_or(request.uri().path());
        if self.offer == Offer::NoGateway
            && route_of(path).starts_with("/v3")
            && !grpc::is_declared(request.headers())
        {
            return Err(Problem::forbidden("Not allowed")
                .detail("this port serves etcd's API only over gRPC"));
        }
        if self.offer == Offer::Probes && !PROBES.contains(&path) {
            return Err(Problem::forbidden("Not allowed")
                .detail(format!("this port serves only {}", PROBES.join(", "))));
        }
        request.extensions_mut().insert(self.port);
        Ok(())
    }
}
