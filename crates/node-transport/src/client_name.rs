//! The name of a client, as its certificate gives it.
//!
//! The name must not change while the client stays the same, because request ids are scoped by it.
//! So it does not depend on the order of the names in a certificate, which an authority may change
//! at a renewal. Nor does it depend on anything else that the client sends.

use std::net::IpAddr;

use holdfast_node_config::ClientName;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The name of the holder of this certificate: the alphabetically first of its DNS names. If it has
/// none, its URIs, email addresses, IP addresses and common name are tried in this order. `None`:
/// it has no usable name. `first` may put URIs before DNS names.
///
/// `peer_name` is used only if there is no other DNS name, because it is in the certificate of
/// every node.
pub(super) fn client_name(
    certificate: &CertificateDer<'_>,
    peer_name: &str,
    first: ClientName,
) -> Option<String> {
    // The handshake has checked signature and validity.
    let names = EndEntityCert::try_from(certificate).ok()?;
    let dns = || names.valid_dns_names().map(str::to_ascii_lowercase);
    let host = || {
        dns()
            .filter(|name| name != peer_name)
            .min()
            .or_else(|| dns().min())
    };
    let uri = || names.valid_uri_names().min().map(str::to_owned);
    let usual = match first {
        ClientName::Dns => host().or_else(uri),
        ClientName::Uri => uri().or_else(host),
    };
    usual.or_else(|| rarely(certificate))
}

/// The email address, IP address or common name in a certificate. Few clients are known by these.
fn rarely(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let names = alternative.map_or(&[][..], |names| &names.value.general_names[..]);
    let emails = names.iter().filter_map(|name| match name {
        GeneralName::RFC822Name(email) => Some((*email).to_owned()),
        _ => None,
    });
    let addresses = names.iter().filter_map(|name| match name {
        GeneralName::IPAddress(bytes) => ip(bytes).map(|ip| ip.to_string()),
        _ => None,
    });
    let common = certificate.subject().iter_common_name().next();
    emails
        .min()
        .or_else(|| addresses.min())
        // `CN=` keeps it apart from DNS names, because an authority that has checked one kind of
        // name may not have checked the other.
        .or_else(|| Some(format!("CN={}", common?.as_str().ok()?)))
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};

    use super::*;

    const PEER: &str = "node.holdfast.internal";

    #[test]
    fn a_clients_name_does_not_depend_on_the_order_in_the_certificate() {
        let dns = |name: &str| SanType::DnsName(name.try_into().unwrap());
        let uri = |uri: &str| SanType::URI(uri.try_into().unwrap());
        let email = |email: &str| SanType::Rfc822Name(email.try_into().unwrap());
        let table = [
            (vec![dns("billing.example")], "", Some("billing.example")),
            (vec![dns("b.example"), dns("A.example")], "", Some("a.example")),
            (vec![dns("a.example"), dns("b.example")], "", Some("a.example")),
            (vec![dns(PEER), dns("zurich.example")], "", Some("zurich.example")),
            (vec![dns(PEER)], "", Some(PEER)),
            (vec![dns("*.shop.example")], "", Some("*.shop.example")),
            (
                vec![uri("spiffe://x/shop"), dns("shop.example")],
                "",
                Some("shop.example"),
            ),
            (
                vec![uri("spiffe://x/shop"), email("a@x")],
                "",
                Some("spiffe://x/shop"),
            ),
            (vec![email("ops@example.com")], "ops", Some("ops@example.com")),
            (
                vec![SanType::IpAddress([10, 0, 0, 7].into())],
                "",
                Some("10.0.0.7"),
            ),
            (vec![], "billing", Some("CN=billing")),
            (vec![], "", None),
        ];
        for (names, common, expected) in table {
            let mut params = CertificateParams::default();
            params.subject_alt_names.clone_from(&names);
            params.distinguished_name = DistinguishedName::new();
            if !common.is_empty() {
                params.distinguished_name.push(DnType::CommonName, common);
            }
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(
                client_name(certificate.der(), PEER, ClientName::Dns).as_deref(),
                expected,
                "{names:?} {common}"
            );
        }
    }

    #[test]
    fn a_setting_puts_the_uri_first() {
        let mut params = CertificateParams::new(["cart.shop.svc".to_owned()]).unwrap();
        params
            .subject_alt_names
            .push(SanType::URI("spiffe://example/cart".try_into().unwrap()));
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let names = [ClientName::Dns, ClientName::Uri]
            .map(|first| client_name(certificate.der(), PEER, first).unwrap());
        assert_eq!(names, ["cart.shop.svc", "spiffe://example/cart"]);
    }
}
