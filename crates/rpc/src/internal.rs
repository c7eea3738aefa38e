//! What the other crates of this workspace use. It is outside the compatibility promise, and may change in any release.
//!
//! [`Request`](crate::Request) and [`Reply`] are frozen. A new request is a row under `extensions` in `request.rs`, and a
//! new reply is a row of `replies!` below. Their bodies are declared here, with `records!`.

use crate::client::{Client, RpcError};
use crate::framing::{Decoder, FrameError};
pub use crate::request::any::AnyRequest;
use crate::request::{RequestHeader, StatusOf};
use crate::response::{FromReply, Reply, Status};
use crate::text::Text;

/// Sends a request whose reply has no body, and waits for as long as that takes.
pub fn perform(client: &mut Client, request: &crate::Request) -> Result<(), RpcError> {
    client.call(request, None)
}

/// Declares the reply bodies that were added after release 0.3.0: `Variant(Body),`.
macro_rules! replies {
    ($($(#[doc = $doc:literal])+ $name:ident($body:ty),)*) => {
        /// Any body of a reply.
        #[derive(Clone, Debug, PartialEq)]
        pub enum AnyReply {
            /// A body of the released interface.
            Released(Reply),
            $($(#[doc = $doc])+ $name($body),)*
        }

        impl AnyReply {
            /// Appends the body.
            pub fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    AnyReply::Released(body) => body.encode(out),
                    $(AnyReply::$name(body) => crate::encode::Put::put(body, out),)*
                }
            }
        }
    };
}

replies! {}

impl From<Reply> for AnyReply {
    fn from(body: Reply) -> AnyReply {
        AnyReply::Released(body)
    }
}

/// Like [`Decoder::next_request`], but also decodes the requests that it returns as unknown.
pub fn next_request(decoder: &mut Decoder) -> Result<Option<(RequestHeader, AnyRequest)>, FrameError> {
    decoder.decode()
}

/// Sends any request, and decodes the reply's body within the client's reply timeout. An agent that does not know the
/// request refuses it and closes the connection.
pub fn call<T: FromReply>(client: &mut Client, request: &AnyRequest) -> Result<T, RpcError> {
    client.call_with_timeout(request)
}

/// Names of the members that have left, but may only be rebooting or restarting. Agents of 0.3.0 name none; older ones
/// close the connection.
pub fn returning(client: &mut Client) -> Result<Vec<Text>, RpcError> {
    let status: Status = call(client, &AnyRequest::Status(StatusOf { gone: true, ..StatusOf::default() }))?;
    let lists = status.lists.into_iter().filter(|list| list.title == "Returning");
    Ok(lists.flat_map(|list| list.items).map(|item| item.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{Request, Why};

    #[test]
    fn both_request_types_have_one_encoding() {
        let why = Why { node: "a".into() };
        for (old, request) in [
            (Request::Members, AnyRequest::Members),
            (Request::Why(why.clone()), AnyRequest::Why(why)),
            (Request::Unknown("x".into()), AnyRequest::Unknown("x".into())),
        ] {
            let (mut released, mut any) = (Vec::new(), Vec::new());
            old.encode(7, &mut released);
            request.encode(7, &mut any);
            assert_eq!(any, released);
            let mut decoder = Decoder::new();
            decoder.push(&released);
            let (header, decoded) = next_request(&mut decoder).expect("it is valid").expect("it is complete");
            assert_eq!((header.seq, decoded), (7, request));
        }
    }
}
