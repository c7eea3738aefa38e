//! Generates the forms of an enum from one list of its variants.
//!
//! The workspace uses the form that has all variants. `frozen` has those of the public interface, which cannot grow, and
//! `added` has the others. Only `compat` and `recording` use these two, which alone have a stored form.

/// Declares each enum, its parts `frozen::Name` and `added::Name`, and the conversions between them.
macro_rules! enum_table {
    ($(
        $(#[doc = $doc:literal])+ #[derive($($derive:ident),+)] #[stored($($stored:ident),+)]
        $name:ident frozen { $($frozen:tt)+ } added { $($added:tt)+ }
    )+) => {
        pub(crate) mod frozen {
            use super::*;
            $($(#[doc = $doc])+ #[derive($($derive,)+ $($stored),+)] pub enum $name<'a> { $($frozen)+ })+
        }

        pub(crate) mod added {
            use super::*;
            $(#[derive($($derive,)+ $($stored),+)] pub(crate) enum $name<'a> { $($added)+ })+
        }

        $(enum_table!(@whole [$(#[doc = $doc])+ #[derive($($derive),+)]] $name
            frozen Ok { $($frozen)+ } added Err { $($added)+ });)+
    };

    (@whole [$($attributes:tt)+] $name:ident $($part:ident $side:ident {$(
        $(#[doc = $doc:literal])+ $variant:ident
        $(($(#[serde $_value:tt])? $value:ty))?
        $({ $($(#[doc = $field_doc:literal])+ $(#[serde $_field:tt])? $field:ident: $type:ty,)+ })?,
    )+})+) => {
        $($attributes)+
        pub enum $name<'a> {
            $($($(#[doc = $doc])+ $variant $(($value))? $({ $($(#[doc = $field_doc])+ $field: $type,)+ })?,)+)+
        }

        impl<'a> $name<'a> {
            /// Converts to the frozen form, or else to the added one.
            pub(crate) fn split(self) -> Result<frozen::$name<'a>, added::$name<'a>> {
                match self {
                    $($(Self::$variant $((enum_table!(@name value $value)))? $({ $($field),+ })? => {
                        $side($part::$name::$variant $((enum_table!(@name value $value)))? $({ $($field),+ })?)
                    })+)+
                }
            }
        }

        $(impl<'a> From<$part::$name<'a>> for $name<'a> {
            fn from(part: $part::$name<'a>) -> Self {
                match part {
                    $($part::$name::$variant $((enum_table!(@name value $value)))? $({ $($field),+ })? => {
                        Self::$variant $((enum_table!(@name value $value)))? $({ $($field),+ })?
                    })+
                }
            }
        })+
    };

    // A repetition must mention one of its variables, so the type comes along with the name of the binding.
    (@name $binding:ident $_type:ty) => { $binding };
}

pub(super) use enum_table;
