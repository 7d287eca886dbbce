//! Responses with accounts that are encoded already, so that a server can copy them from a cache.
//! Clients receive the same bytes as for the plain response.

use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{self, WireType};

/// The protobuf field number of the accounts in these responses.
const ACCOUNTS_FIELD: u32 = 1;

/// A response, and the encoded accounts for its first field.
#[derive(Default)]
pub(crate) struct Encoded<R> {
    /// Each entry is an encoded `Account`, already redacted for its caller.
    pub(crate) accounts: Vec<Bytes>,
    /// The response's other fields.
    pub(crate) rest: R,
}

impl<R> From<R> for Encoded<R> {
    fn from(rest: R) -> Self {
        let accounts = Vec::new();
        Encoded { accounts, rest }
    }
}

impl<R: Message + Default> Encoded<R> {
    /// Decodes the accounts, and returns the ordinary response.
    pub(crate) fn decoded(self) -> R {
        if self.accounts.is_empty() {
            return self.rest;
        }
        R::decode(self.to_bytes()).expect("this node has encoded the accounts")
    }

    /// The encoded response.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut buffer = buffer_with(&self.accounts, self.rest.encoded_len());
        self.rest.encode_raw(&mut buffer);
        buffer.into()
    }
}

/// A buffer that has the accounts, and room for exactly `rest_bytes` more.
fn buffer_with(accounts: &[Bytes], rest_bytes: usize) -> Vec<u8> {
    let bytes = encoding::bytes::encoded_len_repeated(ACCOUNTS_FIELD, accounts) + rest_bytes;
    let mut buffer = Vec::with_capacity(bytes);
    for account in accounts {
        encoding::encode_key(ACCOUNTS_FIELD, WireType::LengthDelimited, &mut buffer);
        encoding::encode_varint(account.len() as u64, &mut buffer);
        buffer.put_slice(account);
    }
    buffer
}

#[cfg(test)]
mod tests {
    use holdfast_wire::v1;

    use super::*;

    fn account(name: &str) -> v1::Account {
        v1::Account {
            name: name.repeat(200),
            ..v1::Account::default()
        }
    }

    fn assert_same_encoding<R: Message + Default>(names: &[&str], rest: R, plain: &R) {
        let accounts = names.iter().map(|name| account(name).encode_to_vec().into());
        let accounts = accounts.collect();
        let encoded = Encoded { accounts, rest };
        assert_eq!(encoded.to_bytes(), plain.encode_to_vec());
        assert_eq!(encoded.decoded().encode_to_vec(), plain.encode_to_vec());
    }

    #[test]
    fn clients_receive_the_bytes_of_the_plain_response() {
        let rest = v1::GetAccountResponse {
            account: None,
            consistency_token: "token".into(),
        };
        let plain = v1::GetAccountResponse {
            account: Some(account("a")),
            ..rest.clone()
        };
        assert_same_encoding(&["a"], rest, &plain);

        let rest = v1::BatchGetAccountsResponse {
            not_found_names: vec!["c".into()],
            ..v1::BatchGetAccountsResponse::default()
        };
        let plain = v1::BatchGetAccountsResponse {
            accounts: vec![account("b"), account("a")],
            ..rest.clone()
        };
        assert_same_encoding(&["b", "a"], rest, &plain);
    }
}
