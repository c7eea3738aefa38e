//! The join token of the requests `token` and `join-token`.

use crate::table::records;
use crate::text::Text;
use std::fmt;

records! {
    derive(Eq);

    /// Body of `join-token`, and of the reply to `token`. Its `Debug` does not show the token.
    pub struct Token {
        /// The join token.
        pub token: Text = "Token",
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}
