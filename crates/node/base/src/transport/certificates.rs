//! Checks this node's own certificate as other nodes and clients will check it.
//!
//! Without this check, a mistake in it would only show as a node without connections, and at best
//! as a TLS error in the logs of the others.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::Expiry;

/// The expiry alarm is raised when `1 / EXPIRY_WARNING_VALIDITY_DIVISOR` of a certificate's
/// validity period is left. cert-manager and SPIRE renew certificates before that.
pub(super) const EXPIRY_WARNING_VALIDITY_DIVISOR: u32 = 4;
/// The alarm for a node's certificate is raised at most 30 days before its expiry.
const EXPIRY_WARNING_SECONDS_MAX: i64 = 30 * 86_400;

/// The certificates of a file, and a description of the file for messages.
pub(super) struct Certificates {
    /// The description, such as `tls.cert (/etc/holdfast/node.pem)`.
    pub(super) what: String,
    /// The certificates in file order. There is at least one.
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl Certificates {
    /// Reads the certificates of a PEM file.
    ///
    /// # Errors
    /// If there are none.
    pub(super) fn read(what: String, pem: &str) -> Result<Self, String> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        match chain {
            Ok(chain) if !chain.is_empty() => Ok(Certificates { what, chain }),
            Ok(_) if pem.contains("PRIVATE KEY") => Err(format!("{what} holds a key, not a certificate")),
            _ => Err(format!(
                "{what} holds no certificate in PEM form (BEGIN CERTIFICATE)"
            )),
        }
    }

    /// Reads the key of the first certificate from `key`, the text of the file `key_what`.
    ///
    /// # Errors
    /// If it is the key of another certificate, or not a usable key.
    pub(super) fn parse_matching_key(
        &self,
        key_what: &str,
        key: &str,
    ) -> Result<PrivateKeyDer<'static>, String> {
        let Ok(der) = PrivateKeyDer::from_pem_slice(key.as_bytes()) else {
            return Err(if key.contains("ENCRYPTED") {
                format!(
                    "{key_what} is encrypted, and a node cannot ask for a passphrase; store the key without one"
                )
            } else {
                format!("{key_what} holds no private key in PEM form (BEGIN PRIVATE KEY)")
            });
        };
        let key = rustls::crypto::ring::sign::any_supported_type(&der)
            .map_err(|error| format!("{key_what} is of a type that is not supported for TLS: {error}"))?;
        let Some(public) = key.public_key() else {
            return Ok(der);
        };
        let belongs = |certificate: &CertificateDer<'_>| {
            EndEntityCert::try_from(certificate)
                .is_ok_and(|certificate| certificate.subject_public_key_info() == public)
        };
        match self.chain.iter().position(belongs) {
            Some(0) => Ok(der),
            Some(_) => Err(format!(
                "{}: the node's own certificate must come first, followed by CA certificates",
                self.what
            )),
            None => Err(format!(
                "{key_what} is the key of another certificate, not of the one in {}",
                self.what
            )),
        }
    }

    /// A message for each certificate that is not valid at `now`.
    fn validity_errors(&self, now: UnixTime) -> Vec<String> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut found = Vec::new();
        for certificate in &self.chain {
            let Ok((_, certificate)) = X509Certificate::from_der(certificate) else {
                found.push(format!("{} cannot be read", self.what));
                continue;
            };
            let (subject, validity) = (certificate.subject(), certificate.validity());
            if validity.not_after.timestamp() < now {
                let end = validity.not_after;
                found.push(format!(
                    "{}: the certificate of {subject} expired on {end}",
                    self.what
                ));
            } else if validity.not_before.timestamp() > now {
                let begin = validity.not_before;
                let why = "check this machine's clock";
                found.push(format!(
                    "{}: the certificate of {subject} is not valid before {begin}; {why}",
                    self.what
                ));
            }
        }
        found
    }

    /// The earliest expiry of these certificates. `setting` names the file.
    pub(super) fn expiry(&self, setting: &'static str) -> Option<Expiry> {
        let expiry = |certificate: &CertificateDer<'_>| {
            let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
            let end = certificate.validity().not_after;
            let life_s = end.timestamp() - certificate.validity().not_before.timestamp();
            Some(Expiry {
                setting,
                at_s: end.timestamp(),
                warning_s: (life_s / i64::from(EXPIRY_WARNING_VALIDITY_DIVISOR))
                    .clamp(0, EXPIRY_WARNING_SECONDS_MAX),
                what: format!("{}: the certificate of {}", self.what, certificate.subject()),
                date: end.to_string(),
            })
        };
        self.chain
            .iter()
            .filter_map(expiry)
            .min_by_key(|expiry| expiry.at_s)
    }

    /// Whether one of these certificates has the same key as one of the `others`, or has signed it.
    pub(super) fn signs_or_shares_key_with(&self, others: &Certificates) -> bool {
        fn parse_chain(all: &Certificates) -> impl Iterator<Item = X509Certificate<'_>> {
            all.chain
                .iter()
                .filter_map(|one| Some(X509Certificate::from_der(one).ok()?.1))
        }
        parse_chain(self).any(|one| {
            let key = one.public_key();
            parse_chain(others)
                .any(|other| other.public_key() == key || other.verify_signature(Some(key)).is_ok())
        })
    }

    /// The hosts that the first certificate does not name.
    fn missing_hosts<'a>(&self, hosts: &'a [String]) -> Vec<&'a str> {
        let Ok(first) = EndEntityCert::try_from(&self.chain[0]) else {
            return Vec::new();
        };
        let covers = |host: &str| {
            ServerName::try_from(host).is_ok_and(|host| first.verify_is_valid_for_subject_name(&host).is_ok())
        };
        let hosts = hosts.iter().map(String::as_str);
        hosts.filter(|host| !covers(host)).collect()
    }

    /// A warning for each advertised host that the first certificate does not name. This is not an
    /// error if clients expect another name.
    pub(super) fn host_warnings(&self, needs: &CertRequirements) -> Vec<String> {
        let message = |host: &str| {
            format!(
                "{} has no name for {host}, where clients are told to connect; they will reject it unless they expect \
                 another name, such as {} (--tls-server-name)",
                self.what, needs.peer_name
            )
        };
        self.missing_hosts(&needs.hosts)
            .into_iter()
            .map(message)
            .collect()
    }
}

/// What other nodes and clients require of this node's certificate.
pub(super) struct CertRequirements {
    /// Whether the cluster has other nodes, or may get some.
    pub(super) peers: bool,
    /// The name that each node's certificate has.
    pub(super) peer_name: String,
    /// The hosts that clients are told to connect to.
    pub(super) hosts: Vec<String>,
}

/// Why other nodes and clients will reject this node's certificate, one sentence per reason.
pub(super) fn certificate_errors(
    own: &Certificates,
    authority: Option<&Certificates>,
    needs: &CertRequirements,
    now: UnixTime,
) -> Vec<String> {
    let mut found = own.validity_errors(now);
    found.extend(authority.iter().flat_map(|ca| ca.validity_errors(now)));
    let in_date = found.is_empty();
    let Ok(first) = EndEntityCert::try_from(&own.chain[0]) else {
        return found;
    };
    let Ok((_, parsed)) = X509Certificate::from_der(&own.chain[0]) else {
        return found;
    };
    let what = &own.what;
    if needs.peers && parsed.is_ca() {
        found.push(format!(
            "{what} is a CA certificate; a node needs its own certificate, signed by a CA"
        ));
    }
    if let Ok(Some(usages)) = parsed.extended_key_usage() {
        let usages = usages.value;
        if !usages.server_auth {
            found.push(format!(
                "{what} may not be used by a server: the extended key usage serverAuth is missing"
            ));
        }
        if needs.peers && !usages.client_auth {
            found.push(format!(
                "{what} may not be used by a client, and nodes are clients of each other: the extended key usage \
                 clientAuth is missing"
            ));
        }
    }
    let names: Vec<&str> = first.valid_dns_names().collect();
    let has_peer_name = names.contains(&needs.peer_name.as_str());
    if needs.peers && !has_peer_name {
        found.push(format!(
            "{what} lacks the DNS name {} (tls.peer_name), by which nodes recognise each other; it has {names:?}",
            needs.peer_name
        ));
    }
    if !needs.peers
        && !has_peer_name
        && let Some(host) = own.missing_hosts(&needs.hosts).first()
    {
        found.push(format!(
            "{what} is not valid for {host}, where clients are told to connect; its DNS names are {names:?}"
        ));
    }
    if let Some(authority) = authority.filter(|_| needs.peers && in_date && !parsed.is_ca())
        && !is_signed_by(&first, own, authority, now)
    {
        found.push(format!(
            "{what} was not signed by a CA in {}; if an intermediate CA signed it, add that CA's \
             certificate to the first file",
            authority.what
        ));
    }
    found
}

fn is_signed_by(
    certificate: &EndEntityCert<'_>,
    own: &Certificates,
    authority: &Certificates,
    now: UnixTime,
) -> bool {
    let anchors: Vec<_> = authority
        .chain
        .iter()
        .filter_map(|anchor| anchor_from_trusted_cert(anchor).ok())
        .collect();
    let algorithms = holdfast_keys::tls::provider()
        .signature_verification_algorithms
        .all;
    let usages = [KeyUsage::server_auth(), KeyUsage::client_auth()];
    // Either key usage (server or client) is enough here, because `certificate_errors` reports a
    // missing one separately.
    usages.into_iter().any(|usage| {
        let between = &own.chain[1..];
        certificate
            .verify_for_usage(algorithms, &anchors, between, now, usage, None, None)
            .is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
        ExtendedKeyUsagePurpose, IsCa, KeyPair, SanType, date_time_ymd,
    };

    use super::*;

    const PEER: &str = "node.holdfast.internal";

    fn test_ca() -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn dns(name: &str) -> SanType {
        SanType::DnsName(name.try_into().unwrap())
    }

    fn named(names: Vec<SanType>, common: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        params.distinguished_name = DistinguishedName::new();
        if !common.is_empty() {
            params.distinguished_name.push(DnType::CommonName, common);
        }
        params
    }

    /// Signs a node certificate after `change` has edited its parameters, and returns why it would
    /// be rejected.
    fn errors_after_edit(change: fn(&mut CertificateParams), peers: bool) -> Vec<String> {
        let authority = test_ca();
        let mut params = named(vec![dns(PEER), dns("hf1.internal")], "hf1");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &authority).unwrap();
        let own = Certificates::read("tls.cert".into(), &certificate.pem()).unwrap();
        own.parse_matching_key("tls.key", &key.serialize_pem()).unwrap();
        let authority = Certificates::read("tls.ca".into(), &authority.pem()).unwrap();
        let needs = CertRequirements {
            peers,
            peer_name: PEER.into(),
            hosts: vec!["hf1.internal".into()],
        };
        // A time in 2026, at which the certificates are valid.
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_780_000_000));
        certificate_errors(&own, Some(&authority), &needs, now)
    }

    #[test]
    fn objections_say_why_others_will_refuse_a_certificate() {
        type EditParams = fn(&mut CertificateParams);
        let table: [(EditParams, &str); 6] = [
            (
                |params| params.not_after = date_time_ymd(2025, 12, 31),
                "expired on Dec 31",
            ),
            (
                |params| params.not_before = date_time_ymd(2030, 1, 1),
                "not valid before Jan",
            ),
            (
                |params| params.subject_alt_names = vec![dns("hf1.internal")],
                "tls.peer_name",
            ),
            (
                |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
                "clientAuth",
            ),
            (
                |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
                "serverAuth",
            ),
            (
                |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
                "is a CA certificate",
            ),
        ];
        assert_eq!(errors_after_edit(|_| {}, true), Vec::<String>::new());
        for (change, words) in table {
            let problems = errors_after_edit(change, true);
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].contains(words), "{words}: {problems:?}");
        }
        // The certificate of a single node needs no peer name, but it needs the name that clients
        // use.
        assert_eq!(
            errors_after_edit(
                |params| params.subject_alt_names = vec![dns("hf1.internal")],
                false
            ),
            Vec::<String>::new()
        );
        let problems = errors_after_edit(|params| params.subject_alt_names = vec![dns("other")], false);
        assert!(
            problems[0].contains("is not valid for hf1.internal"),
            "{problems:?}"
        );
    }

    #[test]
    fn the_first_expiry_and_hosts_without_a_name_are_found() {
        let signed = |year| {
            let mut params = named(vec![dns(PEER), dns("hf1.internal")], "hf1");
            params.not_after = date_time_ymd(year, 1, 1);
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        let pem = signed(2030) + &signed(2028) + &signed(2029);
        let own = Certificates::read("tls.cert".into(), &pem).unwrap();
        let expiry = own.expiry("cert").unwrap();
        assert_eq!(expiry.at_s, date_time_ymd(2028, 1, 1).unix_timestamp());
        assert_eq!(expiry.what, "tls.cert: the certificate of CN=hf1");

        let needs = CertRequirements {
            peers: true,
            peer_name: PEER.into(),
            hosts: vec!["hf1.internal".into(), "10.0.0.11".into()],
        };
        let unnamed = own.host_warnings(&needs);
        assert_eq!(unnamed.len(), 1, "{unnamed:?}");
        assert!(unnamed[0].contains("no name for 10.0.0.11"), "{unnamed:?}");
    }

    #[test]
    fn a_chain_with_an_intermediate_authority_is_accepted() {
        let root = test_ca();
        let mut params = named(vec![], "between");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let between = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root).unwrap();
        let key = KeyPair::generate().unwrap();
        let node = named(vec![dns(PEER)], "").signed_by(&key, &between).unwrap();
        let root = Certificates::read("tls.ca".into(), &root.pem()).unwrap();
        let needs = CertRequirements {
            peers: true,
            peer_name: PEER.into(),
            hosts: Vec::new(),
        };
        let problems = |pem: String| {
            let own = Certificates::read("tls.cert".into(), &pem).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(1_780_000_000));
            certificate_errors(&own, Some(&root), &needs, now)
        };
        assert_eq!(
            problems(format!("{}{}", node.pem(), between.pem())),
            Vec::<String>::new()
        );
        assert!(problems(node.pem())[0].contains("was not signed by a CA in tls.ca"));

        let upside_down = format!("{}{}", between.pem(), node.pem());
        let own = Certificates::read("tls.cert".into(), &upside_down).unwrap();
        let wrong = own
            .parse_matching_key("tls.key", &key.serialize_pem())
            .unwrap_err();
        assert!(wrong.contains("must come first"), "{wrong}");
    }

    #[test]
    fn a_key_belongs_to_its_certificate() {
        let (key, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let certificate = named(vec![dns(PEER)], "").self_signed(&key).unwrap().pem();
        let own = Certificates::read("tls.cert".into(), &certificate).unwrap();
        own.parse_matching_key("tls.key", &key.serialize_pem()).unwrap();
        let table = [
            (other.serialize_pem(), "the key of another certificate"),
            (certificate.clone(), "holds no private key"),
            ("-----BEGIN ENCRYPTED PRIVATE KEY-----".into(), "is encrypted"),
        ];
        for (pem, words) in table {
            let wrong = own.parse_matching_key("tls.key", &pem).unwrap_err();
            assert!(wrong.contains(words), "{wrong}");
        }
        let swapped = Certificates::read("tls.cert".into(), &key.serialize_pem());
        assert!(swapped.is_err_and(|wrong| wrong.contains("holds a key")));
        assert!(Certificates::read("tls.cert".into(), "").is_err());
    }
}
