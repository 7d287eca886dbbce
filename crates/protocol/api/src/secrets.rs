//! `Debug` for messages with secrets, which must not appear in logs, traces and error messages. The
//! option `has_secrets` marks them in `proto/`, and build/secrets.rs lists them.

use std::fmt;

macro_rules! without_secrets {
    ($($message:ty),* $(,)?) => {
        $(
            impl fmt::Debug for $message {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str("[secret]")
                }
            }
        )*
    };
}

include!(concat!(env!("OUT_DIR"), "/secrets.rs"));
