//! Finds the certificate of a chain that expires first. The whole chain stops working then.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::crypto::aws_lc_rs::default_provider;
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;

use super::pem::{decode_pem, parse_der};

/// A certificate counts as expiring soon when it has fewer days left than this. The threshold is
/// used where the certificate's total lifetime is not known.
const EXPIRES_SOON_BELOW_DAYS: u64 = 30;

/// A certificate is due for renewal in the last `1 / RENEWAL_LIFETIME_DIVISOR` of its lifetime.
/// Automatic renewals happen earlier: cert-manager renews when a third is left.
const RENEWAL_LIFETIME_DIVISOR: u64 = 5;

/// A certificate becomes due for renewal at most this many days before it expires. Without this
/// cap, a long-lived CA would cause renewal warnings for years.
const RENEWAL_WINDOW_DAYS_MAX: u64 = 180;

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

/// The maximum length of a chain. The limit also ends the search if two CAs have signed each other.
const CHAIN_LENGTH_MAX: usize = 8;

/// Which certificate of a chain is meant: the node's own, an intermediate, or the CA.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Position {
    /// The certificate of the node.
    Own,
    /// An intermediate certificate in the node's certificate file, with its subject.
    Intermediate(String),
    /// A certificate in the CA file, with its subject.
    Ca(String),
}

/// The time at which a certificate chain stops working, and the certificate whose expiry causes
/// that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The time, in seconds since 1970.
    pub at_s: u64,
    /// The certificate that expires then.
    pub position: Position,
}

/// When a certificate of a chain should be replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// When the certificate becomes due for renewal, in seconds since 1970.
    pub due_s: u64,
    /// Which certificate expires, and when.
    pub expiry: Expiry,
}

impl Renewal {
    /// Returns the renewal time of each certificate in the PEM text `chain`, and of its CA in
    /// `authorities`.
    #[must_use]
    pub fn all(chain: &str, authorities: &str) -> Vec<Self> {
        let chain = decode_pem(chain);
        let authorities = decode_pem(authorities);
        let chain = parse_der(&chain);
        let authorities = parse_der(&authorities);
        let path = issuer_path(&chain, &authorities).into_iter();
        let renewals = path.map(|(certificate, position)| Self::of(certificate, position));
        // Put issuers first: of two certificates with the same expiry, the issuer must be replaced
        // first.
        renewals.rev().collect()
    }

    /// Returns the renewal time of each CA in the PEM text `authorities`. A CA that was renewed
    /// with its old key counts once.
    pub(super) fn of_authorities(authorities: &str) -> Vec<Self> {
        let authorities = decode_pem(authorities);
        let authorities = parse_der(&authorities);
        let is_renewed = |ca: &X509Certificate<'_>| {
            authorities.iter().any(|other| {
                other.public_key().raw == ca.public_key().raw
                    && other.validity().not_after > ca.validity().not_after
            })
        };
        let current = authorities.iter().filter(|ca| !is_renewed(ca));
        current.map(|ca| Self::of(ca, Position::Ca(ca.subject().to_string()))).collect()
    }

    fn of(certificate: &X509Certificate<'_>, position: Position) -> Self {
        let validity = certificate.validity();
        let [from_s, at_s] = [validity.not_before, validity.not_after]
            .map(|time| u64::try_from(time.timestamp()).unwrap_or(0));
        let due_for_s = (at_s.saturating_sub(from_s) / RENEWAL_LIFETIME_DIVISOR)
            .min(RENEWAL_WINDOW_DAYS_MAX * SECONDS_PER_DAY);
        Self { due_s: at_s - due_for_s, expiry: Expiry { at_s, position } }
    }

    /// Returns the earliest expiry among the `renewals` that are due now.
    #[must_use]
    pub fn due(renewals: &[Self]) -> Option<&Expiry> {
        let due = renewals.iter().filter(|renewal| renewal.due_s <= now_s());
        due.map(|it| &it.expiry).min_by_key(|expiry| expiry.at_s)
    }
}

impl Expiry {
    /// Returns the earliest expiry in the PEM text `chain` and its CA from `authorities`, or `None`
    /// if there is no certificate. Certificates that have not signed the chain, such as a former
    /// CA, are ignored.
    #[must_use]
    pub fn of(chain: &str, authorities: &str) -> Option<Self> {
        let expiries = Renewal::all(chain, authorities).into_iter().map(|it| it.expiry);
        expiries.min_by_key(|expiry| expiry.at_s)
    }

    /// Returns whether the chain has expired.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.at_s < now_s()
    }

    /// Returns the number of full days left, if there are fewer than 30. That threshold suits a
    /// certificate that lasts a year.
    #[must_use]
    pub fn days_if_soon(&self) -> Option<u64> {
        Some(self.days()).filter(|days| *days < EXPIRES_SOON_BELOW_DAYS)
    }

    /// Returns the number of full days left.
    #[must_use]
    pub fn days(&self) -> u64 {
        self.at_s.saturating_sub(now_s()) / SECONDS_PER_DAY
    }

    /// Describes the expiry as the end of a sentence, such as `expires in 3 days`.
    #[must_use]
    pub fn when(&self) -> String {
        match self.days() {
            _ if self.is_over() => "has expired".to_owned(),
            0 => "expires in less than a day".to_owned(),
            1 => "expires in 1 day".to_owned(),
            days => format!("expires in {days} days"),
        }
    }
}

impl Position {
    /// Returns a hint on how to replace the certificate at this position.
    #[must_use]
    pub const fn cure(&self) -> &'static str {
        match self {
            Self::Own => {
                "renew it with `paxosd certs paxosd-cluster` in the place where you ran init, or \
                 else with `paxosd certs DIR --config FILE` or your own CA, and copy the new files \
                 to the machines"
            }
            Self::Intermediate(_) => {
                "get a new chain from your CA, and write it into tls.certificate_file"
            }
            Self::Ca(_) => {
                "replace the CA with `paxosd certs DIR --new-ca`, which leads through the steps; \
                 or add your own new CA to tls.ca_file on all machines and for all callers, and \
                 then replace the certificates of the nodes. If it is a CA of callers, replace or \
                 remove it in the file of their CAs"
            }
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => f.write_str("certificate"),
            Self::Intermediate(subject) => write!(f, "intermediate certificate \"{subject}\""),
            Self::Ca(subject) => write!(f, "CA certificate \"{subject}\""),
        }
    }
}

/// Returns whether the validity of a certificate in the PEM text `chain` begins in the future.
#[must_use]
pub fn is_not_valid_yet(chain: &str) -> bool {
    let starts = |certificate: &X509Certificate<'_>| certificate.validity().not_before.timestamp();
    parse_der(&decode_pem(chain)).iter().any(|certificate| {
        u64::try_from(starts(certificate)).is_ok_and(|start_s| start_s > now_s())
    })
}

/// Returns whether any certificate in the PEM text `authorities` is valid now.
pub(super) fn is_any_valid(authorities: &str) -> bool {
    parse_der(&decode_pem(authorities)).iter().any(|ca| ca.validity().is_valid())
}

/// Returns the first certificate of `chain`, its issuer, that one's issuer, and so on, as far as
/// `chain` and `authorities` contain them.
pub(super) fn issuer_path<'a, 'c>(
    chain: &'a [X509Certificate<'c>],
    authorities: &'a [X509Certificate<'c>],
) -> Vec<(&'a X509Certificate<'c>, Position)> {
    let Some((mut last, rest)) = chain.split_first() else { return Vec::new() };
    let mut issuer_path = vec![(last, Position::Own)];
    while issuer_path.len() < CHAIN_LENGTH_MAX && !has_signed(last, last) {
        // If a CA was renewed with its old key, several certificates match as the issuer. Use the
        // one that expires last.
        let issuer_in = |file: &mut dyn Iterator<Item = &'a X509Certificate<'c>>| {
            file.filter(|candidate| has_signed(candidate, last))
                .max_by_key(|candidate| candidate.validity().not_after)
        };
        // Skip self-signed certificates in the chain file: a root is trusted only if it is in the
        // CA file.
        let intermediate =
            issuer_in(&mut rest.iter().filter(|candidate| !has_signed(candidate, candidate)));
        let next = match (intermediate, issuer_in(&mut authorities.iter())) {
            // A trusted root ends the path, even if the chain has a cross-signed copy of it.
            (_, Some(issuer)) if intermediate.is_none() || has_signed(issuer, issuer) => {
                (issuer, Position::Ca(issuer.subject().to_string()))
            }
            (Some(issuer), _) => (issuer, Position::Intermediate(issuer.subject().to_string())),
            (None, _) => break,
        };
        last = next.0;
        issuer_path.push(next);
    }
    issuer_path
}

/// Returns whether `issuer` has signed `certificate`. Comparing names is not enough, because
/// `paxosd certs` gives a new CA the same name as the old CA.
fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let key = &issuer.public_key().subject_public_key.data;
    let signed = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value;
    let mut algorithms = default_provider().signature_verification_algorithms.all.iter();
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && algorithms
            .any(|algorithm| algorithm.verify_signature(key, signed, &signature.data).is_ok())
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    type Signer = Issuer<'static, KeyPair>;

    #[test]
    fn the_first_certificate_of_a_chain_to_expire_counts() {
        for ([root_days, middle_days, own_days], expected) in [
            ([900, 300, 5], Position::Own),
            ([900, 5, 300], Position::Intermediate("CN=middle".to_owned())),
            ([5, 900, 300], Position::Ca("CN=root".to_owned())),
        ] {
            let (root, signer) = issue("root", root_days, None);
            let (middle, signer) = issue("middle", middle_days, Some(&signer));
            let (own, _) = issue("node", own_days, Some(&signer));
            for chain in [format!("{own}{middle}"), format!("{own}{root}{middle}")] {
                let expiry = Expiry::of(&chain, &root).unwrap();
                assert_eq!(expiry.position, expected);
                assert_eq!(expiry.days_if_soon(), Some(5));
                assert_eq!(expiry.when(), "expires in 5 days");
            }
        }
    }

    #[test]
    fn a_former_ca_of_the_same_name_does_not_count() {
        let ((former, _), (ca, signer)) = (issue("root", 1, None), issue("root", 900, None));
        let (own, _) = issue("node", 300, Some(&signer));
        let expiry = Expiry::of(&own, &format!("{former}{ca}")).unwrap();
        assert_eq!((expiry.days_if_soon(), expiry.position), (None, Position::Own));
        // A newer CA that has not signed the chain is ignored too.
        let ((ca, signer), (newer, _)) = (issue("root", 1, None), issue("root", 900, None));
        let (own, _) = issue("node", 300, Some(&signer));
        assert_eq!(Expiry::of(&own, &format!("{newer}{ca}")).unwrap().days_if_soon(), Some(1));
    }

    #[test]
    fn a_certificate_is_due_in_the_last_fifth_of_its_life() {
        for (life, left, is_due) in [
            (7, 3, false),
            (7, 1, true),
            (90, 20, false),
            (90, 17, true),
            (365, 80, false),
            (365, 70, true),
            (3650, 190, false),
            (3650, 170, true),
        ] {
            let (own, _) = issue_for(life, "node", left, None);
            assert_eq!(Renewal::due(&Renewal::all(&own, "")).is_some(), is_due, "{left} of {life}");
        }
    }

    #[test]
    fn a_ca_is_due_although_its_short_lived_certificates_expire_earlier() {
        let (ca, signer) = issue_for(3650, "root", 100, None);
        let (own, _) = issue_for(7, "node", 6, Some(&signer));
        let renewals = Renewal::all(&own, &ca);
        assert_eq!(Renewal::due(&renewals).unwrap().position, Position::Ca("CN=root".to_owned()));
    }

    #[test]
    fn a_cross_signed_copy_of_a_trusted_root_does_not_count() {
        let (root, signer) = issue("root", 900, None);
        let (own, _) = issue("node", 300, Some(&signer));
        let (_, former) = issue("former", 5, None);
        let mut copy = CertificateParams::default();
        copy.distinguished_name.push(DnType::CommonName, "root");
        copy.not_after = SystemTime::now().into();
        let copy = copy.signed_by(signer.key(), &former).unwrap().pem();
        assert_eq!(Expiry::of(&format!("{own}{copy}"), &root).unwrap().position, Position::Own);
    }

    fn issue(name: &str, days: u64, by: Option<&Signer>) -> (String, Signer) {
        issue_for(1000, name, days, by)
    }

    /// Issues a certificate with a lifetime of `life` days, of which a little more than `days` are
    /// left.
    fn issue_for(life: u64, name: &str, days: u64, by: Option<&Signer>) -> (String, Signer) {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let end = SystemTime::now() + Duration::from_secs(days * SECONDS_PER_DAY + 3600);
        params.not_before = (end - Duration::from_secs(life * SECONDS_PER_DAY)).into();
        params.not_after = end.into();
        let made = by.map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, by));
        (made.unwrap().pem(), Issuer::new(params, key))
    }
}
