//! The one declaration of a record, from which its type, its encoding and its decoding are made.
//!
//! The order of the fields is that of the array form (rpc.md 2.4); a map is written with its keys in byte order.

/// Declares records: `field: Type = "Key",`. A field with `unless VALUE` is not written while it has that value, because
/// Serf does not know its key. A field with `if METHOD` is written only if that method of the record returns true.
macro_rules! records {
    (derive $traits:tt; $(
        $(#[$about:meta])*
        $visibility:vis struct $name:ident {
            $($(#[doc = $doc:literal])* $public:vis $field:ident: $type:ty = $key:literal $(if $present:ident)? $(unless $absent:expr)?,)+
        }
    )+) => {$(
        $(#[$about])*
        #[derive(Clone, Default, PartialEq, serde::Deserialize)]
        #[derive $traits]
        #[serde(default)]
        $visibility struct $name {$(
            $(#[doc = $doc])*
            #[serde(rename = $key, deserialize_with = "crate::decode::Get::get")]
            $public $field: $type,
        )+}

        impl $crate::encode::Fields for $name {
            fn put_with(&self, more: $crate::encode::Field<'_>, out: &mut Vec<u8>) {
                $crate::encode::map(out, &mut [
                    $(Some(($key, &self.$field as &dyn $crate::encode::Put))$(.filter(|_| self.$field != $absent))?$(.filter(|_| self.$present()))?,)+
                    more,
                ]);
            }
        }

        impl $crate::encode::Put for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $crate::encode::Fields::put_with(self, None, out);
            }
        }

        impl $crate::decode::Plain for $name {}

        impl $crate::response::FromReply for $name {
            fn from_reply(object: &[u8]) -> Result<$name, $crate::response::DecodeError> {
                $crate::decode::record(object)
            }
        }
    )+};
}
pub(crate) use records;
