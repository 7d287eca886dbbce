//! Responses with accounts that are encoded already, so that a server can copy them from a cache.
//! Clients receive the same bytes as for the plain response.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};

pub use crate::server::{HandlerResponse, account_service_server};

/// The protobuf field number of the accounts in these responses.
const ACCOUNTS_FIELD: u32 = 1;

/// A response, and the encoded accounts for its first field.
#[derive(Clone, Default)]
pub struct Encoded<R> {
    /// Each entry is an encoded [`Account`](crate::v1::Account).
    pub accounts: Vec<Bytes>,
    /// The response's other fields.
    pub rest: R,
}

impl<R> From<R> for Encoded<R> {
    fn from(rest: R) -> Self {
        let accounts = Vec::new();
        Encoded { accounts, rest }
    }
}

impl<R: Message + Default> Encoded<R> {
    /// Decodes the accounts, and returns the ordinary response.
    pub fn decoded(self) -> R {
        if self.accounts.is_empty() {
            return self.rest;
        }
        R::decode(&self.encode_to_vec()[..]).expect("the accounts were encoded by this program")
    }

    /// Converts this response to the type that handlers of [`account_service_server`] return.
    pub fn served(self) -> HandlerResponse<R> {
        crate::server::to_handler_response(self)
    }
}

impl<R: Message> Message for Encoded<R> {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        for account in &self.accounts {
            encoding::encode_key(ACCOUNTS_FIELD, WireType::LengthDelimited, buffer);
            encoding::encode_varint(account.len() as u64, buffer);
            buffer.put_slice(account);
        }
        self.rest.encode_raw(buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.rest.merge_field(tag, wire_type, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        encoding::bytes::encoded_len_repeated(ACCOUNTS_FIELD, &self.accounts) + self.rest.encoded_len()
    }

    fn clear(&mut self) {
        self.accounts.clear();
        self.rest.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1;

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
        assert_eq!(encoded.encoded_len(), plain.encoded_len());
        assert_eq!(encoded.encode_to_vec(), plain.encode_to_vec());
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
