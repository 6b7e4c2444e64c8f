//! The macros that the generated checks use. Each expands to code that compiles only if the check holds.

/// Checks that a module exports each name, as the same item as the path beside it.
///
/// A name that two globs import is ambiguous unless both mean the same item.
macro_rules! reexports {
    ($($module:ident)::+: $($name:ident = $($original:ident)::+,)*) => {
        const _: () = {
            #[deny(ambiguous_glob_imports)]
            mod check {
                mod reexports {
                    pub(super) use ::$($module)::+::{self as _, $($name),*};
                }
                mod originals {
                    $(pub(super) use ::$($original)::+ as $name;)*
                }
                use self::{originals::*, reexports::*};
                use self::{$($name as _),*};
            }
        };
    };
}

/// Checks the types of a struct's or variant's fields. Raw pointers keep deref coercion from hiding a change.
macro_rules! fields {
    ($type:ty, $name:path { $($field:tt: $field_type:ty),+ }) => {
        let _ = |value: &$type| {
            $(if let $name { $field: field, .. } = value {
                let _: *const $field_type = &raw const *field;
            })+
        };
    };
}

/// Like `fields!`, and checks that there are no other fields.
macro_rules! all_fields {
    ($type:ty, $name:path { $($field:tt: $field_type:ty),+ }) => {
        fields!($type, $name { $($field: $field_type),+ });
        let _ = |value: &$type| if let $name { $($field: _),+ } = value {};
    };
}

/// Checks that an enum has these variants, without fields.
macro_rules! unit_variants {
    ($type:ty: $($variant:ident),+) => {
        $(let _: $type = <$type>::$variant;)+
    };
}

/// Checks that an enum has no other variants than these.
macro_rules! all_variants {
    ($type:ty, $name:ident: $($variant:ident),+) => {
        let _ = |value: &$type| match value {
            $($name::$variant { .. } => {})+
        };
    };
}
