//! The macro with which `serde_avro_fast` fills in the methods that its `serde::Serializer`s refuse.
//!
//! The crate of this name on crates.io is licensed under the LGPL-3.0, whose terms would apply to both programs. This one
//! shares no code with it: it follows serde's trait and the calls in `serde_avro_fast`. Another form of call does not compile.

#![no_std]

/// Implements the methods `serialize_KIND` of `serde::Serializer`, so that each returns the error.
///
/// The input is `err = (EXPRESSION);` and then the kinds, such as `bool str seq`. The calling crate depends on `serde`.
#[macro_export]
macro_rules! serializer_unsupported {
    (err = ($error:expr); $($kind:tt)*) => {
        $($crate::refuse!($error, $kind);)*
    };
}

/// One method, with the associated type that it returns.
#[doc(hidden)]
#[macro_export]
macro_rules! refuse {
    ($e:expr, bool) => { $crate::refuse!($e, serialize_bool(bool) -> Ok); };
    ($e:expr, i8) => { $crate::refuse!($e, serialize_i8(i8) -> Ok); };
    ($e:expr, i16) => { $crate::refuse!($e, serialize_i16(i16) -> Ok); };
    ($e:expr, i32) => { $crate::refuse!($e, serialize_i32(i32) -> Ok); };
    ($e:expr, i64) => { $crate::refuse!($e, serialize_i64(i64) -> Ok); };
    ($e:expr, i128) => { $crate::refuse!($e, serialize_i128(i128) -> Ok); };
    ($e:expr, u8) => { $crate::refuse!($e, serialize_u8(u8) -> Ok); };
    ($e:expr, u16) => { $crate::refuse!($e, serialize_u16(u16) -> Ok); };
    ($e:expr, u32) => { $crate::refuse!($e, serialize_u32(u32) -> Ok); };
    ($e:expr, u64) => { $crate::refuse!($e, serialize_u64(u64) -> Ok); };
    ($e:expr, u128) => { $crate::refuse!($e, serialize_u128(u128) -> Ok); };
    ($e:expr, f32) => { $crate::refuse!($e, serialize_f32(f32) -> Ok); };
    ($e:expr, f64) => { $crate::refuse!($e, serialize_f64(f64) -> Ok); };
    ($e:expr, char) => { $crate::refuse!($e, serialize_char(char) -> Ok); };
    ($e:expr, str) => { $crate::refuse!($e, serialize_str(&str) -> Ok); };
    ($e:expr, bytes) => { $crate::refuse!($e, serialize_bytes(&[u8]) -> Ok); };
    ($e:expr, none) => { $crate::refuse!($e, serialize_none() -> Ok); };
    ($e:expr, some) => { $crate::refuse!($e, serialize_some<T>(&T) -> Ok); };
    ($e:expr, unit) => { $crate::refuse!($e, serialize_unit() -> Ok); };
    ($e:expr, unit_struct) => { $crate::refuse!($e, serialize_unit_struct(&'static str) -> Ok); };
    ($e:expr, unit_variant) => {
        $crate::refuse!($e, serialize_unit_variant(&'static str, u32, &'static str) -> Ok);
    };
    ($e:expr, newtype_struct) => {
        $crate::refuse!($e, serialize_newtype_struct<T>(&'static str, &T) -> Ok);
    };
    ($e:expr, newtype_variant) => {
        $crate::refuse!($e, serialize_newtype_variant<T>(&'static str, u32, &'static str, &T) -> Ok);
    };
    ($e:expr, seq) => { $crate::refuse!($e, serialize_seq(Option<usize>) -> type SerializeSeq); };
    ($e:expr, tuple) => { $crate::refuse!($e, serialize_tuple(usize) -> type SerializeTuple); };
    ($e:expr, tuple_struct) => {
        $crate::refuse!($e, serialize_tuple_struct(&'static str, usize) -> type SerializeTupleStruct);
    };
    ($e:expr, tuple_variant) => {
        $crate::refuse!($e, serialize_tuple_variant(&'static str, u32, &'static str, usize) -> type SerializeTupleVariant);
    };
    ($e:expr, map) => { $crate::refuse!($e, serialize_map(Option<usize>) -> type SerializeMap); };
    ($e:expr, struct) => {
        $crate::refuse!($e, serialize_struct(&'static str, usize) -> type SerializeStruct);
    };
    ($e:expr, struct_variant) => {
        $crate::refuse!($e, serialize_struct_variant(&'static str, u32, &'static str, usize) -> type SerializeStructVariant);
    };

    ($e:expr, $method:ident($($parameter:ty),*) -> type $compound:ident) => {
        type $compound = ::serde::ser::Impossible<Self::Ok, Self::Error>;
        $crate::refuse!($e, $method($($parameter),*) -> $compound);
    };
    ($e:expr, $method:ident $(<$value:ident>)? ($($parameter:ty),*) -> $output:ident) => {
        fn $method $(<$value: ?Sized + ::serde::Serialize>)? (
            self $(, _: $parameter)*
        ) -> ::core::result::Result<Self::$output, Self::Error> {
            ::core::result::Result::Err($e)
        }
    };
}
