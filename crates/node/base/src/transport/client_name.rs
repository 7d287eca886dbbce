//! Derives a client's name from its certificate.
//!
//! The name must not change while the client stays the same, because request IDs are scoped by it.
//! So it does not depend on the order of the names in a certificate, which a CA may change at a
//! renewal. Nor does it depend on anything else that the client sends.

use std::net::IpAddr;

use crate::config::ClientName;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

const NO_NAME_ERROR: &str = "must have a DNS name, a URI, an email or IP address, or a common name";
const AMBIGUOUS_NAME_ERROR: &str = "has a common name that other holders may share; give it a name of its own, or set \
                         tls.client_name = \"upn\" for certificates from Active Directory";
/// The OID of a user principal name in Active Directory.
const UPN_OID: &str = "1.3.6.1.4.1.311.20.2.3";

/// The name of the holder of this certificate: the alphabetically first of its DNS names. If it has
/// none, its URIs, email addresses, IP addresses and common name are tried in this order. The
/// parameter `first` may give another kind of name precedence. An error says why there is no usable
/// name.
///
/// Many certificates have `peer_name` or a name of the loopback interface. So those count only if
/// nothing else identifies the holder.
pub(super) fn client_name(
    certificate: &CertificateDer<'_>,
    peer_name: &str,
    first: ClientName,
) -> Result<String, &'static str> {
    // The handshake has checked signature and validity.
    let names = EndEntityCert::try_from(certificate).map_err(|_| NO_NAME_ERROR)?;
    let dns = || names.valid_dns_names().map(str::to_ascii_lowercase);
    // `peer_name` is the DNS name in every node's certificate. Access rules may use it to refer to
    // nodes.
    let is_node = dns().any(|name| name == peer_name);
    let host = || {
        let own = dns().filter(|name| name != peer_name && (is_node || !is_loopback_or_wildcard(name)));
        own.min().or_else(|| is_node.then(|| peer_name.to_owned()))
    };
    let uri = || names.valid_uri_names().min().map(str::to_owned);
    let usual = match first {
        ClientName::Dns => host().or_else(uri),
        ClientName::Uri => uri().or_else(host),
        ClientName::Upn => {
            let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| NO_NAME_ERROR)?;
            user_principal_name(&parsed).or_else(host).or_else(uri)
        }
    };
    usual.map_or_else(|| fallback_name(certificate, dns().min()), Ok)
}

/// Whether this is a loopback or wildcard name or address, which every machine has.
fn is_loopback_or_wildcard(name: &str) -> bool {
    let is_address = name
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
    let name = name.trim_end_matches('.').trim_end_matches(".localdomain");
    is_address || name.ends_with(".localhost") || ["localhost", "ip6-localhost"].contains(&name)
}

fn alt_names<'c>(certificate: &'c X509Certificate<'_>) -> impl Iterator<Item = &'c GeneralName<'c>> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    extension.into_iter().flat_map(|names| &names.value.general_names)
}

/// The user principal name. It gets a prefix (as a common name gets `CN=`) to keep it apart from
/// other kinds of names, because a CA that has checked one kind may not have checked the other.
fn user_principal_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = alt_names(certificate).filter_map(|name| match name {
        GeneralName::OtherName(kind, tagged) if kind.to_id_string() == UPN_OID => {
            let (_, text) = <&str>::from_der(Any::from_der(tagged).ok()?.1.data).ok()?;
            Some(format!("UPN={}", text.to_ascii_lowercase()))
        }
        _ => None,
    });
    names.min()
}

/// The fallback name: the certificate's email address, IP address or common name. `local` is its
/// loopback DNS name, if any.
fn fallback_name(certificate: &CertificateDer<'_>, local: Option<String>) -> Result<String, &'static str> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|_| NO_NAME_ERROR)?;
    let emails = alt_names(&certificate).filter_map(|name| match name {
        GeneralName::RFC822Name(email) => Some((*email).to_owned()),
        _ => None,
    });
    let addresses = alt_names(&certificate).filter_map(|name| match name {
        GeneralName::IPAddress(bytes) => parse_ip(bytes).map(|ip| ip.to_string()),
        _ => None,
    });
    let (shared, own): (Vec<String>, Vec<String>) =
        addresses.partition(|address| is_loopback_or_wildcard(address));
    if let Some(name) = emails.min().or(own.into_iter().min()) {
        return Ok(name);
    }
    let mut all = certificate.subject().iter_common_name();
    let common = all.next().and_then(|name| name.as_str().ok());
    // In Active Directory, a common name is unique only in its container.
    if all.next().is_some() || user_principal_name(&certificate).is_some() {
        return Err(AMBIGUOUS_NAME_ERROR);
    }
    let local = local.or(shared.into_iter().min());
    let common = common.filter(|name| local.is_none() || !is_loopback_or_wildcard(name));
    common
        .map(|name| format!("CN={name}"))
        .or(local)
        .ok_or(NO_NAME_ERROR)
}

fn parse_ip(bytes: &[u8]) -> Option<IpAddr> {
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
        let address = |bytes: [u8; 4]| SanType::IpAddress(bytes.into());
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
            (vec![address([10, 0, 0, 7])], "", Some("10.0.0.7")),
            (vec![], "billing", Some("CN=billing")),
            (vec![], "", None),
            (
                vec![dns("localhost"), dns("shop.example")],
                "",
                Some("shop.example"),
            ),
            (vec![dns("localhost.localdomain"), email("a@x")], "", Some("a@x")),
            (
                vec![dns("localhost"), address([127, 0, 0, 1])],
                "ann",
                Some("CN=ann"),
            ),
            (
                vec![address([127, 0, 0, 1]), address([192, 0, 2, 1])],
                "",
                Some("192.0.2.1"),
            ),
            (vec![dns("localhost")], "localhost", Some("localhost")),
            (
                vec![dns("localhost"), dns(PEER), dns("zurich.example")],
                "",
                Some("localhost"),
            ),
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
                client_name(certificate.der(), PEER, ClientName::Dns)
                    .ok()
                    .as_deref(),
                expected,
                "{names:?} {common}"
            );
        }
    }

    #[test]
    fn a_certificate_from_active_directory_is_named_only_by_its_principal() {
        let kind = Vec::from_iter(UPN_OID.split('.').map(|number| number.parse().unwrap()));
        for (container, has_principal) in [
            (DnType::CustomDnType(vec![2, 5, 4, 3]), true),
            (DnType::CustomDnType(vec![2, 5, 4, 3]), false),
            (DnType::OrganizationalUnitName, true),
        ] {
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(container, "Users");
            params.distinguished_name.push(DnType::CommonName, "Ann Lee");
            let principal = SanType::OtherName((kind.clone(), "Ann.Lee@corp.example".into()));
            params
                .subject_alt_names
                .extend(has_principal.then_some(principal));
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let name = |first| client_name(certificate.der(), PEER, first);
            assert_eq!(name(ClientName::Dns), Err(AMBIGUOUS_NAME_ERROR));
            assert_eq!(
                name(ClientName::Upn).ok().as_deref(),
                has_principal.then_some("UPN=ann.lee@corp.example")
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
